//! Looks up the state of topics that are no longer mirrored, for example because they were deleted
//! or recreated on the source, and what becomes of their copies on the destination.
//!
//! It also looks for a *survivor*: a recorded topic that the source still has. That shows that the
//! missing topics were deleted individually, and that the source cluster was not wiped.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_domain::shard::Shard;
use truemirror_domain::state_topic::notes::{Note, NoteKind, notes_about};
use truemirror_domain::state_topic::unmirrored::{KeptCopy, OldRecords, Outlook, UnmirroredCause};
use truemirror_domain::topics::unmirrored::Survivor;
use truemirror_domain::types::TopicId;
use truemirror_kafka::cluster::Metadata;

use super::model::ReadModel;
use super::pair_records::PairRecords;

impl ReadModel {
    #[doc(hidden)]
    pub fn unmirrored_cause(&self, mirror: &Arc<str>, topic: &Arc<str>) -> Option<UnmirroredCause> {
        if self.is_finished(mirror, topic) {
            return Some(UnmirroredCause::Finished);
        }
        Some(
            self.note(&NoteKind::Unmirrored.of(mirror, topic))?
                .unmirrored()?
                .cause,
        )
    }

    /// The topics that were deleted and recreated on the source, so that their copies still have
    /// the records of the earlier topic. `source` is the source's latest metadata.
    #[doc(hidden)]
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
    #[doc(hidden)]
    pub fn kept_copies(&self, mirror: &Arc<str>) -> BTreeMap<Arc<str>, KeptCopy> {
        self.note_values(NoteKind::KeptCopy, mirror, Note::kept_copy)
    }

    /// What will happen to the old copy of a recreated topic.
    #[doc(hidden)]
    pub fn replacement(&self, mirror: &Arc<str>, topic: &Arc<str>) -> Outlook {
        // Until the recreation is recorded, the stored `outlook` was decided for a topic that was
        // only deleted, and does not apply.
        let is_noted = self.unmirrored_cause(mirror, topic) == Some(UnmirroredCause::Recreated);
        match self.note(&NoteKind::KeptCopy.of(mirror, topic)) {
            Some(Note::KeptCopy(copy)) if is_noted => copy.outlook,
            _ => Outlook::Unknown,
        }
    }

    /// Describes the records that were saved from the old copies of recreated topics, by the name
    /// of the topic that they were saved to (the *rescue topic*).
    #[doc(hidden)]
    pub fn old_records(&self, mirror: &Arc<str>) -> BTreeMap<Arc<str>, OldRecords> {
        self.note_values(NoteKind::OldRecords, mirror, Note::old_records)
    }

    /// True if this rescue topic has the records of a deleted topic. Looks at all mirrors,
    /// including deleted ones.
    #[doc(hidden)]
    pub fn has_old_records(&self, rescue_topic: &Arc<str>) -> bool {
        let has_note = |shard: &Shard| {
            !notes_about(shard.notes(), NoteKind::OldRecords, rescue_topic).is_empty()
        };
        !self.shards_where(has_note).is_empty()
    }

    /// If the source has lost all recorded topics at once, returns the IDs stored in
    /// [`Note::SourceWiped`].
    #[doc(hidden)]
    pub fn wiped_topics(&self, mirror: &Arc<str>) -> Option<Vec<TopicId>> {
        match self.note(&NoteKind::SourceWiped.of_mirror(mirror))? {
            Note::SourceWiped(topics) => Some(topics),
            _ => None,
        }
    }

    /// Looks for a survivor in the `source`'s metadata. The topics that the opposite mirror
    /// (`pair`) has recorded count too.
    #[doc(hidden)]
    pub fn survivor(
        &self,
        mirror: &Arc<str>,
        pair: Option<PairRecords<'_>>,
        source: &Metadata,
    ) -> Survivor {
        if self.wiped_topics(mirror).is_some() {
            return Survivor::None;
        }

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
