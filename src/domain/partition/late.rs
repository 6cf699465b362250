//! After a stop, a delayed request of truemirror must not land among the applications' new records.
//! This file decides whether one still could. Only then does the owner write an epoch barrier.
//!
//! truemirror numbers its batches so that, as long as the broker remembers our producer, the
//! sequence check accepts a batch only at its intended offset. So a late batch is harmless once the
//! log has passed that offset. An earlier owner has sent only offsets that the source had when this
//! owner took over the partition.
//!
//! The exception is a former owner that is still running, and so can fetch newer records. After its
//! lease expires, it only continues its own unbroken sequence of appends, and only for
//! [`LEASE_GRACE`]. One append by the new owner breaks that sequence.

use std::time::Duration;

use super::stop::TimePoint;

/// After the end of its lease, a process continues its own appends for this time. That is long
/// enough for Kafka's group coordinator to move to another broker.
pub const LEASE_GRACE: Duration = Duration::from_secs(60);

/// No request is assumed to reach the broker later than this after it was abandoned. This includes
/// [`LEASE_GRACE`].
const LATEST_ARRIVAL: Duration = Duration::from_secs(120);

/// The requests for a partition that may still be in flight. `T` is a point in time.
#[derive(Clone, Copy, Debug)]
pub struct LateRequests<T> {
    /// When this process took over the partition. `None` for the first owner since mirroring
    /// started in this direction.
    taken_over_at: Option<T>,
    /// The first high watermark that the source has reported since then.
    source_end: Option<i64>,
    /// The end of the offsets that this owner has sent and the log is not known to have, and the
    /// time of the last request.
    unacknowledged: Option<(i64, T)>,
    /// The destination has acknowledged a request of this owner.
    has_appended: bool,
    /// When a batch last got no response.
    batch_lost_at: Option<T>,
    /// When a control record last got no response.
    filler_lost_at: Option<T>,
}

/// The facts about the destination partition after the last records were copied, before it becomes
/// writable.
#[derive(Clone, Copy, Debug)]
pub struct LogAtStop<T> {
    pub now: T,
    /// The end of the destination's log.
    pub end: i64,
    /// The broker still remembers our producer, and will not expire it soon, so it checks the
    /// sequence of our next batch.
    pub is_producer_known: bool,
    /// When a truemirror process last dropped out of the group. It may only be frozen or
    /// disconnected, and still send requests.
    pub member_lost_at: Option<T>,
}

impl<T: TimePoint> LateRequests<T> {
    /// For the first owner since mirroring started in this direction.
    pub fn for_first_owner() -> Self {
        Self {
            taken_over_at: None,
            source_end: None,
            unacknowledged: None,
            has_appended: false,
            batch_lost_at: None,
            filler_lost_at: None,
        }
    }

    /// For a process that gets the partition `now`.
    pub fn for_next_owner(now: T) -> Self {
        Self {
            taken_over_at: Some(now),
            ..Self::for_first_owner()
        }
    }

    pub fn source_ends_at(&mut self, high_watermark: i64) {
        self.source_end.get_or_insert(high_watermark);
    }

    /// Called when a request with offsets up to `end`, exclusive, is sent.
    pub fn sent(&mut self, end: i64, now: T) {
        let highest = self.unacknowledged.map_or(end, |(sent, _)| sent.max(end));
        self.unacknowledged = Some((highest, now));
    }

    /// Called when the destination has acknowledged the offsets below `end`.
    pub fn acknowledged(&mut self, end: i64) {
        self.has_appended |= self.unacknowledged.is_some();
        self.unacknowledged.take_if(|(sent, _)| *sent <= end);
    }

    pub fn batch_lost(&mut self, now: T) {
        self.batch_lost_at = Some(now);
    }

    pub fn filler_lost(&mut self, now: T) {
        self.filler_lost_at = Some(now);
    }

    /// True if a request can still land at the end of this log.
    pub fn can_land(&self, log: &LogAtStop<T>) -> bool {
        let is_recent = |at: Option<T>| at.is_some_and(|at| log.now < at + LATEST_ARRIVAL);
        let is_new_owner = is_recent(self.taken_over_at);

        let own_batch_fits = self
            .unacknowledged
            .is_some_and(|(sent, at)| log.end < sent && is_recent(Some(at)));
        let earlier_batch_fits = is_new_owner && self.source_end.is_none_or(|end| log.end < end);

        // Once a broker has expired a producer, it accepts any sequence from it. So it would even
        // append a late duplicate of a batch that this owner has already sent again.
        let may_have_sent_twice =
            (is_new_owner && self.has_appended) || is_recent(self.batch_lost_at);
        let repeated_batch_fits = !log.is_producer_known && may_have_sent_twice;

        let former_owner_continues = !self.has_appended
            && is_recent(log.member_lost_at)
            && log.member_lost_at <= self.taken_over_at;

        // A control record has no sequence. The broker rejects it only after a bump of the producer
        // epoch.
        let filler_fits = is_recent(self.filler_lost_at);

        own_batch_fits
            || earlier_batch_fits
            || repeated_batch_fits
            || former_owner_continues
            || filler_fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Story = fn(&mut LateRequests<Duration>, &mut LogAtStop<Duration>);

    const AT: Duration = Duration::from_secs(100);

    /// The owner copies up to offset 10, where the source ends.
    fn copy(late: &mut LateRequests<Duration>) {
        late.source_ends_at(10);
        late.sent(10, AT);
        late.acknowledged(10);
    }

    /// Runs each scenario on a log that ends at offset 10, and checks whether a request can still
    /// land. After [`LATEST_ARRIVAL`] it never can.
    fn check(start: LateRequests<Duration>, table: &[(&str, Story, bool)]) {
        for (name, story, wanted) in table {
            let mut late = start;
            let mut log = LogAtStop {
                now: AT,
                end: 10,
                is_producer_known: true,
                member_lost_at: None,
            };
            story(&mut late, &mut log);
            assert_eq!(late.can_land(&log), *wanted, "{name}");
            log.now += LATEST_ARRIVAL;
            assert!(!late.can_land(&log), "{name}, later");
        }
    }

    #[test]
    fn the_first_process_to_mirror_a_partition_needs_a_barrier_only_for_its_own_unacknowledged_requests()
     {
        let table: [(&str, Story, bool); 9] = [
            ("a dead source", |_, _| {}, false),
            ("behind", |late, _| late.source_ends_at(50), false),
            ("no response", |late, _| late.sent(11, AT), true),
            ("no response, landed", |late, _| late.sent(10, AT), false),
            (
                "a smaller batch has followed a lost batch",
                |late, _| {
                    late.sent(20, AT);
                    copy(late);
                },
                true,
            ),
            (
                "lost and sent again",
                |late, _| {
                    late.batch_lost(AT);
                    copy(late);
                },
                false,
            ),
            (
                "lost, with old records",
                |late, log| {
                    late.batch_lost(AT);
                    log.is_producer_known = false;
                },
                true,
            ),
            ("a lost filler", |late, _| late.filler_lost(AT), true),
            (
                "another process is lost",
                |_, log| log.member_lost_at = Some(AT),
                false,
            ),
        ];
        check(LateRequests::for_first_owner(), &table);
    }

    #[test]
    fn after_a_reassignment_an_epoch_bump_is_needed_while_the_old_process_may_still_append() {
        let table: [(&str, Story, bool); 9] = [
            ("a dead source", |_, _| {}, true),
            ("behind", |late, _| late.source_ends_at(11), true),
            ("caught up", |late, _| copy(late), false),
            (
                "caught up once",
                |late, _| {
                    copy(late);
                    late.source_ends_at(50);
                },
                false,
            ),
            (
                "idle for days",
                |late, log| {
                    late.source_ends_at(10);
                    log.is_producer_known = false;
                },
                false,
            ),
            (
                "caught up with old records",
                |late, log| {
                    copy(late);
                    log.is_producer_known = false;
                },
                true,
            ),
            (
                "idle, from a lost process",
                |late, log| {
                    late.source_ends_at(10);
                    log.member_lost_at = Some(AT);
                },
                true,
            ),
            (
                "appended, from a lost process",
                |late, log| {
                    copy(late);
                    log.member_lost_at = Some(AT);
                },
                false,
            ),
            (
                "idle, and a process is lost later",
                |late, log| {
                    late.source_ends_at(10);
                    log.member_lost_at = Some(AT * 2);
                    log.now = AT * 2;
                },
                false,
            ),
        ];
        check(LateRequests::for_next_owner(AT), &table);
    }
}
