//! Keeps a mirror away from the topics and partitions that clients create at the destination after a failover. The old source can return
//! with topics of the same names. Must not ask a cluster.

use std::collections::BTreeSet;
use std::sync::Arc;

use tracing::warn;

use super::{Keeper, Outcome};
use crate::domain::state_topic::state::DesiredState;
use crate::domain::state_topic::values::{MirrorPartition, TopicValue};

impl Keeper {
    /// Finds the topics whose stop is complete. True if they have changed.
    pub(super) fn find_released(&mut self) -> bool {
        let mut topics = self.stage.states.model().topics(&self.stage.mirror);
        let is_stopped = |topic: &TopicValue| topic.desired == DesiredState::Stopped;
        self.has_failed_over = !topics.is_empty() && topics.values().all(is_stopped);
        topics.retain(|_, topic| !topic.is_unfinished());
        let released: BTreeSet<_> = topics.into_keys().collect();
        let is_news = released != self.released;
        self.released = released;
        is_news
    }

    fn has_state(&self, name: &Arc<str>, partition: i32) -> bool {
        let key = MirrorPartition::new(&self.stage.mirror, name, partition);
        self.stage.states.model().partition(&key).is_some()
    }

    /// How many of a stopped topic's `partitions` the mirror has worked on. Later partitions need no stop.
    pub(super) fn stopped_partitions(&self, name: &Arc<str>, partitions: i32) -> i32 {
        let last = (0..partitions).rfind(|index| self.has_state(name, *index));
        last.map_or(0, |last| last.saturating_add(1))
    }

    /// False if the mirror has only recorded that it will create the topic.
    pub(super) fn was_begun(&self, name: &Arc<str>, value: &TopicValue) -> bool {
        !value.destination_topic_id.is_zero() || self.has_state(name, 0)
    }

    /// True for an existing destination topic that the mirror finds only after its failover. Records the topic as stopped, so that only
    /// `truemirror start` begins with it.
    pub(super) fn leaves_to_clients(&mut self, name: &Arc<str>) -> bool {
        let (model, mirror) = (self.stage.states.model(), &self.stage.mirror);
        let is_unknown = || {
            !self.released.contains(name)
                && (model.topic(mirror, name)).is_none_or(|topic| !topic.is_unfinished())
                && !self.has_state(name, 0)
                && model.rival(mirror, name).is_none()
                && model.stopped_by(mirror, name).is_none()
        };
        if !self.has_failed_over || !is_unknown() {
            return false;
        }
        self.try_again_soon();
        if self.coordinates() {
            let (stage, topic) = (Arc::clone(&self.stage), Arc::clone(name));
            self.running.push(Box::pin(async move {
                let mirror = Arc::clone(&stage.mirror);
                let left = stage.states.leave_topic(mirror, Arc::clone(&topic)).await;
                if left == Ok(true) {
                    warn!(
                        mirror = %stage.mirror, %topic,
                        "all topics of the mirror are stopped, and both clusters have this new topic. truemirror leaves it to the \
                         clients of the destination; truemirror start mirrors it"
                    );
                }
                Outcome::Written(left.is_ok())
            }));
        }
        true
    }
}
