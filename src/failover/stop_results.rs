//! Records the result of each stop, in the process that coordinates the mirror: collects the
//! reports of the owners, and counts the records that stay at the source. A stop never waits for
//! this job. Must not judge a result: `domain::failover::stop_result` does.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::info;
use truemirror_domain::append::is_of_truemirror;
use truemirror_domain::failback::snapshot::Direction;
use truemirror_domain::failover::additions::UNHEARD;
use truemirror_domain::failover::loss::Loss;
use truemirror_domain::failover::observation::Observations;
use truemirror_domain::failover::stop_result::SourceTail;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::stop::{
    Ending, SourceAtEnd, StopNote, StopResult, StoppedPartition,
};
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_domain::topics::ending::is_gone;
use truemirror_domain::types::TopicPartition;
use truemirror_inventory::logs::{SourceOffsets, read_copies, read_originals};
use truemirror_kafka::cluster::{Metadata, Topics};
use truemirror_kafka::records::isolation::IsolationLevel;
use truemirror_kafka::records::log::Log;
use truemirror_readiness::loss::{READ_AT_ONCE, TailRead};
use truemirror_sync::jobs::context::MirrorContext;
use truemirror_sync::jobs::periodic::{Pause, Periodic, repeat};

use crate::forecast::count_missing;

/// The least time between two rounds.
const SPACING: Duration = Duration::from_millis(50);

/// The pause before a result that could not be recorded is made again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The time limit of each response of the source, and for the reports of the owners. The operator
/// waits for the result.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a source that has answered during the stop is asked for its topics.
const LISTING_ATTEMPTS: usize = 3;

/// The time limit for counting the records of all partitions.
const COUNTING_TIMEOUT: Duration = Duration::from_secs(3);

/// Asks the owners of the mirror's partitions, in all processes.
pub type Observe = Arc<dyn Fn() -> BoxFuture<'static, Observations> + Send + Sync>;

type Stopped = BTreeMap<TopicPartition, StoppedPartition>;

/// Runs until the mirror stops.
#[truemirror_host::boxed]
pub async fn run(context: MirrorContext, observe: Observe) {
    let job = ResultJob {
        context: context.clone(),
        observe,
    };
    repeat(&context, job).await;
}

struct ResultJob {
    context: MirrorContext,
    observe: Observe,
}

impl Periodic for ResultJob {
    async fn round(&mut self) -> Pause {
        let stops = self.ended_stops();
        if stops.is_empty() {
            return Pause::UntilChange(SPACING, None);
        }

        let results = Box::pin(self.results(&stops)).await;
        let MirrorContext { mirror, states, .. } = &self.context;
        let loss: Loss = results.values().map(StopResult::loss).sum();
        if states.record_stop_results(mirror, results).await.is_err() {
            return Pause::For(RETRY_PAUSE);
        }

        info!(
            site = self.context.destination.name(),
            %mirror,
            topics = stops.len(),
            left_behind = loss.amount(),
            "the switch or failover has ended the copying"
        );
        Pause::UntilChange(SPACING, None)
    }
}

impl ResultJob {
    /// The stops without a result whose partitions are all STOPPED. Only the coordinator has any.
    fn ended_stops(&self) -> BTreeMap<Arc<str>, StopNote> {
        let MirrorContext {
            mirror,
            states,
            destination,
            ..
        } = &self.context;
        let model = states.model();
        if !states.coordinates(mirror) || !model.is_loaded() {
            return BTreeMap::new();
        }

        let mut stops = model.running_stops(mirror);
        if stops.is_empty() {
            return stops;
        }

        let leaders = destination.leaders();
        let unstopped = model.pick_partitions(mirror, |value| {
            (value.state != PartitionState::Stopped).then_some(())
        });
        for MirrorPartition { partition, .. } in unstopped.keys() {
            // An earlier topic of the same name can have left the states of more partitions.
            let is_left_over = leaders.partition(partition).is_none()
                && model
                    .topic(mirror, &partition.topic)
                    .is_none_or(|record| !record.is_unfinished());
            if !is_left_over {
                stops.remove(&partition.topic);
            }
        }
        for topic in model.pick_topics(mirror, |record| record.stop_adds).keys() {
            stops.remove(topic);
        }
        stops
    }

    async fn results(
        &self,
        stops: &BTreeMap<Arc<str>, StopNote>,
    ) -> BTreeMap<Arc<str>, StopResult> {
        let mut stopped = self.collect_reports(stops).await;

        let asked_at = Instant::now();
        let mut listing = None;
        if self.may_source_answer(stops, &stopped) {
            listing = self.list_source(stops).await;
        }
        if let Some(listing) = &listing {
            // An owner that copies no last record asks the source while it stops, and does not wait
            // for the response.
            let deadline = Instant::now() + RESPONSE_TIMEOUT;
            while stopped.values().any(awaits_source_end) && Instant::now() < deadline {
                sleep(2 * SPACING).await;
                stopped = self.collect_reports(stops).await;
            }
            Box::pin(self.count_at_source(stops, listing, &mut stopped)).await;
        } else {
            self.add_last_listed(stops, &mut stopped);
        }

        let since_last_sign = self.context.source_contact.view().since_last_answer;
        let source = match (listing, since_last_sign) {
            (Some(_), _) => SourceAtEnd::Listed,
            (None, Some(since)) if since < asked_at.elapsed() => SourceAtEnd::Hindered,
            (None, _) => SourceAtEnd::Silent,
        };
        let empty = StopResult {
            source,
            refresh_interval: self.context.refresh_interval,
            ..StopResult::default()
        };
        let topics = stops.keys().map(|topic| (Arc::clone(topic), empty.clone()));
        let mut results: BTreeMap<_, _> = topics.collect();
        for (name, partition) in stopped {
            if let Some(result) = results.get_mut(&name.topic) {
                result.partitions.insert(name.partition, partition);
            }
        }
        results
    }

    /// The STOPPED partitions of these topics, as their owners report them.
    async fn collect_reports(&self, stops: &BTreeMap<Arc<str>, StopNote>) -> Stopped {
        let observations = (self.observe)().await;

        let mirror = &self.context.mirror;
        let model = self.context.states.model();

        let mut stopped = Stopped::new();
        for key in model.stopped_partitions(mirror) {
            let Some(stop) = stops.get(&key.partition.topic) else {
                continue;
            };

            let copied_end = || model.history(&key).map_or(0, |turn| turn.copied_end);
            let partition = match observations.get(&key.partition).and_then(|seen| seen.stop) {
                // A report about such a topic is that of an earlier stop.
                _ if stop.is_uncopied => StoppedPartition::at(copied_end(), Ending::Uncopied),
                Some(reported) => reported,
                None => StoppedPartition::at(copied_end(), Ending::Unreported),
            };
            stopped.insert(key.partition, partition);
        }
        stopped
    }

    /// False for a source without a sign of life. A failover must not wait for it once more.
    fn may_source_answer(&self, stops: &BTreeMap<Arc<str>, StopNote>, stopped: &Stopped) -> bool {
        let since_last_answer = self.context.source_contact.view().since_last_answer;
        let mut partitions = stopped.values();

        since_last_answer.is_some_and(|since| since < UNHEARD)
            || stops.values().any(|stop| stop.source_has_answered)
            || partitions.any(|partition| partition.source_end_offset.is_some())
    }

    async fn list_source(&self, stops: &BTreeMap<Arc<str>, StopNote>) -> Option<Arc<Metadata>> {
        let topics = Topics::Named(stops.keys().cloned().collect());

        // One lost request must not make a source look dead that has answered during the stop.
        let has_answered = |stop: &StopNote| stop.source_has_answered && !stop.is_abandoned;
        let attempts = if stops.values().any(has_answered) {
            LISTING_ATTEMPTS
        } else {
            1
        };
        for _ in 0..attempts {
            let listing = self.context.source.refresh(topics.clone());
            if let Ok(Ok(listing)) = timeout(RESPONSE_TIMEOUT, listing).await {
                return Some(listing);
            }
            sleep(SPACING).await;
        }
        None
    }

    /// Adds the partitions without a copy that the source has had in its last listing.
    fn add_last_listed(&self, stops: &BTreeMap<Arc<str>, StopNote>, stopped: &mut Stopped) {
        let last_listed = self.context.source.leaders();
        let topics = last_listed.topics.iter();
        for (topic, listed) in topics.filter(|(topic, _)| stops.contains_key(*topic)) {
            for index in listed.partitions.keys() {
                let without_copy = StoppedPartition::at(0, Ending::SourceSilent);
                let name = TopicPartition::of(topic, *index);
                stopped.entry(name).or_insert(without_copy);
            }
        }
    }

    /// Narrows the reports by the logs of the source, and adds its partitions that have no copy.
    async fn count_at_source(
        &self,
        stops: &BTreeMap<Arc<str>, StopNote>,
        listing: &Metadata,
        stopped: &mut Stopped,
    ) {
        let context = &self.context;
        let model = context.states.model();

        let mut copied = Vec::new();
        let mut uncopied = Vec::new();
        for (topic, listed) in &listing.topics {
            let indexes = listed.partitions.keys();
            let partitions = indexes.map(|index| TopicPartition::of(topic, *index));

            let record = model.topic(&context.mirror, topic).unwrap_or_default();
            // A topic that was created again has none of the records that the stop has left.
            let is_original = !is_gone(record.source_topic_id, listing.id_of(topic));
            if stops.get(topic).is_some_and(|stop| stop.is_uncopied) {
                uncopied.extend(partitions);
            } else if is_original {
                copied.extend(partitions);
            }
        }

        // A topic with an error has no partitions in the listing.
        for (name, partition) in stopped.iter_mut() {
            let listed = listing.topics.get(&name.topic);
            if listed.is_some_and(|listed| listed.partitions.is_empty()) {
                *partition = partition.with_unread_tail();
            }
        }

        self.count_behind_copies(copied, listing, stopped).await;
        if !uncopied.is_empty() {
            stopped.extend(self.compare_uncopied(uncopied).await);
        }
    }

    /// No owner knows where these logs agree, so their records are compared. That gives only a
    /// lower bound: the way back may have removed records of the source since the stop.
    async fn compare_uncopied(&self, partitions: Vec<TopicPartition>) -> Stopped {
        let context = &self.context;
        let listing = timeout(RESPONSE_TIMEOUT, context.destination.refresh(Topics::All)).await;
        let copies = read_copies(&context.destination, &partitions, RESPONSE_TIMEOUT).await;
        let originals = read_originals(&context.source, &partitions, RESPONSE_TIMEOUT).await;

        let mut counts = BTreeMap::new();
        if let Ok(Ok(listing)) = listing {
            counts = count_missing(context, &listing, &copies, &originals, COUNTING_TIMEOUT).await;
        }

        // In a conflict, an earlier failover has ended the copy, so the records are later writes.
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

    async fn count_behind_copies(
        &self,
        partitions: Vec<TopicPartition>,
        listing: &Metadata,
        stopped: &mut Stopped,
    ) {
        let context = &self.context;
        let mut originals = read_originals(&context.source, &partitions, RESPONSE_TIMEOUT).await;

        // One lost request must not leave a loss unknown.
        let mut unread = partitions.clone();
        unread.retain(|name| !originals.contains_key(name));
        originals.extend(read_originals(&context.source, &unread, RESPONSE_TIMEOUT).await);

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

        // The pair begins to copy into the source as soon as the topic is writable.
        let has_pair = self.context.states.pairing(&self.context.mirror).is_some();
        let read = TailRead {
            log,
            range: start.min(source.high_watermark)..source.high_watermark,
            last_stable: source.last_stable,
            ends_at: if has_pair {
                is_of_truemirror
            } else {
                |_| false
            },
        };
        let counted = read.count(deadline).await;

        // If the owner has got no answer, any decided record can be older than the stop.
        let decided_end = partition.decided_end.unwrap_or(source.last_stable);
        let decided_end = decided_end.min(counted.end_offset).max(start);
        let deciding = count_committed(&read.log, start, decided_end);
        let open = counted.uncopied.open.as_ref().map_or(0, Vec::len);

        // If the count has ended at a record of the reverse mirror, all later ones are copies too.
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

fn awaits_source_end(partition: &StoppedPartition) -> bool {
    matches!(partition.ending, Ending::Halted | Ending::GivenUp)
        && partition.source_end_offset.is_none()
}

/// A partition that only the source has. A stop adds no partition to a topic that was halted.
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
