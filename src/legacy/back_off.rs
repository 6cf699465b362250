//! The released back-off of a lane, which looks for other producers itself.

use std::time::Duration;

use truemirror_domain::throughput::back_off as plain;
use truemirror_domain::throughput::other_producers::Looks;

/// The backlog of a lane, and the strain on its broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BackOff {
    lane: plain::BackOff,
    looks: Looks,
}

impl BackOff {
    /// True while the lane appends more slowly than it could. A single late probe is not enough.
    pub fn is_active(&self) -> bool {
        self.lane.is_active()
    }

    /// True if the last look found that other producers write to the broker.
    pub fn is_shared(&self) -> bool {
        self.lane.is_shared()
    }

    /// Notes the time of the first request on a new connection, which may take another way.
    pub fn connected(&mut self, took: Duration) {
        self.lane.connected(took);
    }

    /// Notes the time that a probe took.
    pub fn probed(&mut self, took: Duration) {
        self.lane.probed(took);
    }

    /// True if a look for other producers is due. The look then counts as begun.
    #[deprecated(note = "a mirror looks once for all of its lanes")]
    pub fn begin_look(&mut self, now: Duration) -> bool {
        self.looks.begin(now)
    }

    /// Notes the result of a look: the sum of the high watermarks of the broker's partitions that
    /// are not mirrored.
    #[deprecated(note = "a mirror looks once for all of its lanes")]
    pub fn looked(&mut self, others_end: i64, now: Duration) {
        let covers_all_partitions = false;
        self.looks.ended(others_end, covers_all_partitions, now);
        self.lane.beside(self.looks.found());
    }

    /// The bytes of backlog for the next request; 0 if the backlog must wait.
    pub fn request_bytes(&self, now: Duration) -> usize {
        self.lane.request_bytes(now)
    }

    /// Notes a request with so many bytes of backlog.
    pub fn sent(&mut self, bytes: usize) {
        self.lane.sent(bytes);
    }

    /// Notes the end of such a request. Returns the pause that begins now: at most half of the time
    /// that the broker has worked.
    pub fn answered(&mut self, bytes: usize, took: Duration, now: Duration) -> Option<Duration> {
        self.lane.answered(bytes, took, now)
    }
}
