//! Plans the leader elections that raise a mirrored partition's leader epoch above the source's, so
//! that running consumers can move to the destination without skipping records. The caller sends
//! the requests.
//!
//! A consumer that finds a new leader sends the epoch of its last record, and rewinds to the offset
//! at which the next higher epoch begins (KIP-320). If the leader has no higher epoch, the consumer
//! stays ahead of the copy and skips new records, or resets its offset. An epoch that is above the
//! source's and begins at the end of the copy sends it exactly there. It rewinds further if the
//! copy has a record with a higher epoch than the consumer's: it then reprocesses records, but
//! skips none.
//!
//! A KRaft controller raises an epoch only for a new leader or a removed replica, and elects only
//! the preferred replica on request. So another replica is made the preferred one and elected, and
//! then leadership is moved back.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::names::abridged;
use crate::state_topic::leader_epochs::Origin;
use crate::types::{BrokerId, LeaderEpoch};

/// The number of elections that an unreachable source may have had since its last response. Each
/// failing broker causes one.
const UNSEEN_ELECTIONS: i32 = 4;

/// The maximum increase of an epoch. Each *step*, an increase by one, is a record in the
/// destination's metadata log.
const MOST_STEPS: i32 = 10_000;

/// The maximum number of steps in one election request, across all partitions.
const STEPS_OF_A_REQUEST: usize = 100_000;

/// The maximum number of steps for one partition in such a request.
const STEPS_OF_AN_ELECTION: usize = 1_000;

/// The time limit for raising epochs.
pub const RAISING_LIMIT: Duration = Duration::from_secs(15);

/// A partition of the destination, as the metadata shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leadership {
    pub leader: Option<BrokerId>,
    pub epoch: LeaderEpoch,
    pub replicas: Vec<BrokerId>,
    pub isr: Vec<BrokerId>,
}

/// Why the epoch of a partition cannot rise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EpochBlocker {
    #[error("the partition has one replica, and an election needs two")]
    OneReplica,
    #[error("the partition has no leader")]
    NoLeader,
    #[error("no follower is in sync")]
    NoFollower,
    #[error("a reassignment is in progress")]
    Reassigning,
    #[error("the source's epoch is at least {MOST_STEPS} higher")]
    TooFar,
}

/// An election of the first replica in `order`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Election {
    pub order: Vec<BrokerId>,
    /// The intended increase of the epoch.
    pub steps: i32,
}

/// Returns the epoch that the copy needs. `is_current` is true if the source has just reported its
/// epoch. Otherwise a margin for unseen elections is added.
pub fn needed(source: LeaderEpoch, is_current: bool) -> LeaderEpoch {
    let unseen = if is_current { 0 } else { UNSEEN_ELECTIONS };
    LeaderEpoch(source.0.max(0).saturating_add(unseen).saturating_add(1))
}

impl Leadership {
    /// The distance to the `needed` epoch; 0 if the partition has it.
    pub fn steps_to(&self, needed: LeaderEpoch) -> i32 {
        needed.0.saturating_sub(self.epoch.0).max(0)
    }

    /// Why elections cannot bring the partition to the `needed` epoch.
    pub fn blocker(&self, needed: LeaderEpoch) -> Option<EpochBlocker> {
        match self.steps_to(needed) {
            0 => None,
            _ if self.replicas.len() < 2 => Some(EpochBlocker::OneReplica),
            _ if self.leader.is_none() => Some(EpochBlocker::NoLeader),
            _ if self.isr.len() < 2 => Some(EpochBlocker::NoFollower),
            steps => (steps > MOST_STEPS).then_some(EpochBlocker::TooFar),
        }
    }

    /// True if the partition still has the replicas of `origin`, its assignment before the
    /// elections. If someone has reassigned it to other brokers, its replica order is left alone.
    pub fn has_brokers_of(&self, origin: &Origin) -> bool {
        self.replicas.len() == origin.replicas.len()
            && origin.replicas.iter().all(|id| self.replicas.contains(id))
    }

    /// The next election toward the `needed` epoch and back to the original leader. Without
    /// `needed`, it only restores that leader.
    pub fn next(&self, origin: &Origin, needed: Option<LeaderEpoch>) -> Option<Election> {
        let leader = self.leader?;
        if !self.has_brokers_of(origin) {
            return None;
        }

        let reachable = needed.filter(|needed| self.blocker(*needed).is_none());
        let steps = reachable.map_or(0, |needed| self.steps_to(needed));
        let may_lead = |id: &BrokerId| *id != leader && self.isr.contains(id);
        let (first, steps) = if may_lead(&origin.leader) {
            (origin.leader, steps)
        } else if steps > 0 {
            let follower = origin.replicas.iter().copied().find(may_lead)?;
            // The election that restores the original leader is the last step.
            (follower, steps.saturating_sub(1))
        } else {
            return None;
        };

        let others = origin.replicas.iter().copied().filter(|id| *id != first);
        Some(Election {
            order: std::iter::once(first).chain(others).collect(),
            steps: steps.max(1),
        })
    }
}

impl Election {
    /// How many times to list the partition in a request with this many `elections`. A KRaft
    /// controller evaluates all entries against the state before the request, so each entry raises
    /// the epoch. A controller that deduplicates them needs more requests.
    pub fn entries(&self, elections: usize) -> usize {
        let share = STEPS_OF_A_REQUEST.checked_div(elections).unwrap_or(1);
        let steps = usize::try_from(self.steps).unwrap_or(1);
        steps.min(share).clamp(1, STEPS_OF_AN_ELECTION)
    }
}

/// The leader epochs of a source topic to store in the state topic. `seen` has an entry for each
/// partition, negative if the source did not report it.
pub fn to_record(
    recorded: &[LeaderEpoch],
    seen: impl Iterator<Item = LeaderEpoch>,
) -> Vec<LeaderEpoch> {
    let seen_or_recorded = |(index, seen): (usize, LeaderEpoch)| match seen.0 {
        0.. => seen,
        _ => recorded.get(index).copied().unwrap_or(LeaderEpoch(0)),
    };
    let mut epochs: Vec<_> = seen.enumerate().map(seen_or_recorded).collect();

    // A missing entry reads as epoch 0, so a topic that has had no election needs no write.
    while epochs.last() == Some(&LeaderEpoch(0)) {
        epochs.pop();
    }
    epochs
}

/// Returns the leader epoch that a consumer sends after it has read the source up to the end of the
/// copy. `before` is the source's last epoch before its `current` one, with its end offset.
pub fn epoch_of_consumer(
    current: LeaderEpoch,
    before: Option<(LeaderEpoch, i64)>,
    copy_end: i64,
) -> LeaderEpoch {
    let before = before.filter(|(_, end)| *end >= copy_end);
    before.map_or(current, |(epoch, _)| epoch)
}

/// Returns the warnings about topics whose epochs a switch or failover has not raised, one for each
/// reason.
pub fn not_raised_warnings(reasons: &BTreeMap<Arc<str>, Arc<str>>) -> Vec<String> {
    let mut by_reason: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (topic, reason) in reasons {
        by_reason.entry(reason).or_default().push(topic);
    }

    let warnings = by_reason.into_iter().map(|(reason, topics)| {
        format!(
            "the leader epochs of {} were not raised: {reason}. Restart the running consumers, or \
             they may skip or reprocess records",
            abridged(&topics, 5)
        )
    });
    warnings.collect()
}

/// A rough estimate of the time in which the epochs of partitions rise by these steps.
pub fn time(steps: impl Iterator<Item = i32>) -> Duration {
    let partition_times = steps.filter(|steps| *steps > 0).map(|steps| {
        Duration::from_micros(50).saturating_mul(steps.unsigned_abs().saturating_add(40))
    });
    let total: Duration = partition_times.sum();

    let overhead = Duration::from_secs(u64::from(!total.is_zero()));
    total.saturating_add(overhead).min(RAISING_LIMIT)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(ids: &[i32]) -> Vec<BrokerId> {
        ids.iter().copied().map(BrokerId).collect()
    }

    fn shown(leader: i32, epoch: i32, replicas: &[i32], isr: &[i32]) -> Leadership {
        Leadership {
            leader: (leader >= 0).then_some(BrokerId(leader)),
            epoch: LeaderEpoch(epoch),
            replicas: ids(replicas),
            isr: ids(isr),
        }
    }

    fn origin(leader: i32) -> Origin {
        Origin {
            partition: 0,
            leader: BrokerId(leader),
            replicas: ids(&[1, 2, 3]),
        }
    }

    #[test]
    fn elections_reach_the_target_epoch_and_restore_the_original_leader() {
        for counts_entries in [true, false] {
            for (leader, epoch, wanted) in [(1, 0, 1), (1, 0, 8), (3, 2, 7), (2, 0, 2_500)] {
                let mut now = shown(leader, epoch, &[1, 2, 3], &[1, 2, 3]);
                let mut rounds = 0;
                while let Some(next) = now.next(&origin(leader), Some(LeaderEpoch(wanted))) {
                    let entries = if counts_entries { next.entries(1) } else { 1 };
                    assert_ne!(now.leader, Some(next.order[0]));
                    now.epoch.0 += i32::try_from(entries).unwrap();
                    now.leader = Some(next.order[0]);
                    now.replicas = next.order;
                    rounds += 1;
                }
                assert_eq!(now.leader, Some(BrokerId(leader)));
                assert!((wanted..=wanted + 1).contains(&now.epoch.0), "{now:?}");
                assert!(!counts_entries || rounds <= 4, "{rounds}");
            }
        }
    }

    #[test]
    fn only_in_sync_replicas_are_elected_and_reassigned_partitions_are_skipped() {
        let all = [1, 2, 3];
        for (now, wanted, expected) in [
            (shown(1, 5, &all, &all), Some(5), None),
            (shown(1, 0, &all, &all), None, None),
            (shown(1, 0, &all, &[1, 3]), Some(5), Some(([3, 1, 2], 4))),
            (shown(1, 0, &all, &[1]), Some(5), None),
            (shown(-1, 0, &all, &[1]), Some(5), None),
            (shown(2, 4, &[2, 1, 3], &all), None, Some((all, 1))),
            (shown(2, 4, &[2, 1, 3], &[2, 3]), None, None),
            (shown(2, 4, &[2, 1, 4], &[1, 2, 4]), Some(9), None),
        ] {
            let expected = expected.map(|(order, steps)| Election {
                order: ids(&order),
                steps,
            });
            let next = now.next(&origin(1), wanted.map(LeaderEpoch));
            assert_eq!(next, expected, "{now:?}");
        }
    }

    #[test]
    fn only_a_partition_below_the_target_epoch_reports_a_blocker() {
        for (now, source, expected) in [
            (shown(1, 3, &[1], &[1]), 2, None),
            (shown(1, 2, &[1], &[1]), 2, Some(EpochBlocker::OneReplica)),
            (shown(-1, 0, &[1, 2], &[1]), 2, Some(EpochBlocker::NoLeader)),
            (
                shown(1, 0, &[1, 2], &[1]),
                2,
                Some(EpochBlocker::NoFollower),
            ),
            (shown(1, 0, &[1, 2], &[1, 2]), 9_999, None),
            (
                shown(1, 0, &[1, 2], &[1, 2]),
                i32::MAX,
                Some(EpochBlocker::TooFar),
            ),
        ] {
            let found = now.blocker(needed(LeaderEpoch(source), true));
            assert_eq!(found, expected, "{now:?}");
        }
        assert_eq!(needed(LeaderEpoch(2), false), LeaderEpoch(7));
    }

    #[test]
    fn recorded_epochs_are_kept_if_the_source_does_not_report_them() {
        let recorded = [3, 4].map(LeaderEpoch);
        let seen = [5, -1, 0, -1].map(LeaderEpoch).into_iter();
        assert_eq!(to_record(&recorded, seen), [5, 4].map(LeaderEpoch));
    }

    #[test]
    fn a_consumer_sends_the_current_source_epoch_only_if_a_mirrored_record_has_it() {
        for (end_before, expected) in [(Some(99), 6), (Some(100), 2), (None, 6)] {
            let before = end_before.map(|end| (LeaderEpoch(2), end));
            assert_eq!(epoch_of_consumer(LeaderEpoch(6), before, 100).0, expected);
        }
    }
}
