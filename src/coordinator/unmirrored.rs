//! Looks up the state of topics that are no longer mirrored, for example because they were deleted
//! or recreated on the source, and what becomes of their copies on the destination.
//!
//! It also looks for a *survivor*: a recorded topic that the source still has. That shows that the
//! missing topics were deleted individually, and that the source cluster was not wiped.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_domain::reasons::{Code, Reason, recover_command};
use truemirror_domain::shard::Shard;
use truemirror_domain::state_topic::notes::{NoteKind, kinds};
use truemirror_domain::state_topic::unmirrored::{
    KeptCopy, OldRecords, Outlook, UnmirroredCause, Wipe,
};
use truemirror_domain::topics::unmirrored::Survivor;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::Metadata;

use super::model::ReadModel;
use super::pair_records::PairRecords;

const RECREATED: &str = "the topic was deleted and created again on the source, and the \
                         destination still has the old records";
impl ReadModel {
    pub fn unmirrored_cause(&self, mirror: &Arc<str>, topic: &Arc<str>) -> Option<UnmirroredCause> {
        if self.is_finished(mirror, topic) {
            return Some(UnmirroredCause::Finished);
        }
        Some(self.note_value::<kinds::Unmirrored>(mirror, topic)?.cause)
    }

    /// The topics that were deleted and recreated on the source, so that their copies still have
    /// the records of the earlier topic. `source` is the source's latest metadata.
    pub fn recreated_topics(
        &self,
        mirror: &Arc<str>,
        source: Option<&Metadata>,
    ) -> BTreeSet<Arc<str>> {
        let mut notes = self.unmirrored(mirror);
        notes.retain(|topic, note| {
            note.is_recreated(source.is_some_and(|listing| listing.id_of(topic).is_some()))
        });
        notes.into_keys().collect()
    }

    /// What is known about the copies of the topics that the source has deleted.
    pub fn kept_copies(&self, mirror: &Arc<str>) -> BTreeMap<Arc<str>, KeptCopy> {
        self.note_values::<kinds::KeptCopy>(mirror)
    }

    /// What will happen to the old copy of a recreated topic.
    pub fn replacement(&self, mirror: &Arc<str>, topic: &Arc<str>) -> Outlook {
        // Until the recreation is recorded, the stored `outlook` was decided for a topic that was
        // only deleted, and does not apply.
        let is_noted = self.unmirrored_cause(mirror, topic) == Some(UnmirroredCause::Recreated);
        match self.note_value::<kinds::KeptCopy>(mirror, topic) {
            Some(copy) if is_noted => copy.outlook,
            _ => Outlook::Unknown,
        }
    }

    /// Why a recreated topic is not being mirrored.
    pub fn replacement_reason(&self, mirror: &Arc<str>, topic: &Arc<str>) -> Reason {
        let mut reason = Reason::new(Code::SourceTopicRecreated, RECREATED);
        if self.replacement(mirror, topic).awaits_operator() {
            let recover = recover_command(mirror, topic);
            reason = reason.with_remedy(format!(
                "to review them and mirror the new topic, run {recover}"
            ));
        }
        reason
    }

    /// The partitions of the recreated topics whose old copies wait for an operator. They count as
    /// FAILED, although no process owns them.
    pub fn unreplaced_partitions(&self, mirror: &Arc<str>) -> BTreeSet<TopicPartition> {
        let mut partitions = BTreeSet::new();
        for topic in self.unmirrored_for(mirror, UnmirroredCause::Recreated) {
            if let Some(copy) = self.note_value::<kinds::KeptCopy>(mirror, &topic)
                && copy.outlook.awaits_operator()
            {
                // Every topic has partition 0, even if its copy has not been read yet.
                let indexes = copy.contents.partitions.into_keys().chain([0]);
                partitions.extend(indexes.map(|index| TopicPartition::of(&topic, index)));
            }
        }
        partitions
    }

    /// Describes the records that were saved from the old copies of recreated topics, by the name
    /// of their rescue topic.
    pub fn old_records(&self, mirror: &Arc<str>) -> BTreeMap<Arc<str>, OldRecords> {
        self.note_values::<kinds::OldRecords>(mirror)
    }

    /// True if this rescue topic has the records of a deleted topic. Looks at all mirrors,
    /// including deleted ones.
    pub fn has_old_records(&self, rescue_topic: &Arc<str>) -> bool {
        let has_note = |shard: &Shard| {
            !shard
                .notes_about(NoteKind::OldRecords, rescue_topic)
                .is_empty()
        };
        !self.shards_where(has_note).is_empty()
    }

    pub fn wipe(&self, mirror: &Arc<str>) -> Option<Wipe> {
        self.mirror_note::<kinds::SourceWiped>(mirror)
    }

    /// Like [`Self::listed_survivor`], but no topic counts while the source looks wiped.
    pub fn survivor(
        &self,
        mirror: &Arc<str>,
        pair: Option<PairRecords<'_>>,
        source: &Metadata,
    ) -> Survivor {
        if self.wipe(mirror).is_some() {
            return Survivor::None;
        }
        self.listed_survivor(mirror, pair, source)
    }

    /// Looks for a survivor in the `source`'s metadata. The topics that the opposite mirror
    /// (`pair`) has recorded count too.
    pub fn listed_survivor(
        &self,
        mirror: &Arc<str>,
        pair: Option<PairRecords<'_>>,
        source: &Metadata,
    ) -> Survivor {
        let own = self.pick_all_topics(mirror, |record| Some(record.source_topic_id));
        let of_pair = pair.and_then(|pair| {
            Some(
                pair.there?
                    .pick_all_topics(&pair.names.pair, |record| Some(record.destination_topic_id)),
            )
        });
        let recorded = own.into_iter().chain(of_pair.into_iter().flatten());
        Survivor::among(recorded.map(|(name, id)| (id, source.id_of(&name))))
    }
}
