//! Keeps the released Rust API working: the released `BackOff`, which slows down catch-up while a
//! destination broker is under strain. There is one for each lane. Unlike the internal type, it
//! also schedules its own *looks*: checks for other producers that write to that broker.

use std::time::Duration;

use truemirror_domain::throughput::back_off as plain;
use truemirror_domain::throughput::other_producers::Looks;

/// Paces the catch-up traffic of one lane by the strain on its broker.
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

    /// Records the duration of the first request on a new connection, which may take a different
    /// network path.
    pub fn connected(&mut self, took: Duration) {
        self.lane.connected(took);
    }

    /// Records how long a probe took.
    pub fn probed(&mut self, took: Duration) {
        self.lane.probed(took);
    }

    /// True if a look for other producers is due. The look then counts as started.
    #[deprecated(note = "a mirror looks once for all of its lanes")]
    pub fn begin_look(&mut self, now: Duration) -> bool {
        self.looks.begin(now)
    }

    /// Records the result of a look: the sum of the high watermarks of the broker's partitions that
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

    /// Records that a request with `bytes` of backlog was sent.
    pub fn sent(&mut self, bytes: usize) {
        self.lane.sent(bytes);
    }

    /// Records the response to such a request. Returns the pause that starts now, which is at most
    /// half of the time that the broker has worked.
    pub fn answered(&mut self, bytes: usize, took: Duration, now: Duration) -> Option<Duration> {
        self.lane.answered(bytes, took, now)
    }
}
