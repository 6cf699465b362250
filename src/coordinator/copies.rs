//! Looks up in a state topic how a copy differs from its original: it may have a topic prefix, or a
//! late start (`mirror.topics.start`).
//!
//! With prefixes, two clusters can mirror into each other at the same time. A mirror therefore also
//! reads the state of the opposite mirrors, so that it does not send their copies back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_domain::access::acls::{AclRule, ResourceType};
use truemirror_domain::old_records;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::beginning::Beginning;
use truemirror_domain::state_topic::group_records::{
    GroupRecords, all_recorded_offsets, group_offsets_key, own_offsets,
};
use truemirror_domain::state_topic::late_start::{LateStart, Start};
use truemirror_domain::state_topic::notes::{Note, NoteKind, kinds};
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::values::{GroupValue, PartitionValue};
use truemirror_domain::topics::prefix::TopicPrefix;
use truemirror_domain::types::{TopicId, TopicPartition};
use truemirror_kafka::cluster::{Cluster, Metadata};

use crate::ReadModel;

/// What the source's state topic records about the mirrors that run in the opposite direction.
/// Topic names are given as our mirror sees them, with our topic prefix in front.
#[derive(Debug, Default)]
pub struct OppositeRecords {
    /// The copies that are still mirrored, and are not being deleted and recreated.
    pub copies: BTreeMap<Arc<str>, OppositeCopy>,
    /// The partitions that are mirroring or paused, and have no known difference from their
    /// originals.
    following: BTreeSet<TopicPartition>,
    /// The consumer offsets that the opposite mirrors have committed on our source.
    synced_offsets: GroupRecords,
}

/// A topic of the source whose original is at the destination.
#[derive(Debug)]
pub struct OppositeCopy {
    /// The name at the source.
    pub name: Arc<str>,
    pub original_id: TopicId,
    pub copy_id: TopicId,
    late_start: Option<LateStart>,
}

impl OppositeRecords {
    /// True if an opposite mirror has committed this consumer offset on the source.
    pub fn has_synced_offset(&self, group: &Arc<str>, name: &TopicPartition, offset: i64) -> bool {
        let own = own_offsets(&self.synced_offsets, &name.topic, group);
        own.is_some_and(|own| own.has(name.partition, offset))
    }

    /// True if this partition of the source has the records of its original, as far as the opposite
    /// mirror knows.
    pub fn follows_original(&self, name: &TopicPartition) -> bool {
        self.copies.contains_key(&name.topic) && self.following.contains(name)
    }
}

impl OppositeCopy {
    /// The first offset of the copy after a late start, and otherwise 0.
    pub fn first_offset(&self, partition: i32) -> i64 {
        self.late_start.as_ref().map_or(0, |start| {
            start.first_offset(partition, self.original_id, self.copy_id)
        })
    }
}

fn follows_original(partition: &PartitionValue) -> bool {
    use PartitionState::{EpochFencing, Mirroring, Paused, Pausing};
    let state = partition.shown_state();
    matches!(state, Mirroring | EpochFencing | Pausing | Paused) && partition.divergence.is_none()
}

impl ReadModel {
    /// Configures the connections to `source` so that a log with a late start appears to begin at
    /// the first offset of its copy. `self` must be the state topic of `destination`.
    pub fn show_late_starts(&self, source: &Cluster, destination: &Cluster) {
        let model = self.clone();
        let leaders = BySide {
            source,
            destination,
        }
        .map(Cluster::watch);
        source.view().set_first_offsets(Box::new(move |name| {
            let ids = leaders
                .as_ref()
                .map(|leaders| leaders.borrow().topic_id(&name.topic));
            model.first_offset(name, ids)
        }));
    }

    /// True if the late start of this copy, that is, its first offsets, is recorded.
    pub fn has_late_start(
        &self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        ids: BySide<TopicId>,
    ) -> bool {
        let start = self.note_value::<kinds::LateStart>(mirror, topic);
        start.is_some_and(|start| start.is_about(ids))
    }

    /// True if the mirror has recorded the source's end offsets at its first run with this value of
    /// `mirror.topics.start`.
    pub fn has_beginning(&self, mirror: &Arc<str>, start: Start) -> bool {
        self.note(&NoteKind::Began.of_mirror(mirror)) == Some(Note::Began(start))
    }

    /// The source's end offsets when the mirror first ran with this value of `mirror.topics.start`.
    /// A late start may skip only the records below them. `None` if the mirror has not run with
    /// this value.
    pub fn beginning(&self, mirror: &Arc<str>, start: Start) -> Option<Beginning> {
        let Some(began) = self.note(&NoteKind::Began.of_mirror(mirror)) else {
            let record_of = |topic: &Arc<str>| self.topic(mirror, topic);
            return old_records::beginning_by_copies(self.late_starts(mirror), record_of);
        };

        (began == Note::Began(start)).then(|| Beginning {
            topics: self.note_values::<kinds::OldEnds>(mirror),
        })
    }

    /// The mirrors that replicate from `destination` into our source. Call this on the source's
    /// state topic. Their copies must not be mirrored back to `destination`. Empty unless our
    /// mirror has a topic prefix.
    pub fn opposite_mirrors(&self, destination: &Cluster) -> Vec<Arc<str>> {
        if self.prefix.is_empty() {
            return Vec::new();
        }
        let Some(id) = destination.cluster_id() else {
            return Vec::new();
        };

        self.mirrors()
            .into_iter()
            .filter(|(_, mirror)| mirror.source_cluster_id == id)
            .map(|(name, _)| name)
            .collect()
    }

    /// The copies and synced consumer offsets of the [opposite mirrors](Self::opposite_mirrors).
    pub fn opposite_records(&self, destination: &Cluster) -> OppositeRecords {
        let mut records = OppositeRecords::default();
        for mirror in self.opposite_mirrors(destination) {
            let mut late_starts = self.late_starts(&mirror);
            let running = self.pick_topics(&mirror, |topic| {
                let ids = BySide {
                    source: topic.source_topic_id,
                    destination: topic.destination_topic_id,
                };
                let runs = topic.desired != DesiredState::Stopped && topic.recreating.is_none();
                runs.then_some(ids)
            });
            for (name, ids) in running {
                let copy = OppositeCopy {
                    original_id: ids.source,
                    copy_id: ids.destination,
                    late_start: late_starts.remove(&name),
                    name,
                };
                records.copies.insert(self.prefix.copy(&copy.name), copy);
            }

            let following =
                self.pick_partitions(&mirror, |value| follows_original(value).then_some(()));
            for mut name in following.into_keys().map(|key| key.partition) {
                name.topic = self.prefix.copy(&name.topic);
                records.following.insert(name);
            }

            for (topic, group, own) in all_recorded_offsets(&self.group_records(&mirror, |_| true))
            {
                let key = group_offsets_key(&self.prefix.copy(topic), group);
                records
                    .synced_offsets
                    .insert(key, GroupValue::Commits(own.clone()));
            }
        }
        records
    }

    /// True if an opposite mirror has copied this source topic from `destination`. The name
    /// decides, not the topic ID, because a mirror can record the ID only after it has created the
    /// copy.
    pub(crate) fn is_copy_from(&self, destination: &Cluster, topic: &Arc<str>) -> bool {
        self.opposite_mirrors(destination)
            .iter()
            .any(|mirror| self.topic(mirror, topic).is_some())
    }

    /// The ACLs that the opposite mirrors have copied from `destination` to our source. Topic names
    /// are returned with our topic prefix in front.
    pub fn acls_from(&self, destination: &Cluster) -> BTreeSet<AclRule> {
        let rules = self
            .opposite_mirrors(destination)
            .into_iter()
            .flat_map(|mirror| self.copied_acls(&mirror));
        rules
            .map(|rule| match rule.resource_type {
                ResourceType::Topic => AclRule {
                    resource_name: self.prefix.copy(&rule.resource_name),
                    ..rule
                },
                _ => rule,
            })
            .collect()
    }

    /// An error message if the mirror cannot continue with this prefix, because it has already
    /// mirrored a topic of `source` under another name.
    pub fn other_prefix(
        &self,
        mirror: &Arc<str>,
        prefix: &TopicPrefix,
        source: &Metadata,
    ) -> Option<String> {
        let names: BTreeMap<_, _> = source
            .topics
            .iter()
            .map(|(name, topic)| (topic.topic_id, name))
            .filter(|(id, _)| !id.is_zero())
            .collect();

        let (copy, _) = self.topics(mirror).into_iter().find(|(name, record)| {
            prefix.original(name).is_none()
                || names
                    .get(&record.source_topic_id)
                    .is_some_and(|listed| *listed != name)
        })?;

        Some(format!(
            "mirror.topics.prefix is {:?}, but this mirror has made the copy {copy} with another \
             prefix",
            prefix.text()
        ))
    }
}

/// The remedy for a changed prefix.
pub const KEEP_PREFIX: &str =
    "set the earlier prefix again, or give the new prefix a mirror of another name";
