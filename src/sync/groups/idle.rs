//! Spares the destination most reads of groups whose commits do not change. Must not send a
//! request.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use super::offsets::{Offsets, OffsetsByGroup};
use super::scope::Scope;

/// So many idle groups are compared in each round, in turn: brokers forget offsets, and operators
/// delete groups.
const COMPARED: usize = 500;

/// The groups that had equal commits at both clusters.
#[derive(Default)]
pub(super) struct IdleGroups {
    round: u64,
    equal: BTreeMap<Arc<str>, Comparison>,
}

/// The last comparison of a group's commits.
struct Comparison {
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
    /// Removes the groups that a round need not compare from the commits of the source. Only a
    /// periodic round for all groups leaves any out.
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
        let comparison = Comparison {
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
    fn idle_groups_are_compared_in_turn_and_a_new_commit_at_once() {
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
