//! Waits for the log cleaner to remove the fillers of a bulk fill. It schedules *scans*, reads that
//! look for the first remaining filler on a replica, and tracks how far each replica is clean.
//!
//! Each replica cleans independently, and no API reports its progress. A follower that still has
//! fillers would expose them once it becomes the leader.

use std::ops::{Range, Sub};
use std::time::Duration;

use super::bulk_error::BulkRequestError;
use super::stop::TimePoint;
use crate::fill::progress;
use crate::reasons::{Code, Reason};
use crate::types::BrokerId;

/// The pause after a scan without progress.
const SCAN_PAUSE: Duration = Duration::from_secs(2);

/// A replica without progress for this time is stuck.
const STUCK_AFTER: Duration = Duration::from_secs(600);

/// The topic's `file.delete.delay.ms` while truemirror waits for the cleaner. This long after the
/// last filler was cleaned, the old segment files are gone too.
const DELETE_DELAY: Duration = Duration::from_secs(1);

/// The scans of one partition. `T` is a point in time.
#[derive(Clone, Debug)]
pub(super) struct Scans<T> {
    /// The offsets that may have fillers.
    range: Range<i64>,
    since: T,
    replicas: Vec<Replica<T>>,
    /// Since when no replica has a filler.
    clean_since: Option<T>,
}

#[derive(Clone, Debug)]
struct Replica<T> {
    broker: BrokerId,
    /// The replica has no filler below this offset.
    position: i64,
    progressed_at: T,
    /// When the next scan is due; `None` while a scan is under way.
    scan_at: Option<T>,
    /// Why the last scan failed.
    error: Option<BulkRequestError>,
    is_stuck: bool,
}

impl<T: TimePoint + Sub<Output = Duration>> Scans<T> {
    pub(super) fn new(range: Range<i64>, now: T) -> Self {
        Self {
            range,
            since: now,
            replicas: Vec::new(),
            clean_since: None,
        }
    }

    /// Takes the brokers whose replica is in sync now, and returns the scans that are due.
    pub(super) fn due(&mut self, brokers: &[BrokerId], now: T) -> Vec<(BrokerId, Range<i64>)> {
        // A replica that is not in sync is not scanned. When it returns, its scan begins at the
        // start of the range again.
        self.replicas
            .retain(|replica| brokers.contains(&replica.broker));
        for &broker in brokers {
            if self.replicas.iter().all(|replica| replica.broker != broker) {
                self.replicas.push(Replica {
                    broker,
                    position: self.range.start,
                    progressed_at: now,
                    scan_at: Some(now),
                    error: None,
                    is_stuck: false,
                });
            }
        }

        let is_clean = !self.replicas.is_empty() && self.slowest().is_none();
        if is_clean {
            self.clean_since.get_or_insert(now);
        } else {
            self.clean_since = None;
        }

        let mut due = Vec::new();
        for replica in &mut self.replicas {
            if replica.position < self.range.end
                && replica.scan_at.take_if(|at| *at <= now).is_some()
            {
                due.push((replica.broker, replica.position..self.range.end));
            }
        }
        due
    }

    pub(super) fn is_done(&self, now: T) -> bool {
        self.clean_since.is_some_and(|at| at + DELETE_DELAY <= now)
    }

    /// Handles the result of a scan, which is the offset below which the replica has no filler, or
    /// an error. True if the replica has just become stuck. It does not count as stuck while
    /// `is_cleaning_off` says that the topic is not compacted.
    pub(super) fn scanned(
        &mut self,
        broker: BrokerId,
        clean_below: Result<i64, BulkRequestError>,
        is_cleaning_off: impl FnOnce() -> bool,
        now: T,
    ) -> bool {
        let Some(replica) = self
            .replicas
            .iter_mut()
            .find(|replica| replica.broker == broker)
        else {
            return false;
        };

        let position = *clean_below.as_ref().unwrap_or(&replica.position);
        replica.error = clean_below.err();
        if position > replica.position {
            replica.position = position;
            replica.progressed_at = now;
            replica.scan_at = Some(now);
            replica.is_stuck = false;
            return false;
        }

        replica.scan_at = Some(now + SCAN_PAUSE);
        if replica.is_stuck || now < replica.progressed_at + STUCK_AFTER {
            return false;
        }

        replica.progressed_at = now;
        replica.is_stuck = !is_cleaning_off();
        replica.is_stuck
    }

    pub(super) fn is_stuck(&self) -> bool {
        self.replicas.iter().any(|replica| replica.is_stuck)
    }

    /// A stuck replica, or else the replica with the most offsets left.
    fn slowest(&self) -> Option<&Replica<T>> {
        let replicas = self.replicas.iter();
        replicas
            .filter(|replica| replica.position < self.range.end)
            .min_by_key(|replica| (!replica.is_stuck, replica.position))
    }

    pub(super) fn reason(&self, now: T) -> Option<Reason> {
        let replica = self.slowest()?;
        let broker = replica.broker;
        let position = replica.position;
        let what = format!("waiting for the log cleaner on broker {broker}");
        let error = replica.error.as_ref();
        let error = error.map_or_else(String::new, |error| format!(" ({error})"));

        if replica.is_stuck {
            return Some(
                Reason::new(
                    Code::CleanerStuck,
                    format!(
                        "{what}, which is stuck: it has removed no filler at offset {position} for \
                     10 minutes or more{error}"
                    ),
                )
                .with_remedy(
                    "if the broker was down during the fill, its fillers can be in the active \
                     segment: wait for the next record, or move its replica with \
                     kafka-reassign-partitions.sh. Otherwise repair the cleaner (see \
                     log-cleaner.log of the broker), or set mirror.fill.method = \
                     \"control-records\" and mirror the topic again",
                ),
            );
        }

        let first = self.range.start;
        let end = self.range.end;
        let progress = progress(&what, first, position, end, now - self.since);
        Some(Reason::without_code(format!("{progress}{error}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: BrokerId = BrokerId(1);
    const TWO: BrokerId = BrokerId(2);

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn waiting_for_the_log_cleaner_ends_a_second_after_no_replica_has_placeholder_records() {
        let mut scans = Scans::new(0..100, at(0));
        assert_eq!(scans.due(&[], at(0)), []);
        assert!(!scans.is_done(at(9)), "unknown replicas prove nothing");
        assert_eq!(
            scans.due(&[ONE, TWO], at(9)),
            [(ONE, 0..100), (TWO, 0..100)]
        );
        assert_eq!(scans.due(&[ONE, TWO], at(10)), []);
        scans.scanned(ONE, Ok(100), || false, at(10));
        scans.scanned(
            TWO,
            Err(BulkRequestError::failed("no response")),
            || false,
            at(10),
        );
        assert_eq!(scans.due(&[ONE, TWO], at(11)), []);
        assert_eq!(
            scans.reason(at(11)).unwrap().message(),
            "waiting for the log cleaner on broker 2, 0 to 99: 100 left (no response)"
        );
        assert_eq!(scans.due(&[ONE, TWO], at(12)), [(TWO, 0..100)]);
        scans.scanned(TWO, Ok(40), || false, at(12));
        assert_eq!(scans.due(&[ONE, TWO], at(12)), [(TWO, 40..100)]);
        scans.scanned(TWO, Ok(100), || false, at(13));
        assert_eq!(scans.due(&[ONE, TWO], at(13)), []);
        assert!(!scans.is_done(at(13)) && scans.is_done(at(14)));
        // A new replica may have received its log from a leader that still had fillers.
        assert_eq!(
            scans.due(&[ONE, BrokerId(3)], at(14)),
            [(BrokerId(3), 0..100)]
        );
        assert!(!scans.is_done(at(20)));
    }

    #[test]
    fn a_stuck_log_cleaner_is_reported_once() {
        let mut scans = Scans::new(0..100, at(0));
        scans.due(&[ONE], at(0));
        // The time in seconds, the first filler, and whether compaction is off; then whether the
        // replica has just become stuck, and whether it is stuck.
        for (second, filler, is_off, is_new, is_stuck) in [
            (599, 0, false, false, false),
            (600, 0, true, false, false),
            (1_199, 0, false, false, false),
            (1_200, 0, false, true, true),
            (2_000, 0, false, false, true),
            (2_001, 7, false, false, false),
        ] {
            let found = scans.scanned(ONE, Ok(filler), || is_off, at(second));
            assert_eq!((found, scans.is_stuck()), (is_new, is_stuck), "{second}");
            let reason = scans.reason(at(second)).unwrap().message();
            assert_eq!(reason.contains("repair the cleaner"), is_stuck);
        }
    }
}
