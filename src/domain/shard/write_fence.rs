//! Tracks write fences in the topics' state records.
//!
//! A switch fences its source with an ACL that denies Write to all users. That cluster is the
//! destination of the reverse mirror, which then keeps the ACL as its own, or replaces it with ACLs
//! for individual principals. ACLs are recorded before they are created, so that they are all
//! removed when a later switch or failover stops the topic.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Draft;
use crate::access::authorizer::EVERYBODY;
use crate::failback::planner::Standby;
use crate::state_topic::state::DesiredState;
use crate::state_topic::values::TopicValue;
use crate::topics::write_fence::may_take_over;

/// A change to the write fence fields in a topic's state record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FenceChange {
    /// The mirror is about to create the fence with this id at its source.
    Set(i64),
    /// The fence at the source is gone, or belongs to another mirror.
    Forget,
    /// The mirror takes over the fence with this id at its destination. It stays until the topic is
    /// stopped, like the ACL of `read_only = "acl"`.
    Adopt(i64),
    /// ACLs for these principals replace the fence with this id at the destination. The list is
    /// empty if the fence is already gone.
    Replace(i64, Vec<Arc<str>>),
    /// ACLs deny exactly these principals at the destination. The [`Standby`] proves that no client
    /// is meant to write there.
    Deny(Standby, Vec<Arc<str>>),
    /// The ACLs of these principals at the destination are gone, or are no longer the mirror's.
    Removed(Vec<Arc<str>>),
    /// The fence's ACL for all users has been removed at the destination, so only those for
    /// individual principals remain.
    Replaced,
}

impl FenceChange {
    /// Applies the change to a topic's state record. Returns false if it would add ACLs to a topic
    /// that is already stopped, because nothing would remove them.
    pub fn apply(self, topic: &mut TopicValue) -> bool {
        // A stop removes the ACLs that the state record lists at that time. It would miss an ACL
        // that is recorded later.
        match self {
            Self::Set(_) if topic.desired == DesiredState::Stopped => return false,
            Self::Deny(..) | Self::Adopt(_) | Self::Replace(..) if !may_take_over(topic) => {
                return false;
            }

            Self::Set(id) => topic.write_fences.at_source = Some(id),
            Self::Forget => topic.write_fences.at_source = None,
            Self::Adopt(id) => {
                topic.write_fences.taken = Some(id);
                topic.write_denied = true;
            }
            Self::Replace(id, principals) => {
                let fences = &mut topic.write_fences;
                fences.taken = Some(id);
                fences.denied.extend(principals);
                fences.denied.sort();
                fences.denied.dedup();
            }

            Self::Replaced => topic
                .write_fences
                .denied
                .retain(|principal| &**principal != EVERYBODY),
            Self::Deny(_, principals) => topic.write_fences.denied = principals,
            Self::Removed(gone) => topic
                .write_fences
                .denied
                .retain(|principal| !gone.contains(principal)),
        }

        true
    }
}

impl Draft<'_> {
    /// Returns the state records of a mirror's topics, with this draft's changes. Leaves out topics
    /// that are not in the log yet, and those whose state records are being removed.
    pub fn all_topics(&self, mirror: &Arc<str>) -> BTreeMap<Arc<str>, TopicValue> {
        let names = self.shard.topics_of(mirror).map(|(name, _)| name);
        names
            .filter(|name| !self.has_ended(mirror, name))
            .filter_map(|name| Some((Arc::clone(name), self.topic(mirror, name)?.clone())))
            .collect()
    }

    /// Applies the changes, and returns the new state records of their topics. Leaves out a topic
    /// that has no state record, whose state records are being removed, or that was stopped before
    /// the change.
    pub fn change_fences(
        &mut self,
        mirror: &Arc<str>,
        changes: Vec<(Arc<str>, FenceChange)>,
    ) -> BTreeMap<Arc<str>, TopicValue> {
        let mut changed = BTreeMap::new();
        for (topic, change) in changes {
            if self.has_ended(mirror, &topic) {
                continue;
            }
            self.update_topic(mirror, &topic, |new| {
                if change.apply(new) {
                    changed.insert(Arc::clone(&topic), new.clone());
                }
            });
        }
        changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state_topic::state::PartitionState;
    use crate::topics::write_fence::is_taking_over;

    #[test]
    fn a_topic_shows_as_stopping_until_the_acls_that_deny_write_are_removed() {
        let mut topic = TopicValue::default();
        let replace = || FenceChange::Replace(7, vec!["User:a".into(), EVERYBODY.into()]);
        assert!(replace().apply(&mut topic) && is_taking_over(&topic));
        assert!(FenceChange::Replaced.apply(&mut topic) && !is_taking_over(&topic));
        topic.desired = DesiredState::Stopped;
        let before = topic.clone();
        for late in [replace(), FenceChange::Adopt(8), FenceChange::Set(9)] {
            assert!(!late.apply(&mut topic));
        }
        assert_eq!(topic, before);
        let stopped = PartitionState::Stopped;
        assert_eq!(topic.shown(stopped), PartitionState::Stopping);
        assert!(topic.is_to_be_given_back() && topic.is_unfinished());
        assert!(FenceChange::Removed(vec!["User:a".into()]).apply(&mut topic));
        assert_eq!(topic.shown(stopped), stopped);
        assert!(!topic.is_unfinished());
        assert_eq!(topic.write_fences.taken, Some(7));
    }
}
