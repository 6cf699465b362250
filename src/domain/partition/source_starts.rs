//! Delays advancing the destination's log start offset after records are deleted on the source. It
//! remembers when each log start offset of the source was first seen, and returns the one that is
//! old enough to apply.
//!
//! An application can delete its input as soon as it has committed its offset. That offset is
//! synced only after the application's output has been mirrored (`groups::marks`). Until then, the
//! group on the destination still needs the deleted records.

use std::collections::VecDeque;
use std::time::Duration;

use super::TimePoint;

/// At most one log start offset is remembered per this fraction of the delay, which bounds the
/// memory. An offset can therefore be applied that much later than it is due.
const STEPS: u32 = 16;

/// The log start offsets of one source partition that have not been applied to the destination yet.
/// `T` is a point in time.
#[derive(Debug)]
pub struct SourceStarts<T> {
    /// The oldest and lowest comes first.
    seen: VecDeque<SeenStart<T>>,
    /// When the source last responded.
    heard_at: Option<T>,
}

#[derive(Clone, Copy, Debug)]
struct SeenStart<T> {
    offset: i64,
    at: T,
}

impl<T> Default for SourceStarts<T> {
    fn default() -> Self {
        Self {
            seen: VecDeque::new(),
            heard_at: None,
        }
    }
}

impl<T: TimePoint> SourceStarts<T> {
    /// Restarts all delays if the source was unreachable for longer than `max_outage` before
    /// `heard_at`. Consumer offsets were not synced during that time either.
    pub fn note_response(&mut self, heard_at: T, max_outage: Duration) {
        let before = self.heard_at.replace(heard_at);
        if before.is_some_and(|before| before + max_outage < heard_at) {
            self.seen.clear();
        }
    }

    /// Records that the source responded at `heard_at` with the log start offset `start`. Returns
    /// the highest log start offset that it had `delay` earlier.
    ///
    /// The delay counts only up to the source's last response. No consumer offsets are synced from
    /// a source that is down, so groups on the destination may still need the records. None may
    /// therefore be deleted while the operator decides on a failover.
    pub fn delayed(&mut self, start: i64, heard_at: T, delay: Duration) -> Option<i64> {
        // A new leader can report a lower log start offset, and a recreated topic has other
        // offsets. The higher ones are then forgotten.
        self.seen.retain(|seen| seen.offset <= start);

        let newest = self.seen.back();
        if newest
            .is_none_or(|newest| newest.offset < start && newest.at + delay / STEPS <= heard_at)
        {
            self.seen.push_back(SeenStart {
                offset: start,
                at: heard_at,
            });
        }

        let is_due = |seen: &&SeenStart<T>| seen.at + delay <= heard_at;
        let due = self.seen.iter().rfind(is_due)?.offset;
        self.seen.retain(|seen| seen.offset >= due);
        Some(due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELAY: Duration = Duration::from_secs(80);

    #[test]
    fn a_log_start_offset_is_applied_after_the_source_responded_for_the_whole_delay() {
        let mut starts = SourceStarts::default();
        // (case, start, time of the last response, due start)
        for (case, start, heard_at, due) in [
            ("a first start", 10, 0, None),
            ("a higher start", 20, 30, None),
            ("a dead source", 20, 30, None),
            ("the end of the first delay", 20, 80, Some(10)),
            ("the end of the second delay", 30, 110, Some(20)),
            ("a lower start", 5, 120, None),
            ("the end of its delay", 5, 200, Some(5)),
        ] {
            let found = starts.delayed(start, Duration::from_secs(heard_at), DELAY);
            assert_eq!(found, due, "{case}");
        }
    }

    #[test]
    fn the_delay_before_applying_a_log_start_offset_restarts_after_a_source_outage() {
        let mut starts = SourceStarts::default();
        for (heard_at, due) in [(0, None), (200, None), (240, None), (280, Some(10))] {
            let heard_at = Duration::from_secs(heard_at);
            starts.note_response(heard_at, DELAY / 2);
            assert_eq!(starts.delayed(10, heard_at, DELAY), due, "{heard_at:?}");
        }
    }

    #[test]
    fn a_constantly_advancing_log_start_offset_is_followed_with_bounded_memory() {
        let mut starts = SourceStarts::default();
        for second in 0..1_000_u32 {
            let start = i64::from(second);
            let due = starts.delayed(start, Duration::from_secs(second.into()), DELAY);
            let behind = start - due.unwrap_or(-1);
            assert!(second < 80 || (80..=85).contains(&behind), "{second}");
            assert!(starts.seen.len() <= 17);
        }
    }

    #[test]
    fn without_a_delay_each_log_start_offset_is_applied_immediately() {
        let mut starts = SourceStarts::default();
        for start in [1, 2, 3] {
            let due = starts.delayed(start, Duration::ZERO, Duration::ZERO);
            assert_eq!(due, Some(start));
        }
    }
}
