//! Does the I/O for the stop of a partition, which first copies the last records if the source is
//! reachable. This module reads the source's end offsets and collects the other inputs. The
//! lifecycle in `domain::partition` decides each step.

mod source_liveness;
mod undecided;

use std::collections::BTreeMap;

use tokio::time::Instant;
use truemirror_domain::fill::FillStage;
use truemirror_domain::partition::{Cause, Event, GiveUpReason, SourceEnds, Stop, StopInputs};
use truemirror_domain::reasons::Reason;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::topics::desired::{TopicIdentity, compare_topic_ids};
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicPartition};
use truemirror_kafka::offsets::epoch_ends::{EpochQuery, epoch_ends};

pub(super) use self::undecided::{read_undecided, undecided_read};
use super::context::Context;
use super::effects::{Effects, PartitionAction};
use super::keys::Tag;
use super::offsets::{EndOffsetsError, READ_TIMEOUT};
use super::partition::{Partition, Partitions};
use super::response::Response;

/// Collects the requests for the source's end offsets, so that they can be sent together for each
/// leader.
#[derive(Debug, Default)]
pub(super) struct Stops {
    by_leader: BTreeMap<Option<BrokerId>, Vec<(Tag, TopicPartition)>>,
    /// Requests for the offset at which a leader epoch ends on the source.
    epochs: Vec<(Tag, EpochQuery)>,
}

impl Stops {
    pub(super) fn read_source_ends(&mut self, partition: &Partition, cx: &Context) {
        let leader = cx.parts.source.leader(partition.name());
        let broker = leader.map(|(broker, _)| broker);
        self.by_leader
            .entry(broker)
            .or_default()
            .push(partition.target());

        if let Some(query) = partition.epoch_query(cx) {
            self.epochs.push((partition.tag(), query));
        }
    }

    pub(super) fn send(&mut self, cx: &Context, effects: &mut Effects) {
        if !self.epochs.is_empty() {
            let (tags, queries): (Vec<Tag>, Vec<EpochQuery>) =
                std::mem::take(&mut self.epochs).into_iter().unzip();
            let source = cx.parts.source.clone();
            effects.send(async move {
                let ends = epoch_ends(&source, &queries, READ_TIMEOUT).await;
                let asked = tags.into_iter().zip(&queries);
                let responses =
                    asked.filter_map(|(tag, query)| Some((tag, *ends.get(&query.partition)?)));
                Response::EpochEnds(responses.collect())
            });
        }

        for (leader, targets) in std::mem::take(&mut self.by_leader) {
            effects.send(source_liveness::read_ends(leader, targets, cx));
        }
    }
}

/// Collects the facts from which the lifecycle decides the next step of a stop. `is_in_backlog`
/// means that the partition is queued behind others for its next fetch, so an empty queue does not
/// mean that the source is withholding records.
pub(super) fn inputs(
    partition: &Partition,
    is_in_backlog: bool,
    cx: &Context,
) -> StopInputs<Instant> {
    let now = Instant::now();
    let machine = partition.machine();
    let name = partition.name();
    let current_topic_id = cx.parts.destination.leaders().topic_id(&name.topic);
    let can_append = machine.cursor().is_some() || partition.state().incomparable().is_some();

    // The log may still contain placeholder records that the log cleaner must remove. In that case,
    // the epoch barrier is delayed until it rolls the segment, and the stop completes only after
    // the cleaner has run.
    let has_fillers = partition.fill_stage().needs_cleaner();
    let high_watermark = if has_fillers {
        None
    } else {
        partition.logs.destination_high_watermark
    };
    let stop_waits = partition
        .lifecycle()
        .desired()
        .is_some_and(|desired| desired.stop_waits);

    StopInputs {
        now,
        copied: machine.acknowledged_end(),
        cursor: machine.cursor(),
        is_positioned: machine.is_positioned(),
        is_silent: partition.is_drained() && !partition.owes_trim(cx),
        lacks_records: can_append
            && partition.queue.is_empty()
            && partition.is_drained()
            && !is_in_backlog,
        source_is_silent: partition
            .source
            .is_silent(now, cx.parts.config.fetch.max_wait)
            || cx.parts.source_contact.is_down(),
        high_watermark,
        may_decide: cx.ownership.owns(name) && (!has_fillers || partition.bulk.may_write_barrier()),
        is_same_topic: compare_topic_ids(
            partition.destination_topic_id(),
            Some(current_topic_id),
            0,
        ) == TopicIdentity::Same,
        may_write: partition.recorded.is_settled_at(PartitionState::Stopping)
            && partition.fill_stage() == FillStage::None
            && !stop_waits,
    }
}

/// Continues the stop without the source's last records, if the source is down, or if an operator
/// has ended the wait for them or has failed over a deleted topic. Any such records stay on the
/// source, and the result of the stop counts them.
pub(super) fn end_futile_wait(partition: &mut Partition, cx: &Context, effects: &mut Effects) {
    let waits_for_source = matches!(
        partition.state().stop(),
        Some(Stop::CatchUp(_) | Stop::AskUndecided { .. })
    );
    if !waits_for_source {
        return;
    }

    let model = cx.parts.states.model();
    if model
        .source_wait(&cx.name, &partition.name().topic)
        .is_abandoned
    {
        let reason =
            "an operator has ended the wait for the source, or the topic was deleted there"
                .to_owned();
        partition.on(Event::GiveUp(GiveUpReason::Other(reason)), cx, effects);
        effects.schedule(partition.key(), PartitionAction::ReadSourceEnds);
    } else if source_liveness::has_stayed_down(partition, cx) {
        partition.on(Event::GiveUp(GiveUpReason::SourceGone), cx, effects);
    }
}

pub(super) fn epoch_ends_read(partitions: &mut Partitions, ends: Vec<(Tag, (LeaderEpoch, i64))>) {
    for (tag, (epoch, end)) in ends {
        if let Some(partition) = partitions.get_mut(tag.key) {
            partition.source_epoch_ends(epoch, end);
        }
    }
}

pub(super) fn source_ends_read(
    partitions: &mut Partitions,
    responses: Vec<(Tag, Result<SourceEnds, EndOffsetsError>)>,
    cx: &Context,
    effects: &mut Effects,
) {
    if responses.iter().any(|(_, ends)| ends.is_ok()) {
        cx.parts.source_contact.answered();
    }
    for (tag, ends) in responses {
        if let Some(partition) = partitions.get_mut(tag.key) {
            handle_source_ends(partition, tag, ends, cx, effects);
        }
    }
}

/// Handles the end offsets of the source's log, or continues without them.
fn handle_source_ends(
    partition: &mut Partition,
    tag: Tag,
    ends: Result<SourceEnds, EndOffsetsError>,
    cx: &Context,
    effects: &mut Effects,
) {
    if let Ok(ends) = ends {
        partition.count_left_behind(ends);
    }
    if partition.tag() != tag || !partition.state().stop().is_some_and(Stop::copies) {
        return;
    }

    let event = match (ends, partition.source_ends_at()) {
        (Ok(ends), Some(offset)) if ends.high_watermark > offset => {
            let reason = "the source has a record where the destination has the control record of \
                          an earlier stop";
            Event::Error {
                kind: "diverged",
                reason: Reason::without_code(reason),
                cause: Cause::Diverged { offset },
            }
        }
        // The source has lost records that were already copied. The stop keeps waiting, so that the
        // next fetch finds the offset from which both logs differ. The warning in the log counts
        // the records from that offset.
        (Ok(ends), None)
            if partition.machine().is_positioned()
                && ends.high_watermark < partition.machine().acknowledged_end() =>
        {
            partition.source.responded(Instant::now());
            Event::SourceUnresponsive
        }
        (Ok(ends), _) => {
            partition.source.responded(Instant::now());
            partition.source.set_listed_ends(Some(ends));
            Event::SourceEnds(ends)
        }
        // The request timed out while the process was suspended, so it says nothing about the
        // source.
        (Err(_), _) if effects.was_frozen() => {
            partition.source.responded(Instant::now());
            Event::SourceUnresponsive
        }
        (Err(_), _) if source_liveness::is_gone(partition, cx) => {
            Event::GiveUp(GiveUpReason::SourceGone)
        }
        // The partition may have a new leader, so refresh the metadata.
        (Err(_), _) => {
            cx.parts.source.request_refresh();
            Event::SourceUnresponsive
        }
    };
    partition.on(event, cx, effects);
}
