//! Decides when a partition begins, continues and pauses an overlap.
//!
//! Normally, the control records that fill a hole wait for the followers, and so does the batch
//! before them. A partition with many transactions can fall behind that way. During an overlap, its
//! appends wait only for the leader.

use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;
use tracing::info;
use truemirror_domain::append::FillResponse;
use truemirror_domain::fill::FillStage;
use truemirror_domain::throughput::overlap::{MAX_PAUSE, OverlapChoice, Setback};
use truemirror_domain::types::LeaderEpoch;

use super::Partition;
use crate::context::Context;

/// The minimum time between two log lines about overlapping. A partition under constant load begins
/// an overlap every few seconds, which would flood the log.
const LOG_PAUSE: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
pub(super) struct Overlap {
    choice: OverlapChoice,
    /// The deadline for sending the next request of the overlap. After a longer pause, the leader's
    /// log may have changed unnoticed.
    send_before: Option<Instant>,
    logged_at: Option<Instant>,
}

impl Partition {
    /// Called when the leader has responded to a request that does not wait for followers. The
    /// response time helps to decide whether to overlap.
    pub(crate) fn leader_responded(&mut self, took: Duration) {
        self.hole_pace.leader_responded(took);
    }

    /// Returns the leader epoch under which the next hole is filled without waiting for the
    /// followers, or `None` if it must wait as usual.
    pub(crate) fn choose_overlap(&mut self, cx: &Context) -> Option<LeaderEpoch> {
        if self.queue.len() <= 1 && self.unfetched() <= 0 {
            self.overlap.choice.caught_up();
            return None;
        }

        let (_, leader_epoch) = self.destination.leader()?;
        let holes = self.fill_range()?.holes;
        let now = cx.started_at.elapsed();
        if !self
            .overlap
            .choice
            .at_hole(now, holes, self.hole_pace.times())
            || !self.may_overlap(cx)
        {
            return None;
        }

        if !self.machine.is_overlapping() {
            self.overlap.send_before = Some(Instant::now() + MAX_PAUSE);
        }
        Some(leader_epoch)
    }

    fn may_overlap(&self, cx: &Context) -> bool {
        let has_followers = || {
            let leaders = cx.parts.destination.leaders();
            leaders
                .partition(&self.name)
                .is_some_and(|partition| partition.isr.len() > 1)
        };

        // In two cases the mirror writes placeholders where the source has no matching hole: while
        // it fills holes in bulk with placeholder data records, and while it copies records beyond
        // the last stable offset for a switch or failover. A comparison of both logs could not tell
        // those placeholders from ones that an overlapped request wrote at the wrong offset.
        let is_plain_copy = self.fill_stage() == FillStage::None
            && !self.recorded.value().is_new()
            && self.undecided().is_none();
        cx.parts.config.append.overlap && is_plain_copy && has_followers()
    }

    /// Call this for each overlapped request. Returns its leader epoch and the latest time to send
    /// it, or else pauses the overlap.
    pub(crate) fn continue_overlap(&mut self, cx: &Context) -> Option<(LeaderEpoch, Instant)> {
        let now = Instant::now();
        if let Some(send_before) = self.overlap.send_before.replace(now + MAX_PAUSE)
            && now <= send_before
            && let Some((_, leader_epoch)) = self.destination.leader()
            && self.machine.overlap_epoch() == Some(leader_epoch)
        {
            self.log_overlap(now, cx);
            return Some((leader_epoch, send_before));
        }

        self.pause_overlap(Setback::Delay, cx);
        None
    }

    pub(crate) fn pause_overlap(&mut self, setback: Setback, cx: &Context) {
        self.machine.close_overlap();
        self.overlap.choice.pause(cx.started_at.elapsed(), setback);
    }

    pub(crate) fn fillers_answered(&mut self, offsets: Range<i64>, response: FillResponse) {
        self.machine.fillers_answered(offsets, response);
    }

    fn log_overlap(&mut self, now: Instant, cx: &Context) {
        if self
            .overlap
            .logged_at
            .is_some_and(|at| now < at + LOG_PAUSE)
        {
            return;
        }

        self.overlap.logged_at = Some(now);
        info!(
            mirror = %cx.name,
            topic = %self.name.topic,
            partition = self.name.partition,
            "appends overlap with replication while the partition is behind; \
             mirror.append.overlap = false turns this off"
        );
    }
}
