//! Publishes the topics of a mirror to the data path and the sync jobs. Must not change a topic.

use std::sync::Arc;

use super::{Keeper, Topic};
use crate::domain::state_topic::state::DesiredState;
use crate::domain::topics::desired::{TopicGate, TopicSet};

impl Keeper {
    /// Publishes the topics if something has changed.
    pub(super) fn publish(&self) {
        let shown = self
            .topics
            .iter()
            // A topic that waits to be created has no work yet. A refused topic is published, so that operators see why.
            .filter(|(_, topic)| {
                topic.ready || matches!(topic.entry.gate, TopicGate::Failed { .. })
            });
        let topics = shown
            .map(|(name, topic)| {
                let mut entry = topic.entry.clone();
                entry.refused = entry.refused.filter(|refused| {
                    refused.partitions.start == entry.partitions
                        && self.coordinates()
                        && self.desired(name) == DesiredState::Mirroring
                });
                if self.released.contains(name) {
                    entry.partitions = self.stopped_partitions(name, entry.partitions);
                }
                (Arc::clone(name), entry)
            })
            .filter(|(name, entry)| entry.partitions > 0 || !self.released.contains(name))
            .collect();
        let set = TopicSet {
            topics,
            // A deleted mirror has no work, and that is known. Work is shared out only if the topics of all mirrors are known, and the
            // owners of the state topic's partitions must remove the mirror's records.
            known: self.known || self.deletion.is_seen(),
            others: self.others.clone(),
            outdated: self.outdated(),
        };
        let changed = self.sets.send_if_modified(|sent| {
            let changed = **sent != set;
            if changed {
                *sent = Arc::new(set);
            }
            changed
        });
        if changed {
            self.follow();
        }
    }

    pub(super) fn follow(&self) {
        let names = |fits: fn(&Topic) -> bool| {
            let fitting = self.topics.iter().filter(move |(_, topic)| fits(topic));
            fitting
                .map(|(name, _)| Arc::clone(name))
                .collect::<Vec<_>>()
        };
        let mut source = names(|topic| topic.missed_at_source < 2);
        if self.other_side.is_some() {
            source.push(Arc::clone(&self.state_topic));
        }
        self.stage.source.set_topics(source);
        self.stage
            .destination
            .set_topics(names(|topic| topic.ready));
    }
}
