//! Reduces the load of consumer offset sync on the destination. A group is *idle* if its offsets
//! were in sync and have not changed on the source since. Each round reads only some of the idle
//! groups from the destination, in rotation. This file sends no requests.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use super::offsets::{Offsets, OffsetsByGroup};
use super::scope::Scope;

/// How many idle groups each round compares again, because brokers expire offsets and operators
/// delete groups.
const COMPARED: usize = 500;

/// The groups whose offsets were in sync at their last comparison.
#[derive(Default)]
pub(super) struct IdleGroups {
    round: u64,
    equal: BTreeMap<Arc<str>, LastInSync>,
}

/// The last comparison of a group's offsets.
struct LastInSync {
    round: u64,
    digest: u64,
}

fn digest(offsets: &Offsets) -> u64 {
    let mut hasher = DefaultHasher::new();
    for (name, committed) in offsets {
        (name, committed.offset, &committed.metadata).hash(&mut hasher);
    }
    hasher.finish()
}

impl IdleGroups {
    /// Removes the groups that a round need not compare from the source's offsets. Only a periodic
    /// round for all groups skips any.
    pub(super) fn leave_out_of(&mut self, scope: &Scope, at_source: &mut OffsetsByGroup) {
        match scope {
            Scope::All => self.leave_out(at_source),
            Scope::Busy(groups) => self.equal.retain(|group, _| !groups.contains(group)),
            Scope::Stopped(_) | Scope::Switching(_) => *self = Self::default(),
        }
    }

    fn leave_out(&mut self, at_source: &mut OffsetsByGroup) {
        self.round += 1;
        self.equal
            .retain(|group, last| at_source.get(group).map(digest) == Some(last.digest));

        // The groups with the oldest comparisons are compared again.
        let mut idle: Vec<_> = self
            .equal
            .iter()
            .map(|(group, last)| (last.round, Arc::clone(group)))
            .collect();
        idle.sort_by_key(|(round, _)| *round);
        for (_, group) in idle.iter().take(COMPARED) {
            self.equal.remove(group);
        }

        at_source.retain(|group, _| !self.equal.contains_key(group));
    }

    pub(super) fn found_equal(&mut self, group: &Arc<str>, offsets: &Offsets) {
        let comparison = LastInSync {
            round: self.round,
            digest: digest(offsets),
        };
        self.equal.insert(Arc::clone(group), comparison);
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::types::TopicPartition;
    use truemirror_kafka::consumer_groups::committed::Committed;

    use super::*;

    #[test]
    fn offsets_of_idle_groups_are_compared_in_rotation_and_changed_offsets_immediately() {
        let at = |offset| {
            Offsets::from([(
                TopicPartition::new("t", 0),
                Committed {
                    offset,
                    metadata: "".into(),
                },
            )])
        };
        let mut source: BTreeMap<Arc<str>, _> = (0..1_000)
            .map(|number| (format!("{number:03}").into(), at(1)))
            .collect();
        let mut idle = IdleGroups::default();
        let mut round = |mut found| {
            idle.leave_out(&mut found);
            for (group, offsets) in &found {
                idle.found_equal(group, offsets);
            }
            (
                found.len(),
                found.contains_key("000"),
                found.contains_key("999"),
            )
        };
        assert_eq!(round(source.clone()), (1_000, true, true));
        assert_eq!(round(source.clone()), (500, true, false));
        assert_eq!(round(source.clone()), (500, false, true));
        source.insert("999".into(), at(2));
        assert_eq!(round(source), (501, true, true));
    }
}
