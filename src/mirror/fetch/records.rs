//! Handles one partition's part of a Fetch response from the source. It queues the records, or
//! deals with an error, a diverging leader epoch (the source's log was truncated or replaced), or
//! an empty response where records were expected.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tracing::debug;
use truemirror_domain::append::AppendMachine;
use truemirror_domain::partition::{Cause, Event, SourceEnds};
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::side::Side;
use truemirror_domain::types::LeaderEpoch;
use truemirror_kafka::records::fetcher::Fetched;
use truemirror_kafka::records::isolation::IsolationLevel;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::fillers::has_fillers;

use super::recoder::Recoder;
use super::request::{delay, delay_by};
use super::{batches, transactions};
use crate::context::Context;
use crate::effects::{Effects, PartitionAction};
use crate::keys::FetcherKey;
use crate::memory::Reservation;
use crate::offsets::read_log;
use crate::partition::Partition;
use crate::response::PartitionResponse;
use crate::timed_cluster::TimedCluster;

/// The source may itself be the destination of another mirror, which may have written temporary
/// fillers that must not be copied. This is the pause between fetches until they are gone. Each
/// such fetch decompresses a large batch.
const FILLERS_PAUSE: Duration = Duration::from_secs(2);

/// The request that a partition's response belongs to.
#[derive(Clone, Copy, Debug)]
pub(super) struct FetchOrigin {
    /// The first requested offset.
    pub(super) offset: i64,
    pub(super) fetcher: FetcherKey,
}

/// Handles the response to a fetch. Returns true if the partition advanced.
pub(super) fn take(
    partition: &mut Partition,
    origin: FetchOrigin,
    mut fetched: Fetched,
    reservation: &Arc<Reservation>,
    recoder: &mut Recoder,
    cx: &Context,
    effects: &mut Effects,
) -> bool {
    let FetchOrigin { offset, fetcher } = origin;
    let is_beyond = |end| match fetched.error_code {
        ErrorCode::NONE => fetched.high_watermark > end || fetched.diverging.is_some(),
        code => code == ErrorCode::OFFSET_OUT_OF_RANGE,
    };
    if partition.source_ends_at().is_some_and(is_beyond) {
        partition.on(Event::SourceContinued, cx, effects);
        return false;
    }
    if !fetched.error_code.is_none() {
        refused(partition, offset, fetched.error_code, cx, effects);
        return false;
    }

    let ends = SourceEnds {
        last_stable_offset: fetched.last_stable_offset,
        high_watermark: fetched.high_watermark,
    };
    let start = partition.start_for(fetched.log_start_offset);
    partition.logs.fetched(start, ends);

    if !reads_at(partition, offset) || transactions::isolation(partition) != fetcher.isolation {
        return false;
    }
    if let Some((epoch, end)) = fetched.diverging {
        diverged(partition, epoch, end, cx, effects);
        return false;
    }

    let hole = transactions::limit_to_undecided(partition, &mut fetched);
    let fillers = fetched
        .batches
        .iter()
        .position(|batch| has_fillers(batch, offset));
    fetched.batches.truncate(fillers.unwrap_or(usize::MAX));

    // The timestamp of the first batch after a restart tells how long the partition was behind.
    // Compaction on the source may have removed tombstones during that time.
    if let Some(first) = fetched.batches.first()
        && partition.queue.take_continues_copy()
    {
        let lag_ms = (cx.parts.wall_clock_ms)().saturating_sub(first.header.max_timestamp);
        let lag = Duration::from_millis(u64::try_from(lag_ms).unwrap_or(0));
        partition.check_missed_deletions(lag, cx, effects);
    }

    let queued = batches::enqueue(
        partition,
        fetched.batches,
        fetched.aborted,
        reservation,
        fetcher.destination,
        recoder,
    );
    if let Err(error) = queued {
        partition.queue.reading_mut().block(
            "unfaithful",
            Reason::new(Code::SourceDamaged, error.to_string()),
        );
    } else if fillers.is_some() {
        partition.queue.reading_mut().found_fillers();
        delay_by(FILLERS_PAUSE, partition, effects);
    } else if let Some(error) = fetched.fault {
        batches::handle_corrupt_batch(partition, &error, cx, effects);
    } else if let Some((end, epoch)) = hole {
        partition.push_hole(end, epoch);
    }

    partition.queue.sample_from(offset);
    partition.fail_if_blocked(cx, effects);
    effects.schedule(partition.key(), PartitionAction::Append);
    partition.queue.reading().offset > offset
}

/// True if a response for `offset` is still wanted. It is not if the partition was rewound or
/// blocked since the request, if it is rereading the destination's log, or if it has begun to fill
/// the offsets before the source's log start offset with empty records.
fn reads_at(partition: &Partition, offset: i64) -> bool {
    let reading = partition.queue.reading();
    partition.machine().is_positioned()
        && reading.offset == offset
        && reading.blockage().is_none()
        && partition.state().lead_in().is_none()
}

fn refused(
    partition: &mut Partition,
    offset: i64,
    code: ErrorCode,
    cx: &Context,
    effects: &mut Effects,
) {
    cx.count(
        &cx.parts.metrics.fetch_errors,
        code.name().unwrap_or("unknown"),
    );
    let (tag, name) = partition.target();
    debug!(
        mirror = %cx.name,
        topic = %name.topic,
        partition = name.partition,
        offset,
        %code,
        "source rejected a fetch"
    );

    match (code, partition.source.broker()) {
        (ErrorCode::OFFSET_OUT_OF_RANGE, None) => {}
        (ErrorCode::OFFSET_OUT_OF_RANGE, Some(_)) => {
            delay(partition, effects);
            let TimedCluster { cluster, timeout } = cx.source();
            effects.send_for(tag, async move {
                let log = read_log(&cluster, name, timeout).await;
                PartitionResponse::SourceLog { offset, log }
            });
        }
        (ErrorCode::TOPIC_AUTHORIZATION_FAILED, _) => {
            let tools = cx.parts.source.tools();
            let remedy = tools.remedy(&["Read"], &["--topic", &name.topic]);
            let reason = Reason::new(
                Code::FetchRefused,
                format!("the source rejects Fetch with {code}"),
            )
            .with_remedy(remedy);
            partition.fail("refused", reason, Cause::Retriable, cx, effects);
        }
        _ => {
            cx.parts.source.request_refresh();
            delay(partition, effects);
        }
    }
}

/// Handles a response which says that the logs diverge: on the source, the leader epoch `epoch`
/// ends at offset `end`.
fn diverged(
    partition: &mut Partition,
    epoch: LeaderEpoch,
    end: i64,
    cx: &Context,
    effects: &mut Effects,
) {
    let offset = partition.queue.reading().offset;
    if fetch_queue_again(partition, effects) {
        return;
    }

    if end >= offset {
        // The leader has the records but does not know the epoch, so both logs are compared by
        // their records.
        partition.queue.reading_mut().epoch_is_unknown();
        return partition.drive(effects, AppendMachine::leader_moved);
    }

    let reason = Reason::new(
        Code::SourceLogReplaced,
        format!(
            "the source's log was replaced from offset {end} on: epoch {epoch} ends there at the \
         source, but truemirror copied records up to offset {} of epoch {}",
            offset.saturating_sub(1),
            partition.queue.reading().epoch
        ),
    );
    partition.fail(
        "diverged",
        reason,
        Cause::Diverged { offset: end },
        cx,
        effects,
    );
}

/// Handles the start and end offsets of the source's log, which were read after the source rejected
/// `offset` as out of range.
pub(crate) fn source_log_read(
    partition: &mut Partition,
    offset: i64,
    log: Option<Range<i64>>,
    cx: &Context,
    effects: &mut Effects,
) {
    // The result is outdated if the partition has moved on to another offset, or if another process
    // may have continued mirroring it. The next fetch then tries again.
    let is_current = partition.machine().is_positioned()
        && partition.queue.reading().offset == offset
        && cx.ownership.owns(partition.name());
    if !is_current {
        return;
    }
    let Some(Range { start, end }) = log else {
        return;
    };

    // `start_for` returns a lower offset than `start` if the destination is to keep its oldest
    // records. The offsets that the source has deleted after them are then filled like any other
    // offsets without records.
    partition.logs.source_start = Some(partition.start_for(start));
    if start > offset {
        partition.source_end_listed(end);
        partition.bridge_gap(start, cx, effects);
    } else if end < offset && !fetch_queue_again(partition, effects) {
        let reason = Reason::new(
            Code::SourceLogReplaced,
            format!(
                "the source's log ends at offset {end}, but truemirror copied records up to offset \
             {}: the log was replaced or lost its tail",
                offset.saturating_sub(1)
            ),
        );
        partition.fail(
            "diverged",
            reason,
            Cause::Diverged { offset: end },
            cx,
            effects,
        );
    }
}

/// Drops the queue, because the source's log was replaced after the fetch. Returns true if the
/// queue had batches. The difference may then lie only in those, and the next fetch shows whether
/// the source still has the records that were already appended.
fn fetch_queue_again(partition: &mut Partition, effects: &mut Effects) -> bool {
    let fetched_up_to = partition.queue.reading().offset;
    partition.drop_queue();
    let was_ahead = partition.queue.reading().offset < fetched_up_to;
    effects.schedule_all(partition.key(), was_ahead.then_some(PartitionAction::Fetch));
    was_ahead
}

/// Checks whether a fetch from `offset` made progress. An empty response does not prove a hole: a
/// broker with slow tiered storage also returns one, and a filler that is written in place of a
/// real record could not be undone. So the fetch is repeated until a batch arrives or the log start
/// offset advances.
pub(super) fn check_progress(
    partition: &mut Partition,
    offset: i64,
    cx: &Context,
    effects: &mut Effects,
) {
    let Some(ends) = partition.logs.source_ends else {
        return;
    };

    let undecided_end = partition.undecided().map(|undecided| undecided.end_offset);
    let readable = undecided_end.unwrap_or(ends.last_stable_offset);
    let is_owed =
        readable > offset && !partition.source.is_delayed && partition.machine().is_positioned();
    let reading = partition.queue.reading_mut();
    if !is_owed || reading.offset != offset {
        return reading.may_be_silent();
    }

    // Only a later batch proves a hole. If that batch belongs to an open transaction, a
    // read_committed fetch never returns it. So use a separate reader, which can look past the last
    // stable offset.
    if reading.is_silent(ends.high_watermark > readable && undecided_end.is_none()) {
        let tag = partition.tag();
        let log = partition.log(Side::Source, cx);
        let mut reader = log.read(offset..readable, IsolationLevel::ReadCommitted);
        effects.send_for(tag, async move {
            let end = match reader.next().await {
                Ok(Some(batch)) => batch.base_offset.clamp(offset, readable),
                Ok(None) => readable,
                Err(_) => offset,
            };
            PartitionResponse::Hole(offset..end)
        });
    }
}

/// Queues a hole, because the source has no batch at these offsets.
pub(crate) fn hole_read(partition: &mut Partition, hole: Range<i64>, effects: &mut Effects) {
    partition.queue.reading_mut().end_probe();
    if reads_at(partition, hole.start) {
        partition.push_hole(hole.end, partition.source.epoch());
    }
    effects.schedule_all(
        partition.key(),
        [PartitionAction::Fetch, PartitionAction::Append],
    );
}
