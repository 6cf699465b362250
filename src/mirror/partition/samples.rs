//! Tracks the background verification of one partition: which offset ranges (*samples*) were found
//! equal on both clusters, which one is next, and whether a difference awaits confirmation.
//! `compare::verification` runs the comparisons.

use std::ops::Range;
use std::time::Duration;

use tokio::time::Instant;
use truemirror_domain::partition::Logs;
use truemirror_domain::records::verification::Verified;
use truemirror_domain::status::VerifiedStatus;
use truemirror_domain::types::TopicId;

/// The pause after a failed second read of offsets that differed. Other partitions are compared
/// meanwhile.
const READ_AGAIN: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct Samples {
    /// The destination topic that was compared.
    topic_id: TopicId,
    verified: Verified,
    /// When the last comparison began.
    begun_at: Option<Instant>,
    is_running: bool,
    /// Offsets that differed. They are compared once more before the partition becomes FAILED, and
    /// again after `truemirror recover`.
    differed: Option<Range<i64>>,
    not_before: Option<Instant>,
    /// When offsets were last found equal.
    equal_at: Option<Instant>,
}

impl Samples {
    pub(crate) fn may_begin(&self, now: Instant) -> bool {
        !self.is_running && self.not_before <= Some(now)
    }

    pub(crate) fn begun_at(&self) -> Option<Instant> {
        self.begun_at
    }

    pub(crate) fn differed(&self) -> Option<Range<i64>> {
        self.differed.clone()
    }

    pub(crate) fn next(&self, log: &Range<i64>) -> Range<i64> {
        self.verified.next_sample(log)
    }

    pub(crate) fn begin(&mut self, topic_id: TopicId, now: Instant) {
        if self.topic_id != topic_id {
            *self = Self {
                topic_id,
                ..Self::default()
            };
        }
        self.begun_at = Some(now);
        self.is_running = true;
    }

    /// Ends the running comparison, and returns true if its offsets had differed before. An earlier
    /// difference is kept unless both logs could be read (`is_read`), because only a read can
    /// confirm or disprove it.
    pub(crate) fn end(&mut self, is_read: bool) -> bool {
        self.is_running = false;
        let had_differed = self.differed.is_some();
        if is_read {
            self.differed = None;
        } else if had_differed {
            self.not_before = Some(Instant::now() + READ_AGAIN);
        }
        had_differed
    }

    /// Called when a comparison has found `offsets` equal. Returns the end offset of the newest
    /// sample.
    pub(crate) fn found_equal(&mut self, offsets: Range<i64>, bytes: u64) -> Option<i64> {
        self.verified.add(offsets, bytes);
        self.equal_at = Some(Instant::now());
        self.verified.end_offset()
    }

    pub(crate) fn found_different(&mut self, offsets: Range<i64>) {
        self.differed = Some(offsets);
    }

    /// Returns the verification progress for the status, or `None` if no offsets of this
    /// destination topic were found equal.
    pub(crate) fn status(
        &self,
        topic_id: TopicId,
        logs: &Logs,
        now: Instant,
    ) -> Option<VerifiedStatus> {
        let offset = self.verified.end_offset()?;
        let at = self.equal_at?;
        (self.topic_id == topic_id).then(|| VerifiedStatus {
            offset,
            share: logs.common().map_or(0, |log| self.verified.share(&log)),
            seconds: now.saturating_duration_since(at).as_secs_f64(),
        })
    }
}
