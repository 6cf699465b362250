//! Tracks which of a group's offsets on the destination were committed by truemirror rather than by
//! a client. The offset sync may move its own offsets backward, but not those of a client.
//!
//! Each offset is written to a state record before it is committed, so that it is recognized after
//! a restart. Doing that for every offset of a *busy* group would flood the state topic. Such a
//! group gets a wildcard state record instead, which says that every offset in its partitions is
//! truemirror's, until the group goes idle or a client commits. A process that starts from a
//! wildcard can mistake a client's offset for its own. The group then reprocesses records, but
//! skips none.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::state_topic::group_records::{ANY_OFFSET, OwnCommits};

/// A group is busy if its offsets change more often than this without an idle period.
const EXACT_CHANGES: u32 = 3;

/// A group is idle if its offsets have not changed for this long.
const IDLE_TIME: Duration = Duration::from_secs(3_600);

/// An offset for each of some partitions of a topic.
pub type TopicOffsets = BTreeMap<i32, i64>;

/// The committed offsets of one group in one destination topic, as this process knows them.
#[derive(Clone, Debug)]
pub struct OwnOffsetTracker {
    /// The group's state record, if it has one.
    record: Option<OwnCommits>,
    /// The partition and offset of what we committed last, and of the requests in flight.
    own_offsets: BTreeSet<(i32, i64)>,
    /// How often the offsets have changed since the group was last idle.
    changes: u32,
    changed_at: Duration,
}

impl OwnOffsetTracker {
    /// Starts tracking. Of the offsets that the destination has, those that the state record covers
    /// count as truemirror's.
    pub fn new(record: Option<&OwnCommits>, at_destination: &TopicOffsets, now: Duration) -> Self {
        let own_offsets = at_destination
            .iter()
            .map(|(partition, offset)| (*partition, *offset))
            .filter(|(partition, offset)| {
                record.is_some_and(|record| record.has(*partition, *offset))
            })
            .collect();
        let was_busy = record.is_some_and(|record| wildcards(record).next().is_some());

        Self {
            record: record.cloned(),
            own_offsets,
            changes: if was_busy { u32::MAX } else { 0 },
            changed_at: now,
        }
    }

    /// Returns the state record that this tracker assumes. If the state topic has a different one,
    /// the tracker is out of date.
    pub fn record(&self) -> Option<&OwnCommits> {
        self.record.as_ref()
    }

    /// Makes the next state record list the exact offsets, even if the group is busy.
    pub const fn settle(&mut self) {
        self.changes = 0;
    }

    /// True if truemirror may replace this committed offset with a lower one.
    pub fn has(&self, partition: i32, offset: i64) -> bool {
        self.own_offsets.contains(&(partition, offset))
    }

    /// Prepares a commit. Takes the offsets that the destination has, and the offsets that
    /// truemirror is about to commit. Returns the state record that must be written before the
    /// commit, if the present one does not cover it.
    pub fn intend(
        &mut self,
        at_destination: &TopicOffsets,
        consumer_offsets: &TopicOffsets,
        now: Duration,
    ) -> Option<OwnCommits> {
        self.count_change(consumer_offsets, now);

        // An offset that the destination no longer shows was replaced, or was never committed.
        self.own_offsets
            .retain(|(partition, offset)| at_destination.get(partition) == Some(offset));
        self.own_offsets.extend(
            consumer_offsets
                .iter()
                .map(|(partition, offset)| (*partition, *offset)),
        );

        let is_busy = self.changes > EXACT_CHANGES;
        let recorded_as = |&(partition, offset): &(i32, i64)| {
            (partition, if is_busy { ANY_OFFSET } else { offset })
        };
        let old = self.record.clone().unwrap_or_default();
        let new = OwnCommits {
            offsets: self.own_offsets.iter().map(recorded_as).collect(),
            limits: old.limits.clone(),
        };

        let is_covered = self
            .own_offsets
            .iter()
            .all(|(partition, offset)| old.has(*partition, *offset));
        let keeps_wildcards = wildcards(&old).all(|wildcard| new.offsets.contains(wildcard));
        if is_covered && keeps_wildcards {
            return None;
        }

        self.record = Some(new.clone());
        Some(new)
    }

    fn count_change(&mut self, consumer_offsets: &TopicOffsets, now: Duration) {
        if now.saturating_sub(self.changed_at) >= IDLE_TIME {
            self.changes = 0;
        }

        let is_change = consumer_offsets
            .iter()
            .any(|(partition, offset)| !self.has(*partition, *offset));
        if is_change {
            self.changes = self.changes.saturating_add(1);
            self.changed_at = now;
        }
    }
}

/// Returns the entries that count every offset of their partition as truemirror's.
fn wildcards(record: &OwnCommits) -> impl Iterator<Item = &(i32, i64)> {
    let offsets = record.offsets.iter();
    offsets.filter(|(_, offset)| *offset == ANY_OFFSET)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// One partition of a group at the destination, and the process that commits for it.
    struct Group {
        here: TopicOffsets,
        record: Option<OwnCommits>,
        records: u32,
        tracker: OwnOffsetTracker,
        now: Duration,
    }

    impl Group {
        fn new() -> Self {
            Self {
                here: TopicOffsets::new(),
                record: None,
                records: 0,
                tracker: OwnOffsetTracker::new(None, &TopicOffsets::new(), Duration::ZERO),
                now: Duration::ZERO,
            }
        }

        /// Writes the state record for a sync round, but does not commit the offset.
        fn intend(&mut self, commit: Option<i64>) {
            self.now += Duration::from_secs(10);
            let consumer_offsets = commit.map(|offset| (0, offset)).into_iter().collect();
            if let Some(record) = self.tracker.intend(&self.here, &consumer_offsets, self.now) {
                self.record = Some(record);
                self.records += 1;
            }
        }

        fn commit(&mut self, offset: i64) {
            self.intend(Some(offset));
            self.here.insert(0, offset);
        }

        fn restart(&mut self) {
            self.tracker = OwnOffsetTracker::new(self.record.as_ref(), &self.here, self.now);
        }

        fn is_ours(&self) -> bool {
            self.tracker.has(0, self.here[&0])
        }
    }

    #[test]
    fn a_group_with_constantly_changing_offsets_writes_only_four_state_records_despite_restarts() {
        let mut group = Group::new();
        for offset in 0..10_000 {
            group.commit(offset);
            if offset % 100 == 99 {
                group.restart();
            }
        }
        assert_eq!(group.records, 4);
    }

    #[test]
    fn a_client_commit_is_recognized_after_a_restart_unless_the_synced_offsets_changed_often() {
        for (consumer_offsets, rests, is_ours) in
            [(3, false, false), (4, false, true), (4, true, false)]
        {
            let mut group = Group::new();
            (0..consumer_offsets).for_each(|offset| group.commit(offset));
            if rests {
                group.now += IDLE_TIME;
                group.intend(None);
            }
            group.here.insert(0, 80);
            group.restart();
            assert_eq!(group.is_ours(), is_ours, "{consumer_offsets} {rests}");
        }
    }

    #[test]
    fn a_client_commit_seen_before_a_restart_is_not_mistaken_for_truemirrors_afterwards() {
        let mut group = Group::new();
        (0..10).for_each(|offset| group.commit(offset));
        group.here.insert(0, 80);
        assert!(!group.is_ours());
        group.intend(None);
        group.restart();
        assert!(!group.is_ours());
    }

    proptest! {
        #[test]
        fn offsets_committed_by_truemirror_are_recognized_after_a_crash_at_any_step(steps in prop::collection::vec((0..5, 0_i64..9), 0..40)) {
            let mut group = Group::new();
            group.commit(0);
            for (step, offset) in steps {
                match step {
                    0 => group.commit(offset),
                    1 => group.intend(Some(offset)),
                    2 => group.intend(None),
                    3 => group.now += IDLE_TIME,
                    _ => group.restart(),
                }
                prop_assert!(group.is_ours());
            }
        }
    }
}
