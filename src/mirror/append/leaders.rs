//! Handles leader changes on the destination. Appends in flight to the old leader may or may not
//! have been written, so a partition resumes at the new leader.

use std::time::Duration;

use tokio::time::Instant;
use tracing::debug;
use truemirror_domain::append::{AppendMachine, Response, ResumeCause};
use truemirror_domain::throughput::overlap::Setback;

use crate::context::Context;
use crate::effects::{Effects, Timer};
use crate::partition::{Partition, Partitions};

/// How long to wait for the old leader's responses after a leader change.
const OLD_LEADER_GRACE: Duration = Duration::from_secs(2);

pub(crate) fn follow_leaders(partitions: &mut Partitions, cx: &Context, effects: &mut Effects) {
    let leaders = cx.parts.destination.leaders();
    for partition in partitions.iter_mut() {
        let old_leader = partition.destination.leader();
        let leader = leaders.leader(partition.name());
        if leader.is_some() && leader != old_leader {
            if old_leader.is_some() && partition.machine().in_flight() > 0 {
                let timer = Timer::OldLeader(partition.key(), partition.position_id());
                effects.wake_in(OLD_LEADER_GRACE, timer);
            }
            partition.destination.follow(leader);
            partition.drive(effects, AppendMachine::leader_moved);
        }
    }
}

/// Stops waiting for the responses of a former leader, which may never come. The batches that were
/// sent to it are treated as having an unknown outcome.
pub(crate) fn give_up_responses(partition: &mut Partition, effects: &mut Effects) {
    for first_offset in partition.machine().unanswered() {
        partition.late_requests.batch_lost(Instant::now());
        partition.drive(effects, |machine| {
            machine.answered(first_offset, Response::Lost)
        });
    }
}

/// Called when the partition's append state machine has found that the leader's log ends at
/// `cursor`. Counts the cause, and continues appending from there.
pub(crate) fn resumed(partition: &mut Partition, cursor: i64, cx: &Context, effects: &mut Effects) {
    let cause = match partition.machine().resume_cause() {
        ResumeCause::Started => "started",
        ResumeCause::Repeated => "repeated",
        ResumeCause::Transient(_) => "error_code",
        ResumeCause::Lost => "lost",
        ResumeCause::LeaderMoved => "leader_moved",
        ResumeCause::UncertainFill => "fill",
    };
    cx.count(&cx.parts.metrics.resumes, cause);

    let name = partition.name();
    debug!(
        mirror = %cx.name,
        topic = %name.topic,
        partition = name.partition,
        cursor,
        cause,
        "resumed"
    );

    if partition.machine().resume_cause() != ResumeCause::Started {
        partition.pause_overlap(Setback::Resume, cx);
    }
    partition.position(cursor, cx, effects);
}
