//! Fills a large gap quickly. If no consumer group is reading the destination topic, the gap is
//! filled with empty records, which a trim then removes. The same method fills the lead-in of a new
//! topic.
//!
//! [`FillStage::Gap`] is saved in the state topic before the first empty record is written. The
//! partition then compares both logs again, finds that the source's log starts after the end of the
//! destination's, and fills the offsets in between like a lead-in. Any process that continues the
//! partition later would do the same. The stage is removed after the trim, before the first real
//! record is appended or the partition becomes STOPPED.

use std::ops::Range;

use tokio::time::Instant;
use tracing::{debug, warn};
use truemirror_domain::append::{self, is_of_truemirror};
use truemirror_domain::fill::{FillStage, FillStrategy};
use truemirror_domain::partition::{State, Trim};
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::topics::desired::{TopicIdentity, compare_topic_ids};

use truemirror_kafka::consumer_groups::readers::{Readers, ReadersError, reading_groups};
use truemirror_kafka::records::replica::{Replica, ReplicaError};

use super::context::Context;
use super::effects::{Effects, PartitionAction};
use super::keys::PartitionKey;
use super::partition::{OwnEnd, Partition, Partitions, Reader};
use super::response::Response;
use super::timed_cluster::TimedCluster;

/// Looks up the consumer groups of the destination, with one lookup for all partitions that have a
/// gap.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    is_reading: bool,
}

impl Gaps {
    pub(super) fn read_groups(&mut self, cx: &Context, effects: &mut Effects) {
        if !std::mem::replace(&mut self.is_reading, true) {
            let TimedCluster { cluster, timeout } = cx.destination();
            effects.send(async move { Response::Readers(reading_groups(&cluster, timeout).await) });
        }
    }

    pub(super) fn groups_read(
        &mut self,
        readers: &Result<Readers, ReadersError>,
        partitions: &mut Partitions,
        effects: &mut Effects,
    ) {
        self.is_reading = false;

        let concerned = partitions
            .sorted()
            .filter(|partition| partition.is_at_gap() || partition.gap.reader().is_some());

        let keys: Vec<_> = concerned.map(Partition::key).collect();
        let now = Instant::now();

        partitions.each(&keys, |partition| {
            let reader = partition
                .is_at_gap()
                .then(|| reader_of(&partition.name().topic, readers));
            let was_read = partition.gap.reader().is_some_and(is_reading);
            if was_read && reader == Some(Reader::Nobody) && is_mirroring(partition) {
                // The last group has stopped reading, so interrupt the slow fill with control
                // records and let the fast method take over. The partitions of a broker share one
                // request for control records, so completing the slow fill could take minutes.
                partition.drive(effects, |machine| {
                    machine.end_fill();
                    append::Effect::None
                });
            }

            partition.gap.set_reader(reader, now);
            effects.schedule(partition.key(), PartitionAction::Append);
        });
    }
}

fn reader_of(topic: &str, readers: &Result<Readers, ReadersError>) -> Reader {
    match readers {
        Ok(readers) => readers
            .get(topic)
            .map_or(Reader::Nobody, |group| Reader::Group(group.to_string())),
        Err(error) => Reader::Unknown(error.to_string()),
    }
}

fn is_reading(reader: &Reader) -> bool {
    *reader != Reader::Nobody
}

fn is_mirroring(partition: &Partition) -> bool {
    matches!(partition.state(), State::Copying { .. })
        && partition.recorded.value().state == PartitionState::Mirroring
}

/// Rechecks the consumer groups while one of them forces a gap to be filled slowly.
pub(super) fn tick(partition: &Partition, now: Instant, effects: &mut Effects) {
    let gap = &partition.gap;
    if gap.reader().is_some_and(is_reading) && gap.is_outdated(now) {
        effects.schedule(partition.key(), PartitionAction::ReadGroups);
    }
}

/// Takes the next step towards filling a gap with empty records. Returns true if no control record
/// or empty record may be sent now. The next timer tick calls this again.
pub(crate) fn delays_appends(
    partition: &mut Partition,
    cx: &Context,
    effects: &mut Effects,
) -> bool {
    let key = partition.key();
    let stage = partition.fill_stage();
    if partition.state().lead_in().is_some() {
        // The source's log start offset may have advanced, which widens the gap. The wider gap must
        // be saved in the state topic before it is filled.
        return stage == FillStage::Gap && partition.recorded.may_lack_gap();
    }

    if stage == FillStage::Gap {
        effects.schedule(key, PartitionAction::Copy);
        return true;
    }

    if stage != FillStage::None
        || !is_mirroring(partition)
        || !partition.is_at_gap()
        || partition.fill_strategy(cx) != Some(FillStrategy::Bulk)
    {
        return false;
    }

    // Wait for the pending write to the state topic, which may be the one that sets the stage.
    if !partition.recorded.is_settled() {
        return true;
    }

    let gap = &partition.gap;
    match gap.reader() {
        Some(reader) if is_reading(reader) => return false,
        Some(_) if !gap.is_outdated(Instant::now()) => {}
        Some(_) | None => {
            effects.schedule(key, PartitionAction::ReadGroups);
            return true;
        }
    }

    // Deleting the records before the gap proves that the destination will also let us delete the
    // empty records.
    let state = partition.state();
    let recorded = PartitionState::Mirroring;
    let is_trimmed = state.wanted_start(&partition.logs, recorded).is_none();
    match state.trim() {
        Trim::Refused { .. } => return false,
        Trim::InFlight => {}
        // Wait until the mirrored records are replicated. If a leader election lost some of them,
        // empty records would take their offsets.
        Trim::Idle if !partition.is_replicated() => {}
        Trim::Idle if is_trimmed => partition.write_fill_stage(FillStage::Gap, cx, effects),
        Trim::Idle => effects.schedule(key, PartitionAction::Trim),
    }
    true
}

/// Removes `FillStage::Gap` from the state topic once the destination's log starts where the
/// source's log starts, which means that the empty records are gone.
pub(super) fn finish(partition: &mut Partition, cx: &Context, effects: &mut Effects) {
    if partition.fill_stage() != FillStage::Gap
        || !matches!(partition.state(), State::Aligning { lead_in: None, .. })
        || partition.machine().cursor().is_none()
    {
        return;
    }

    let logs = &partition.logs;
    if logs.destination_start >= logs.source_start {
        partition.write_fill_stage(FillStage::None, cx, effects);
    } else {
        effects.schedule(partition.key(), PartitionAction::Begin);
    }
}

// ---- mirroring is stopped, as in a failover, while a gap is being filled

/// Takes the next step towards deleting the empty records, which must be gone before the partition
/// becomes STOPPED. Does not need the source to be reachable.
pub(super) fn advance_stop(partition: &mut Partition, cx: &Context, effects: &mut Effects) {
    let Some(end) = partition.stopped_in_gap() else {
        return;
    };

    let name = partition.name().clone();
    let record = cx.parts.states.model().topic(&cx.name, &name.topic);
    let mirrored_id = record.unwrap_or_default().destination_topic_id;
    let topic_id = cx.parts.destination.leaders().topic_id(&name.topic);
    if compare_topic_ids(mirrored_id, Some(topic_id), 0) != TopicIdentity::Same {
        // The destination topic has been deleted or replaced, so the empty records are gone.
        partition.gap.own_end = OwnEnd::Unread;
        return partition.write_fill_stage(FillStage::None, cx, effects);
    }

    match (partition.gap.own_end, partition.destination.broker()) {
        (OwnEnd::Found { log_end, .. }, _) if log_end == end => {
            if partition.start_after_gap().is_none() {
                partition.write_fill_stage(FillStage::None, cx, effects);
            }
        }
        (OwnEnd::Reading, _) | (_, None) => {}
        (_, Some(broker)) => {
            partition.gap.own_end = OwnEnd::Reading;
            let range = partition.recorded.value().adopted_end.max(0)..end;
            let key = partition.key();
            let TimedCluster { cluster, timeout } = cx.destination();
            effects.send(async move {
                let replica = Replica {
                    cluster: &cluster,
                    partition: &name,
                    topic_id,
                    broker,
                    timeout,
                };
                let own_end = find_own_end(replica, range).await;
                Response::OwnEnd {
                    key,
                    log_end: end,
                    own_end,
                }
            });
        }
    }
}

/// Returns the offset of the first batch that truemirror did not write, or the end of the range.
/// Clients may have failed over while no truemirror process was running, and the trim must not
/// remove their records.
async fn find_own_end(replica: Replica<'_>, range: Range<i64>) -> Result<i64, ReplicaError> {
    let mut position = range.start;
    while position < range.end {
        let (batches, next) = replica.read(position).await?;
        let mut headers = batches.iter().map(|batch| batch.header);
        if let Some(foreign) = headers.find(|header| !is_of_truemirror(header.producer_id)) {
            return Ok(foreign.base_offset.min(range.end));
        }
        position = next;
    }
    Ok(range.end)
}

pub(super) fn own_end_read(
    partitions: &mut Partitions,
    key: PartitionKey,
    log_end: i64,
    response: Result<i64, ReplicaError>,
    cx: &Context,
    effects: &mut Effects,
) {
    let Some(partition) = partitions.get_mut(key) else {
        return;
    };

    let name = partition.name();
    let own_end = match response {
        Ok(offset) => {
            if offset < log_end {
                warn!(
                    mirror = %cx.name,
                    topic = %name.topic,
                    partition = name.partition,
                    offset,
                    "another producer wrote to the destination topic while truemirror was filling \
                     a gap: the log is kept from this offset, and consumers may see empty records \
                     there"
                );
            }
            effects.schedule_all(key, [PartitionAction::Trim, PartitionAction::Advance]);
            OwnEnd::Found { log_end, offset }
        }
        // The next timer tick repeats the read.
        Err(error) => {
            debug!(
                mirror = %cx.name,
                topic = %name.topic,
                partition = name.partition,
                error = error.to_string(),
                "cannot read the fillers of a gap, retrying"
            );
            cx.parts.destination.request_refresh();
            OwnEnd::Unread
        }
    };
    partition.gap.own_end = own_end;
}
