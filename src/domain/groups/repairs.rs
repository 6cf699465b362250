//! Decides where a group goes on after a repair has cut or deleted its topic. Must not read or
//! change a commit.
//!
//! Kafka deletes the commits of a topic with the topic. So before the deletion, the record of each
//! group gets the offset at which the group goes on: as its limit, and as its highest own commit.
//! The new topic is empty at first, and a commit behind its end would cause a reset. So the commit
//! follows the end of the copy until it has reached this offset.

use std::ops::RangeInclusive;

use crate::state_topic::group_records::{OffsetsByPartition, OwnCommits};

/// The offset at which a group goes on. The records from `cut` on are replaced by those of the
/// source, which has none in front of `source_start`.
pub fn offset_after_repair(committed: i64, cut: i64, source_start: i64) -> i64 {
    committed.min(cut).max(source_start)
}

/// The record of a group whose topic is about to be deleted. An `earlier` limit that the group has
/// not got yet still holds.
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

/// The limit of a partition, if the group has read up to it. The record of a truncation has the
/// commit behind the limit too, and the group still has this commit.
fn recorded_goal(record: &OwnCommits, partition: i32) -> Option<i64> {
    let limit = record.limits.get(&partition)?;
    let mut of_partition = record.offsets.range((partition, 0)..=(partition, i64::MAX));
    let (_, highest) = of_partition.next_back()?;
    (highest == limit).then_some(*limit)
}

/// The offset that a group has lost with its topic, and has not got back yet. A client that has
/// committed in the new topic goes on by itself.
pub fn lost_offset(record: &OwnCommits, partition: i32, current: Option<i64>) -> Option<i64> {
    let goal = recorded_goal(record, partition)?;
    let is_on_the_way = |offset| offset < goal && record.offsets.contains(&(partition, offset));
    current.is_none_or(is_on_the_way).then_some(goal)
}

/// The next commit on the way to a [lost offset](lost_offset). Adds it to the `record`, which must
/// be written before the commit.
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
    // A log start behind the goal becomes the goal, because the records in front of it are gone.
    record.offsets.insert((partition, offset));
    record.limits.insert(partition, goal.max(offset));
    offset
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_goes_on_at_its_commit_unless_the_records_there_are_gone() {
        for (committed, wanted) in [(70, 70), (150, 100), (10, 20)] {
            assert_eq!(offset_after_repair(committed, 100, 20), wanted);
        }
    }

    #[test]
    fn a_lost_commit_follows_the_copy_up_to_its_old_offset() {
        let mut record = record_before_deletion(&OwnCommits::default(), &[(0, 70)].into());
        let mut current = None;
        for (log, wanted) in [(0..=0, 0), (0..=30, 30), (40..=50, 50), (40..=200, 70)] {
            let goal = lost_offset(&record, 0, current).unwrap();
            let offset = step_towards(goal, &mut record, 0, current, &log);
            assert_eq!(offset, wanted);
            // The process can die between the record and the commit.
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
    fn a_log_start_behind_the_old_offset_takes_its_place() {
        let mut record = record_before_deletion(&OwnCommits::default(), &[(0, 70)].into());
        assert_eq!(step_towards(70, &mut record, 0, None, &(90..=200)), 90);
        assert_eq!(lost_offset(&record, 0, None), Some(90));
        assert_eq!(lost_offset(&record, 0, Some(90)), None);
    }

    #[test]
    fn a_truncation_gives_no_group_a_commit() {
        let mut record = OwnCommits::inherited([(0, 150), (1, 30)], &[(0, 100)].into());
        record.limits.extend([(1, 100), (2, 100)]);
        for (partition, current) in [(0, None), (0, Some(50)), (1, Some(30)), (2, None)] {
            assert_eq!(lost_offset(&record, partition, current), None);
        }
    }

    #[test]
    fn a_second_repair_keeps_the_limits_that_are_still_due() {
        let first = record_before_deletion(&OwnCommits::default(), &[(0, 70), (1, 40)].into());
        let second = record_before_deletion(&first, &[(0, 200), (2, 5)].into());
        assert_eq!(second.limits, [(0, 70), (1, 40), (2, 5)].into());
    }
}
