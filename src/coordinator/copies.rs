//! Reads in a state topic how copies differ from their originals: by a prefix, or by a late start.
//! Must not write.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_domain::access::acls::{AclRule, ResourceType};
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::beginning::{Beginning, OldEnds};
use truemirror_domain::state_topic::late_start::Start;
use truemirror_domain::state_topic::notes::{Note, NoteKind};
use truemirror_domain::topics::prefix::TopicPrefix;
use truemirror_domain::types::TopicId;
use truemirror_kafka::cluster::{Cluster, Metadata};

use crate::ReadModel;

impl ReadModel {
    /// Lets the logs of `source` start where their copies start. This is the state topic of
    /// `destination`.
    #[doc(hidden)]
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

    /// True if the start of this copy is recorded.
    #[doc(hidden)]
    pub fn has_late_start(
        &self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        ids: BySide<TopicId>,
    ) -> bool {
        let note = self.note(&NoteKind::LateStart.of(mirror, topic));
        let start = note.as_ref().and_then(Note::late_start);
        start.is_some_and(|start| start.is_about(ids))
    }

    /// True if the beginning of the mirror is recorded for this value of `mirror.topics.start`.
    #[doc(hidden)]
    pub fn has_beginning(&self, mirror: &Arc<str>, start: Start) -> bool {
        self.note(&NoteKind::Began.of_mirror(mirror)) == Some(Note::Began(start))
    }

    /// The records that a late start may leave out. `None` if the mirror has not begun with this
    /// value of `mirror.topics.start`.
    #[doc(hidden)]
    pub fn beginning(&self, mirror: &Arc<str>, start: Start) -> Option<Beginning> {
        let Some(began) = self.note(&NoteKind::Began.of_mirror(mirror)) else {
            return self.beginning_by_copies(mirror);
        };

        (began == Note::Began(start)).then(|| Beginning {
            topics: self.note_values(NoteKind::OldEnds, mirror, Note::old_ends),
        })
    }

    /// Version 0.3.0 records no beginning. The starts of its copies stand for it, so that a topic
    /// that was created during the upgrade is a later topic.
    fn beginning_by_copies(&self, mirror: &Arc<str>) -> Option<Beginning> {
        let mut topics = BTreeMap::new();
        for (name, start) in self.late_starts(mirror) {
            // The note of a deleted mirror with the same name is about another copy.
            let record = self.topic(mirror, &name);
            if record.is_some_and(|record| start.copy == record.destination_topic_id.into()) {
                let old_ends = OldEnds {
                    original: start.original,
                    ends: start.first_offsets,
                };
                topics.insert(name, old_ends);
            }
        }
        (!topics.is_empty()).then_some(Beginning { topics })
    }

    /// For the state topic of a source with a prefix: its mirrors from `destination`. Their copies
    /// must not go back there.
    fn opposite_mirrors(&self, destination: &Cluster) -> Vec<Arc<str>> {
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

    /// True if this topic of a source with a prefix has its original at `destination`. The name
    /// decides, not the topic id: a mirror creates a copy before it can record the id.
    pub(crate) fn is_copy_from(&self, destination: &Cluster, topic: &Arc<str>) -> bool {
        self.opposite_mirrors(destination)
            .iter()
            .any(|mirror| self.topic(mirror, topic).is_some())
    }

    /// The ACLs that a source with a prefix has copied from `destination`, with the names of their
    /// copies.
    #[doc(hidden)]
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

    /// Why the mirror cannot go on with this prefix: it has copied a topic of `source` under
    /// another name.
    #[doc(hidden)]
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
