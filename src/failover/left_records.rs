//! Counts the records that exist only on the source after the stop of a topic. The owner of each
//! partition reports at which offset it stopped. If the source is reachable, this file reads the
//! log after that offset to get a more precise count. `results` stores it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use tokio::time::{Instant, timeout, timeout_at};
use truemirror_domain::append::is_of_truemirror;
use truemirror_domain::failback::snapshot::Direction;
use truemirror_domain::failover::forecast::Uncopied;
use truemirror_domain::failover::observation::Observations;
use truemirror_domain::failover::result::SourceTail;
use truemirror_domain::state_topic::failover::{Ending, FailoverNote, StoppedPartition};
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::topics::ending::is_gone;
use truemirror_domain::types::TopicPartition;
use truemirror_inventory::logs::{Copies, Originals, SourceOffsets, read_copies, read_originals};
use truemirror_kafka::cluster::{Metadata, Topics};
use truemirror_kafka::records::isolation::IsolationLevel;
use truemirror_kafka::records::log::Log;
use truemirror_readiness::loss::{Effort, LossMeter, READ_AT_ONCE, TailRead};
use truemirror_sync::jobs::context::MirrorContext;
use truemirror_wire::error_code::ErrorCode;

use crate::forecast;

/// The timeout for each response from the source, and for the owners' reports. It is short because
/// the operator is waiting for the result.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout for counting the records of all partitions.
const COUNTING_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) type Stopped = BTreeMap<TopicPartition, StoppedPartition>;

pub(crate) struct LeftRecords<'c> {
    pub(crate) context: &'c MirrorContext,
}

impl LeftRecords<'_> {
    /// Refines the owners' reports by reading the source's logs, and adds the source partitions
    /// that were never mirrored.
    pub(crate) async fn count_at_source(
        &self,
        stops: &BTreeMap<Arc<str>, FailoverNote>,
        listing: &Metadata,
        stopped: &mut Stopped,
    ) {
        let context = self.context;
        let model = context.states.model();

        let mut copied = Vec::new();
        let mut uncopied = Vec::new();
        for (topic, listed) in &listing.topics {
            let indexes = listed.partitions.keys();
            let partitions = indexes.map(|index| TopicPartition::of(topic, *index));

            let record = model.topic(&context.mirror, topic).unwrap_or_default();
            // If the source topic has been recreated, the unmirrored records are gone, so there is
            // nothing to read.
            let is_original = !is_gone(record.source_topic_id, listing.id_of(topic));
            if stops.get(topic).is_some_and(|stop| stop.is_uncopied) {
                uncopied.extend(partitions);
            } else if is_original {
                copied.extend(partitions);
            }
        }

        // Handle the topics for which the source's metadata has an error, and therefore no
        // partitions. Their tails cannot be read. The exception is a topic that was known to be
        // deleted on the source when it failed over (`Revived`), which has no tail.
        let revived = model.noted_topics(NoteKind::Revived, &context.mirror);
        for (name, partition) in stopped.iter_mut() {
            let listed = listing.topics.get(&name.topic);
            let Some(listed) = listed.filter(|listed| listed.partitions.is_empty()) else {
                continue;
            };

            let is_deleted = listed.error == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                && revived.contains(&name.topic);
            *partition = if is_deleted {
                partition.without_original()
            } else {
                partition.with_unread_tail()
            };
        }

        self.count_unmirrored_tails(copied, listing, stopped).await;
        if !uncopied.is_empty() {
            stopped.extend(self.compare_uncopied(uncopied).await);
        }
    }

    /// Counts the missing records of topics that this mirror had not begun to copy when they were
    /// stopped. No owner knows up to where these logs match, so their records are compared. The
    /// result is only a lower bound, because a failback may have removed source records since the
    /// stop.
    async fn compare_uncopied(&self, partitions: Vec<TopicPartition>) -> Stopped {
        let context = self.context;
        let listing = timeout(RESPONSE_TIMEOUT, context.destination.refresh(Topics::All)).await;
        let copies = read_copies(&context.destination, &partitions, RESPONSE_TIMEOUT)
            .await
            .into_known();
        let originals = read_originals(&context.source, &partitions, RESPONSE_TIMEOUT)
            .await
            .into_known();

        let mut counts = BTreeMap::new();
        if let Ok(Ok(listing)) = listing {
            counts = count_missing(context, &listing, &copies, &originals).await;
        }

        // A conflict means that each cluster was made active without knowledge of the other. An
        // earlier failover then already ended mirroring, so these records were written after it,
        // and do not count as records that should have been mirrored (`decided_records`).
        let plan = context
            .states
            .pairing(&context.mirror)
            .map(|pairing| pairing.plan());
        let is_in_conflict = |topic| {
            let planned = plan.as_ref().and_then(|plan| plan.topics.get(topic));
            planned.is_some_and(|planned| planned.direction == Direction::Conflict)
        };

        let mut stopped = Stopped::new();
        for name in &partitions {
            let missing = counts.get(name).map_or(0, |count| count.records.least);
            let copy_end = copies.get(name).map_or(0, |copy| *copy.end());
            let partition = StoppedPartition {
                source_end_offset: originals.get(name).map(|source| source.high_watermark),
                least_records: missing,
                decided_records: if is_in_conflict(&name.topic) {
                    0
                } else {
                    missing
                },
                ..StoppedPartition::at(copy_end, Ending::Uncopied)
            };
            stopped.insert(name.clone(), partition);
        }
        stopped
    }

    async fn count_unmirrored_tails(
        &self,
        partitions: Vec<TopicPartition>,
        listing: &Metadata,
        stopped: &mut Stopped,
    ) {
        let context = self.context;
        let mut originals = read_originals(&context.source, &partitions, RESPONSE_TIMEOUT)
            .await
            .into_known();

        // Ask a second time for the offsets that are missing, so that one lost request does not
        // leave the count unknown.
        let mut unread = partitions.clone();
        unread.retain(|name| !originals.contains_key(name));
        originals.extend(
            read_originals(&context.source, &unread, RESPONSE_TIMEOUT)
                .await
                .into_known(),
        );

        let deadline = Instant::now() + COUNTING_TIMEOUT;
        let mut counts = Vec::new();
        for name in partitions {
            let offsets = originals.get(&name).copied();
            let reported = stopped.get(&name).copied();
            let partition = reported.unwrap_or_else(|| without_copy(&name, offsets, stopped));
            let log = Log::new(&context.source, &name, listing.topic_id(&name.topic));

            counts.push(async move {
                let Some(offsets) = offsets else {
                    return (name, partition.with_unread_tail());
                };
                let tail = Box::pin(self.read_tail(log, &partition, offsets, deadline)).await;
                (name, partition.with_tail(tail))
            });
        }
        let counted = stream::iter(counts).buffer_unordered(READ_AT_ONCE);
        stopped.extend(counted.collect::<Vec<_>>().await);
    }

    async fn read_tail(
        &self,
        log: Log,
        partition: &StoppedPartition,
        source: SourceOffsets,
        deadline: Instant,
    ) -> SourceTail {
        let start = partition.end_offset.max(source.log_start);
        let log = log.within(RESPONSE_TIMEOUT);

        // If there is a reverse mirror, it starts writing to the source as soon as the destination
        // topic is writable. Its records are not lost ones, so the count ends at the first of them.
        let has_pair = self.context.states.pairing(&self.context.mirror).is_some();
        let read = TailRead {
            log,
            range: start.min(source.high_watermark)..source.high_watermark,
            ends_at: if has_pair {
                is_of_truemirror
            } else {
                |_| false
            },
        };
        let counted = read.count(deadline).await;

        // `decided_end` is the source's last stable offset before the stop. If the owner got no
        // response from the source, it is unknown. Any committed record may then predate the stop.
        let decided_end = partition.decided_end.unwrap_or(source.last_stable);
        let decided_end = decided_end.min(counted.end_offset).max(start);
        let deciding = count_committed(&read.log, start, decided_end);
        let open = counted.uncopied.open.as_ref().map_or(0, Vec::len);

        // Records above the high watermark count only if the read got that far. Otherwise it has
        // ended at a record of the reverse mirror, and all later ones are mirrored records too.
        let unreplicated =
            (counted.end_offset == source.high_watermark).then(|| source.unreplicated());
        SourceTail {
            end_offset: counted.end_offset,
            records: unreplicated
                .into_iter()
                .chain([counted.uncopied.records])
                .sum(),
            decided_records: timeout_at(deadline, deciding).await.ok().flatten(),
            open_transactions: open.try_into().unwrap_or(i32::MAX),
        }
    }
}

/// Returns the result for a partition that exists only on the source. A stop does not create
/// missing partitions for a topic that was paused or had failed (`Halted`), so partition 0 shows
/// whether that is the cause.
fn without_copy(
    name: &TopicPartition,
    source: Option<SourceOffsets>,
    stopped: &Stopped,
) -> StoppedPartition {
    let first = stopped.get(&TopicPartition::of(&name.topic, 0));
    let ending = match first.map(|first| first.ending) {
        Some(Ending::Halted) => Ending::Halted,
        _ => Ending::GivenUp,
    };
    StoppedPartition::without_copy(ending, source.map_or(0, |source| source.last_stable))
}

async fn count_committed(log: &Log, start: i64, end: i64) -> Option<i64> {
    let mut reader = log.read(start..end, IsolationLevel::ReadCommitted);
    let mut records = 0_i64;
    while let Some(batch) = reader.next().await.ok()? {
        records = records.saturating_add(batch.records.len().try_into().ok()?);
    }
    Some(records)
}

/// Counts the records that only the source has, by reading them for a limited time.
/// `copies` and `originals` are the start and end offsets on the destination and on the source.
async fn count_missing(
    context: &MirrorContext,
    destination_listing: &Metadata,
    copies: &Copies,
    originals: &Originals,
) -> BTreeMap<TopicPartition, Uncopied> {
    // `Effort::Count` compares the records themselves. So it needs neither the reverse mirror's
    // stored state (`pair_states`) nor the reports of the processes that mirror the partitions
    // (`observations`).
    let meter = LossMeter {
        mirror: &context.mirror,
        states: context.states.model(),
        pair_states: None,
        clusters: context.clusters(),
        destination_listing,
        has_process: true,
        observations: &Observations::new(),
        effort: Effort::Count,
        response_timeout: forecast::RESPONSE_TIMEOUT,
        reading_timeout: COUNTING_TIMEOUT,
    };
    meter.measure(copies, originals).await
}
