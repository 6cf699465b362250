//! The table of the partitions that this process owns for one mirror. It adds and removes
//! partitions as the group of truemirror processes assigns and revokes them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use indexmap::IndexMap;
use rustc_hash::FxBuildHasher;
use tracing::info;
use truemirror_domain::partition::Event;
use truemirror_domain::side::BySide;
use truemirror_domain::topics::desired::{TopicEntry, TopicGate};
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::membership::Membership;

use super::{Partition, append_config};
use crate::context::Context;
use crate::effects::Effects;
use crate::keys::{PartitionKey, Tag};

#[derive(Debug, Default)]
pub(crate) struct Partitions {
    /// Stored contiguously, because every timer tick and every long-polling fetch iterates over all
    /// partitions.
    by_key: IndexMap<PartitionKey, Partition, FxBuildHasher>,
    keys: BTreeMap<TopicPartition, PartitionKey>,
    next_key: PartitionKey,
}

impl Partitions {
    pub(crate) fn len(&self) -> usize {
        self.by_key.len()
    }

    pub(crate) fn get(&self, key: PartitionKey) -> Option<&Partition> {
        self.by_key.get(&key)
    }

    pub(crate) fn get_mut(&mut self, key: PartitionKey) -> Option<&mut Partition> {
        self.by_key.get_mut(&key)
    }

    /// Returns the partition that a request was sent for, unless its append state machine has been
    /// replaced since, which makes the response outdated.
    pub(crate) fn current(&mut self, tag: Tag) -> Option<&mut Partition> {
        self.get_mut(tag.key)
            .filter(|partition| partition.tag == tag)
    }

    pub(crate) fn key_of(&self, name: &TopicPartition) -> Option<PartitionKey> {
        self.keys.get(name).copied()
    }

    pub(crate) fn keys_of_topic(&self, topic: &Arc<str>) -> impl Iterator<Item = PartitionKey> {
        let at = |partition| TopicPartition {
            topic: Arc::clone(topic),
            partition,
        };
        self.keys.range(at(0)..=at(i32::MAX)).map(|(_, key)| *key)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Partition> {
        self.by_key.values()
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Partition> {
        self.by_key.values_mut()
    }

    /// Iterates over the partitions in order of topic name and partition index.
    pub(crate) fn sorted(&self) -> impl Iterator<Item = &Partition> {
        self.keys.values().filter_map(|key| self.get(*key))
    }

    pub(crate) fn among(&self, keys: &[PartitionKey]) -> impl Iterator<Item = &Partition> {
        keys.iter().filter_map(|key| self.get(*key))
    }

    /// Calls `visit` for the partitions that still exist.
    pub(crate) fn each(&mut self, keys: &[PartitionKey], mut visit: impl FnMut(&mut Partition)) {
        for key in keys {
            if let Some(partition) = self.get_mut(*key) {
                visit(partition);
            }
        }
    }

    /// Resets all partitions as if they had just been assigned to this process, because another
    /// process may have appended to them, deleted their oldest records or stopped mirroring them.
    /// Each partition gets a new key, which discards all responses to earlier requests, and all
    /// state changes that are not yet written to the state topic.
    pub(crate) fn reset(&mut self) {
        for key in self.keys.values_mut() {
            if let Some(old) = self.by_key.swap_remove(key) {
                *key = self.next_key;
                self.next_key = self.next_key.saturating_add(1);
                let config = old.machine.config().clone();
                let partition = Partition {
                    due_since: old.due_since,
                    up_to_date: old.up_to_date,
                    progress: old.progress,
                    ..Partition::new(*key, old.name, old.topic_ids, config, old.metrics)
                };
                self.by_key.insert(*key, partition);
            }
        }
    }

    /// Adds the partitions of the mirror's topics that the group has assigned to this process, and
    /// releases the others.
    pub(crate) fn assign(&mut self, membership: &Membership, cx: &Context, effects: &mut Effects) {
        let topics = &cx.topics.topics;
        let mirrored = topics.iter().flat_map(|(topic, entry)| {
            (0..entry.partitions).map(|partition| TopicPartition {
                topic: Arc::clone(topic),
                partition,
            })
        });
        let assigned: BTreeSet<_> = mirrored
            .filter(|name| membership.mirror.contains(name))
            .collect();

        let unassigned: Vec<_> = self
            .keys
            .iter()
            .filter(|(name, _)| !assigned.contains(name))
            .map(|(_, key)| *key)
            .collect();
        for key in unassigned {
            match self.get_mut(key) {
                Some(partition) if membership.revoking.contains(&partition.name) => {
                    partition.on(Event::Revoked, cx, effects)
                }
                _ => {
                    self.remove(key, "this process no longer mirrors the partition", cx);
                }
            }
        }

        // A topic that the topic filter now excludes still belongs to the mirror until its
        // mirroring is stopped.
        let is_in_mirror = |topic: &str| {
            cx.parts.config.topics.filter.matches(topic) || topics.contains_key(topic)
        };
        let revoked = membership.revoking.iter();
        let released =
            revoked.filter(|name| is_in_mirror(&name.topic) && !self.keys.contains_key(*name));
        cx.parts.group.given_up(membership.round, released);

        for name in assigned {
            if let Some(entry) = topics.get(&name.topic) {
                self.take(name, entry, cx, effects);
            }
        }
    }

    fn take(
        &mut self,
        name: TopicPartition,
        entry: &TopicEntry,
        cx: &Context,
        effects: &mut Effects,
    ) {
        let topic_ids = BySide {
            source: entry.source_topic_id,
            destination: entry.destination_topic_id,
        };
        let key = *self.keys.entry(name.clone()).or_insert(self.next_key);
        let partition = self.by_key.entry(key).or_insert_with(|| {
            self.next_key = self.next_key.saturating_add(1);
            let config = append_config(&name, 0, cx);
            let metrics = cx.parts.metrics.partition(&cx.name, &name);
            Partition::new(key, name, topic_ids, config, metrics)
        });

        let is_replaced = partition.topic_ids.destination != entry.destination_topic_id;
        if !matches!(entry.gate, TopicGate::Failed { .. }) {
            partition.topic_ids = topic_ids;
        }
        if let TopicGate::Held(hold) = entry.gate {
            partition.machine.limit_batch_bytes(hold.max_message_bytes);
        }

        partition.on(Event::Assigned { is_replaced }, cx, effects);
    }

    /// Removes a revoked partition and tells the group, so that another process can take it.
    /// `rebalance` is the number of the rebalance that produced the current assignment.
    pub(crate) fn release(&mut self, key: PartitionKey, rebalance: u64, cx: &Context) {
        let message = "partition released, another process takes it over";
        if let Some(name) = self.remove(key, message, cx) {
            cx.parts.group.given_up(rebalance, [&name]);
        }
    }

    fn remove(&mut self, key: PartitionKey, message: &str, cx: &Context) -> Option<TopicPartition> {
        let name = self.by_key.swap_remove(&key)?.name;
        self.keys.remove(&name);
        cx.parts.metrics.remove_partition(&cx.name, &name);
        info!(mirror = %cx.name, topic = %name.topic, partition = name.partition, "{message}");
        Some(name)
    }
}
