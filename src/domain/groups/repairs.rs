//! Decides where a consumer group resumes after a repair has truncated a diverged topic, or deleted
//! and recreated it.
//!
//! Kafka deletes a topic's consumer offsets along with the topic. So before the deletion, the
//! offset at which each group should resume (its *goal*) is saved in the group's state record,
//! `OwnCommits`. That has `limits`, the offsets to which the group must be rewound, and `offsets`,
//! those that truemirror committed. A goal is stored in both: a limit is a goal if it is also the
//! partition's highest entry in `offsets`.
//!
//! The new topic starts out empty, and an offset past its end would trigger `auto.offset.reset`.
//! The committed offset therefore follows the end of the new topic, as mirroring refills it, until
//! it reaches the goal.

use std::ops::RangeInclusive;

use crate::state_topic::group_records::{OffsetsByPartition, OwnCommits};

/// Returns the offset at which a group resumes. The repair replaces the records from offset `cut`
/// on with those of the source, which has none before `source_start`.
pub fn offset_after_repair(committed: i64, cut: i64, source_start: i64) -> i64 {
    committed.min(cut).max(source_start)
}

/// Returns the state record that saves the goals of a group whose topic is about to be deleted.
/// Goals in the `earlier` state record that were not restored yet are kept, and no new goal exceeds
/// an earlier limit.
pub fn record_before_deletion(earlier: &OwnCommits, goals: &OffsetsByPartition) -> OwnCommits {
    let earlier_goals = earlier.limits.keys().filter_map(|partition| {
        let goal = recorded_goal(earlier, *partition)?;
        Some((*partition, goal))
    });
    let mut limits: OffsetsByPartition = earlier_goals.collect();

    for (partition, goal) in goals {
        let earlier_limit = earlier.limits.get(partition).unwrap_or(goal);
        limits.insert(*partition, *goal.min(earlier_limit));
    }
    OwnCommits {
        offsets: limits.clone().into_iter().collect(),
        limits,
    }
}

/// Returns the goal that the state record stores for a partition: its limit, if that is also its
/// highest offset. A truncation sets limits too, but deletes no consumer offsets. The state record
/// then lists the group's committed offset past the limit, so there is no goal.
fn recorded_goal(record: &OwnCommits, partition: i32) -> Option<i64> {
    let limit = record.limits.get(&partition)?;
    let mut of_partition = record.offsets.range((partition, 0)..=(partition, i64::MAX));
    let (_, highest) = of_partition.next_back()?;
    (highest == limit).then_some(*limit)
}

/// Returns the offset that a group lost when its topic was deleted, if it has not been restored
/// yet. `current` is the group's offset in the new topic. If a client has committed that, the
/// result is `None`, because the group then continues on its own.
pub fn lost_offset(record: &OwnCommits, partition: i32, current: Option<i64>) -> Option<i64> {
    let goal = recorded_goal(record, partition)?;
    let is_on_the_way = |offset| offset < goal && record.offsets.contains(&(partition, offset));
    current.is_none_or(is_on_the_way).then_some(goal)
}

/// Returns the next offset to commit on the way to a [lost offset](lost_offset), and adds it to the
/// state record, which must be written before the commit.
pub fn step_towards(
    goal: i64,
    record: &mut OwnCommits,
    partition: i32,
    current: Option<i64>,
    log: &RangeInclusive<i64>,
) -> i64 {
    let offset = goal.min(*log.end()).max(*log.start());

    record.offsets.retain(|&(index, recorded)| {
        index != partition || recorded == goal || Some(recorded) == current
    });
    // A log start offset past the goal becomes the goal, because the records before it are gone.
    record.offsets.insert((partition, offset));
    record.limits.insert(partition, goal.max(offset));
    offset
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_resumes_at_its_offset_unless_repairing_a_divergence_removed_those_records() {
        for (committed, wanted) in [(70, 70), (150, 100), (10, 20)] {
            assert_eq!(offset_after_repair(committed, 100, 20), wanted);
        }
    }

    #[test]
    fn a_consumer_offset_lost_by_recreating_a_topic_is_restored_as_the_topic_refills() {
        let mut record = record_before_deletion(&OwnCommits::default(), &[(0, 70)].into());
        let mut current = None;
        for (log, wanted) in [(0..=0, 0), (0..=30, 30), (40..=50, 50), (40..=200, 70)] {
            let goal = lost_offset(&record, 0, current).unwrap();
            let offset = step_towards(goal, &mut record, 0, current, &log);
            assert_eq!(offset, wanted);
            // The process can die after writing the state record and before committing the offset.
            assert_eq!(lost_offset(&record, 0, current), Some(70));
            assert!(record.has(0, offset) && record.offsets.len() <= 3);
            current = Some(offset);
        }

        assert_eq!(lost_offset(&record, 0, current), None);
        let of_client = Some(55);
        assert_eq!(lost_offset(&record, 0, of_client), None);
        assert_eq!(lost_offset(&record, 1, None), None);
    }

    #[test]
    fn a_lost_offset_below_the_log_start_is_restored_to_the_log_start() {
        let mut record = record_before_deletion(&OwnCommits::default(), &[(0, 70)].into());
        assert_eq!(step_towards(70, &mut record, 0, None, &(90..=200)), 90);
        assert_eq!(lost_offset(&record, 0, None), Some(90));
        assert_eq!(lost_offset(&record, 0, Some(90)), None);
    }

    #[test]
    fn truncating_a_topic_leaves_no_consumer_offsets_to_restore() {
        let mut record = OwnCommits::inherited([(0, 150), (1, 30)], &[(0, 100)].into());
        record.limits.extend([(1, 100), (2, 100)]);
        for (partition, current) in [(0, None), (0, Some(50)), (1, Some(30)), (2, None)] {
            assert_eq!(lost_offset(&record, partition, current), None);
        }
    }

    #[test]
    fn recreating_a_topic_again_keeps_the_consumer_offsets_that_are_not_restored_yet() {
        let first = record_before_deletion(&OwnCommits::default(), &[(0, 70), (1, 40)].into());
        let second = record_before_deletion(&first, &[(0, 200), (2, 5)].into());
        assert_eq!(second.limits, [(0, 70), (1, 40), (2, 5)].into());
    }
}
