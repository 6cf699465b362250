//! Separates temporary differences between the source and the destination from persistent ones.
//!
//! A mirror's coordinator compares the clusters periodically. A difference that outlasts its grace
//! period is saved in a note, which other processes read. The caller supplies the time.
//!
//! Under load, a mirrored offset always lags its source. Its grace period therefore restarts
//! whenever it reaches its *target*, the value that the source had when the period began.

use std::collections::BTreeMap;
use std::time::Duration;

use super::difference::{ClusterComparison, ClusterDifference};
use crate::reasons::Reason;
use crate::state_topic::differences::{
    Area, DifferenceKind, NOTED_OF_KIND, NotedDifference, NotedDifferences, Subject,
};

/// The grace period of a difference that does not have to wait for a periodic sync job.
const SHORT_GRACE: Duration = Duration::from_secs(20);

/// Kafka's default of `transaction.max.timeout.ms`. A shorter transaction ends when its producer
/// stops.
pub const LONGEST_TRANSACTION: Duration = Duration::from_secs(15 * 60);

/// The time that consumers get to leave the standby after the read fence has stopped them.
const FENCED_GRACE: Duration = Duration::from_secs(60);

/// The maximum number of characters in a stored detail.
const DETAIL_LENGTH: usize = 1_000;

/// The time of one comparison of the clusters.
#[derive(Clone, Copy, Debug)]
pub struct ComparisonTime {
    /// Measured by a monotonic clock.
    pub elapsed: Duration,
    /// Milliseconds since 1970.
    pub wall_ms: i64,
}

#[derive(Clone, Copy, Debug)]
struct Watched {
    since: Duration,
    target: Option<i64>,
    /// A comparison found the difference unchanged after its grace period.
    is_overdue: bool,
    /// The offset reached its previous target only after the grace period, so it is not yet known
    /// to keep up. The difference still counts as persistent.
    was_late: bool,
}

/// Tracks how long each difference has existed, in the mirror's coordinator.
#[derive(Debug, Default)]
pub struct DifferenceClock {
    /// By subject and partition; `None` before the first comparison.
    watched: Option<BTreeMap<(Subject, Option<i32>), Watched>>,
}

impl DifferenceClock {
    /// Processes one comparison, and returns the updated version of `noted`, the differences saved
    /// in the note. It changes only when a difference becomes persistent or disappears, so a busy
    /// mirror writes no state records.
    pub fn look(
        &mut self,
        comparison: &ClusterComparison,
        noted: &NotedDifferences,
        now: ComparisonTime,
        grace: Duration,
    ) -> NotedDifferences {
        let earlier = self.watched.take();
        let mut watched = earlier.clone().unwrap_or_default();
        watched.retain(|(subject, _), _| comparison.cannot_verify(subject));

        // Unproven producer IDs are noted even while the mirror has no topics. Other processes then
        // report them from the moment when a move makes the destination the standby.
        let is_to_note = |one: &&ClusterDifference| {
            comparison.covers(&one.subject) || one.subject.kind == DifferenceKind::ProducerIds
        };

        // Consumer offsets wait for the records, so they cannot be called stale while a log that the
        // last comparison has found behind is still short of the same offset.
        let delays_offsets = |one: &ClusterDifference| {
            let key = (one.subject.clone(), one.partition);
            let old = earlier.as_ref().and_then(|earlier| earlier.get(&key));
            matches!(
                one.subject.kind,
                DifferenceKind::OpenTransaction | DifferenceKind::LogBehind
            ) && old.is_some_and(|old| !has_reached(one, old))
        };
        let are_offsets_waiting = comparison.differences.iter().any(delays_offsets);

        let mut due = BTreeMap::new();
        for difference in comparison.differences.iter().filter(is_to_note) {
            let subject = &difference.subject;
            let key = (subject.clone(), difference.partition);
            let is_overdue = |one: &Watched| {
                now.elapsed.saturating_sub(one.since) >= grace_of(subject.kind, grace)
            };
            let restarted = |was_late| Watched {
                since: now.elapsed,
                target: difference.progress.map(|progress| progress.target),
                is_overdue: false,
                was_late,
            };

            let one = match earlier.as_ref().map(|earlier| earlier.get(&key)) {
                _ if are_offsets_waiting && subject.kind == DifferenceKind::OffsetBehind => {
                    restarted(false)
                }
                _ if difference.ends_by_itself => restarted(false),
                // The transaction was hanging before this process saw it.
                _ if difference.has_known_cause
                    && subject.kind == DifferenceKind::OpenTransaction =>
                {
                    restarted(true)
                }
                // This is the first comparison in this process. It continues from the note that the
                // previous coordinating process wrote.
                None => restarted(noted.get(subject).is_some_and(|noted| noted.is_lasting)),
                Some(None) => restarted(false),
                Some(Some(old)) if has_reached(difference, old) => restarted(old.is_overdue),
                Some(Some(old)) => Watched {
                    is_overdue: is_overdue(old),
                    ..*old
                },
            };
            watched.insert(key, one);

            // A difference with a known cause is reported without a grace period. Other processes
            // compare the partitions themselves, but learn of all other differences from the note,
            // so those are saved at once.
            let is_needed_now =
                difference.has_known_cause && subject.kind.area() != Area::Partitions;
            if one.was_late || one.is_overdue {
                due.insert(subject.clone(), entry(difference, true, noted, now));
            } else if is_needed_now && !due.contains_key(subject) {
                due.insert(subject.clone(), entry(difference, false, noted, now));
            }
        }
        self.watched = Some(watched);

        let open = noted
            .iter()
            .filter(|(subject, _)| comparison.cannot_verify(subject));
        due.extend(open.map(|(subject, noted)| (subject.clone(), noted.clone())));
        abridged(due)
    }
}

fn grace_of(kind: DifferenceKind, usual: Duration) -> Duration {
    match kind {
        DifferenceKind::Unreplicated
        | DifferenceKind::LogBehind
        | DifferenceKind::JobFailed
        | DifferenceKind::ProducerIds
        | DifferenceKind::FinalConfigs => SHORT_GRACE,
        DifferenceKind::OpenTransaction => LONGEST_TRANSACTION,
        DifferenceKind::GroupFenced => FENCED_GRACE,
        _ => usual,
    }
}

fn has_reached(difference: &ClusterDifference, watched: &Watched) -> bool {
    difference.progress.is_some_and(|progress| {
        watched
            .target
            .is_none_or(|target| progress.reached >= target)
    })
}

fn entry(
    difference: &ClusterDifference,
    is_lasting: bool,
    noted: &NotedDifferences,
    now: ComparisonTime,
) -> NotedDifference {
    let detail = Reason {
        facts: difference
            .detail
            .facts
            .chars()
            .take(DETAIL_LENGTH)
            .collect(),
        ..difference.detail.clone()
    };

    // Other processes cannot see the error of a sync job that runs in this process, so the note is
    // rewritten whenever the error text changes.
    let is_current = |old: &NotedDifference| {
        let is_error = matches!(
            difference.subject.kind,
            DifferenceKind::JobFailed | DifferenceKind::FinalConfigs | DifferenceKind::TopicFailed
        );
        !is_error || old.detail == detail
    };

    match noted.get(&difference.subject) {
        Some(old) if old.is_lasting == is_lasting && is_current(old) => old.clone(),
        Some(_) | None => NotedDifference {
            is_lasting,
            noted_ms: now.wall_ms,
            detail,
        },
    }
}

fn abridged(mut due: NotedDifferences) -> NotedDifferences {
    let mut counts = BTreeMap::<_, usize>::new();
    due.retain(|subject, _| {
        let count = counts.entry(subject.kind).or_default();
        *count = count.saturating_add(1);
        *count <= NOTED_OF_KIND
    });
    due
}
