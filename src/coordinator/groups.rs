//! Looks up what the state topic records about consumer offset sync.
//!
//! When a topic is stopped, its consumer offsets are synced one final time, in a last round. Until
//! then, the topic must not be shown as STOPPED, or consumers would start from stale offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::values::Raise;
use truemirror_domain::types::TopicId;

use super::model::ReadModel;

/// The stopped topics of a mirror that are waiting for the final sync of their consumer offsets.
#[derive(Debug)]
pub struct PendingFinalSyncs {
    /// For each waiting topic, the partitions that are not yet recorded as STOPPED.
    unstopped: BTreeMap<Arc<str>, BTreeSet<i32>>,
    /// The topics whose final sync has to wait for the leader elections that `stop --raise-epochs`
    /// triggers.
    raising: BTreeSet<Arc<str>>,
}

impl PendingFinalSyncs {
    /// The status text for a partition that is [still shown as STOPPING](Self::delays).
    pub fn reason(&self, topic: &str) -> &'static str {
        if self.raising.contains(topic) {
            "waiting for the elections that raise the leader epochs"
        } else {
            "waiting for the final sync of consumer offsets"
        }
    }

    /// True if a STOPPED partition is shown as STOPPING. Operators start consumers once all
    /// partitions of a topic show STOPPED, so that must not happen before the offsets are copied.
    pub fn delays(&self, topic: &str, partition: i32, state: PartitionState) -> bool {
        let is_last =
            |unstopped: &BTreeSet<i32>| unstopped.is_empty() || unstopped.contains(&partition);
        state == PartitionState::Stopped && self.unstopped.get(topic).is_some_and(is_last)
    }
}

impl ReadModel {
    /// Returns the topics of a mirror whose final offset sync is still pending.
    pub fn last_rounds(&self, mirror: &Arc<str>) -> PendingFinalSyncs {
        let topics = self.topics(mirror);
        let raising = topics
            .iter()
            .filter(|(_, topic)| topic.leader_epochs.raise == Raise::Due);
        let raising = raising.map(|(name, _)| Arc::clone(name)).collect();

        // A topic may first have to get partitions that the source has just added (`stop_adds`).
        // Its final offset sync is then yet to come.
        let waiting = topics.into_iter().filter(|(_, topic)| {
            let waits = !topic.last_round_made || topic.leader_epochs.are_awaited();
            topic.stop_adds.is_some() || (topic.is_to_be_given_back() && waits)
        });
        let mut waiting: BTreeMap<_, _> =
            waiting.map(|(name, _)| (name, BTreeSet::new())).collect();

        if !waiting.is_empty() {
            for (key, value) in self.partitions_of(mirror) {
                if value.state != PartitionState::Stopped
                    && let Some(unstopped) = waiting.get_mut(&key.partition.topic)
                {
                    unstopped.insert(key.partition.partition);
                }
            }
        }

        PendingFinalSyncs {
            unstopped: waiting,
            raising,
        }
    }

    /// True if the mirror has synced the offsets of any group for this topic. See
    /// `Shard::has_synced_offsets`.
    pub fn has_synced_offsets(&self, mirror: &Arc<str>, topic: &Arc<str>) -> bool {
        let has_synced_offsets =
            self.with_mirror_shard(mirror, |shard| shard.has_synced_offsets(mirror, topic));
        has_synced_offsets.unwrap_or(false)
    }

    /// True if a mirror has written to the topic with this ID. Consumer groups may then have moved
    /// to this cluster and committed offsets of their own.
    pub fn has_copied_into(&self, topic: &Arc<str>, topic_id: TopicId) -> bool {
        let records = self
            .mirrors()
            .into_keys()
            .filter_map(|mirror| self.topic(&mirror, topic));
        let stopped = self.stopped_topics(topic).into_iter();
        let mut ids = records
            .map(|record| record.destination_topic_id)
            .chain(stopped.map(|record| record.destination_topic_id));
        !topic_id.is_zero() && ids.any(|id| id == topic_id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_is_shown_as_stopped_only_after_its_final_offset_sync() {
        for (unstopped, delayed) in [
            (&[][..], [true, true]),
            (&[1], [false, true]),
            (&[2], [false, false]),
        ] {
            let rounds = PendingFinalSyncs {
                unstopped: [("t".into(), unstopped.iter().copied().collect())].into(),
                raising: BTreeSet::new(),
            };
            let delays = |partition| rounds.delays("t", partition, PartitionState::Stopped);
            assert_eq!([0, 1].map(delays), delayed, "{unstopped:?}");
            assert!(!rounds.delays("t", 1, PartitionState::Failed));
            assert!(!rounds.delays("other", 1, PartitionState::Stopped));
        }
    }
}
