//! How a partition leaves its destination topic, which truemirror recreates, or this process, because another one owns it now. Must not
//! decide that it leaves.

use tracing::info;

use super::Mirror;
use super::partition::{Partition, PartitionKey};
use super::recorded::{failed, to};
use crate::domain::failback::recreate::{OnDivergence, begins_anew, divergence};
use crate::domain::partition::{After, Failure, Recovery, State};
use crate::domain::shard::PartitionWrite;
use crate::domain::state_topic::state::PartitionState;
use crate::domain::state_topic::values::Divergence;
use crate::domain::types::TopicPartition;
use crate::kafka::group::Membership;

/// The reason of a partition whose topic truemirror recreates because another partition of the topic differs.
const STANDS_ASIDE: &str = "the destination topic is being deleted and created anew, because another partition of the topic differs \
                            from the source; truemirror then continues by itself";

/// The same while truemirror removes the records that only the destination topic has.
const WAITS_FOR_CUT: &str = "truemirror removes records that only the destination topic has, because another partition of the topic \
                             differs from the source; truemirror then continues by itself";

impl Mirror {
    // ---- the destination topic is another

    /// Stops sending to a partition, because its destination topic is being recreated.
    pub(super) fn stand_aside(&mut self, key: PartitionKey) {
        if let Some(partition) = self.partitions.get_mut(&key) {
            partition.life = partition.life.draining(After::StandAside);
            partition.stand_still();
            self.go_on(key);
        }
    }

    /// All answers have arrived, so the partition becomes FAILED. For this partition, the topic may now be deleted.
    pub(super) fn stands_aside(&mut self, key: PartitionKey) {
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        let Some(destination_topic_id) = partition.wish.and_then(|wish| wish.recreating) else {
            return;
        };
        let told = divergence(&partition.recorded.value)
            .is_some_and(|found| found.destination_topic_id == destination_topic_id);
        let words = partition.recorded.value.error_message.as_deref();
        let waits = match self.parts.config.policy.on_divergence {
            OnDivergence::Truncate => WAITS_FOR_CUT,
            OnDivergence::Fail | OnDivergence::Recreate => STANDS_ASIDE,
        };
        let reason = words.filter(|_| told).unwrap_or(waits).to_owned();
        let write = (!told).then(|| PartitionWrite {
            divergence: Some(Divergence {
                destination_topic_id,
                offset: -1,
            }),
            ..failed(&reason, None)
        });
        partition.end_work(State::Failed(Failure {
            reason,
            way_out: Recovery::Operator,
            written: told,
        }));
        if let Some(write) = write {
            self.save(key, write);
        }
    }

    /// True if the recorded failure of a partition is about an earlier destination topic.
    pub(super) fn topic_is_another(&self, partition: &Partition) -> bool {
        let topic = &partition.name.topic;
        let remembered = self.parts.states.model().topic(&self.mirror, topic);
        let remembered = remembered.unwrap_or_default().destination_topic_id;
        let (value, there) = (&partition.recorded.value, partition.destination_topic_id);
        begins_anew(value, there, remembered)
    }

    pub(super) fn begin_anew(&mut self, key: PartitionKey) {
        if let Some(partition) = self.partitions.get_mut(&key) {
            partition.attempts = 0;
        }
        let write = PartitionWrite {
            retry_attempt: Some(0),
            ..to(PartitionState::LogTruncation)
        };
        self.save(key, write);
    }

    // ---- sharing work

    /// Gives a partition to another process, after its last answers have arrived.
    pub(super) fn begin_leaving(&mut self, name: &TopicPartition) {
        let Some(key) = self.keys.get(name).copied() else {
            return;
        };
        if let Some(partition) = self.partitions.get_mut(&key)
            && !partition.life.leaves()
        {
            partition.life = partition.life.draining(After::Leave);
            partition.stand_still();
            self.go_on(key);
        }
    }

    /// Forgets a partition that this process does not own any more.
    pub(super) fn forget(&mut self, name: &TopicPartition, why: &str) {
        if let Some(key) = self.keys.remove(name) {
            self.partitions.swap_remove(&key);
            self.unsaved.remove(&key);
            self.parts.metrics.remove_partition(&self.name, name);
            info!(mirror = %self.name, topic = %name.topic, partition = name.partition, "{why}");
        }
    }

    /// Tells the group which of the mirror's revoked partitions this process has released.
    pub(super) fn give_up(&self, now: &Membership) {
        let filter = &self.parts.config.topics.filter;
        let silent = now
            .revoking
            .iter()
            // A partition of an excluded topic still belongs to the mirror until it is stopped.
            .filter(|name| {
                filter.matches(&name.topic) || self.topics.topics.contains_key(&name.topic)
            })
            .filter(|name| !self.keys.contains_key(*name));
        self.parts.group.given_up(now.round, silent);
    }
}
