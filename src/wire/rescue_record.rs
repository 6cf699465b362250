//! The stored format of the note about an early rescue. It says which offsets were saved, and
//! whether they have since been removed or kept.

use std::sync::Arc;

use truemirror_domain::state_topic::early_rescue::{EarlyRescue, Fate};
use truemirror_domain::types::TopicId;

use crate::schema::wire_struct;

const UNDECIDED: i8 = 0;
const REMOVED: i8 = 1;
const KEPT: i8 = 2;

wire_struct! {
    /// Value of type 88.
    pub struct EarlyRescueFields {
        /// The topic whose records are saved.
        topic: Arc<str> [0..],
        topic_id: TopicId [0..],
        /// The partition count of the rescue topic.
        partitions: i32 [0..],
        /// For each partition, the offsets whose records have been saved.
        saved: Vec<SavedFields> [0..],
        /// An upper bound of the size of the rescue topic, without its replicas.
        bytes: i64 [0..],
        /// Why further records are not being saved, or null.
        blocker: Option<Arc<str>> [0..],
        /// Whether the saved records are still in their own topic: `UNDECIDED` (they are, and may
        /// yet be removed), `REMOVED`, or `KEPT` (they stay, because this cluster has become
        /// active).
        fate: i8 [0..],
        /// For `KEPT`: the log start offsets when the cluster became active. The records from there
        /// on stayed in the topic.
        kept: Vec<KeptFields> [0..],
    }
}

wire_struct! {
    pub struct SavedFields {
        partition: i32 [0..],
        first_offset: i64 [0..],
        end_offset: i64 [0..],
    }
}

wire_struct! {
    pub struct KeptFields {
        partition: i32 [0..],
        log_start: i64 [0..],
    }
}

impl EarlyRescueFields {
    pub(crate) fn of(rescue: &EarlyRescue) -> Self {
        let saved = rescue.saved.iter().map(|(partition, offsets)| SavedFields {
            partition: *partition,
            first_offset: offsets.start,
            end_offset: offsets.end,
        });
        let kept = rescue
            .kept_from()
            .into_iter()
            .map(|(partition, log_start)| KeptFields {
                partition,
                log_start,
            });

        Self {
            topic: Arc::clone(&rescue.topic),
            topic_id: rescue.topic_id,
            partitions: rescue.partitions,
            saved: saved.collect(),
            bytes: rescue.bytes.try_into().unwrap_or(i64::MAX),
            blocker: rescue.blocker.clone(),
            fate: match rescue.fate {
                Fate::Undecided => UNDECIDED,
                Fate::Removed => REMOVED,
                Fate::Kept(_) => KEPT,
            },
            kept: kept.collect(),
        }
    }

    pub(crate) fn into_note(self) -> EarlyRescue {
        let saved = self
            .saved
            .iter()
            .map(|saved| (saved.partition, saved.first_offset..saved.end_offset));
        let kept = self
            .kept
            .iter()
            .map(|kept| (kept.partition, kept.log_start));

        EarlyRescue {
            topic: self.topic,
            topic_id: self.topic_id,
            partitions: self.partitions,
            saved: saved.collect(),
            bytes: self.bytes.try_into().unwrap_or(0),
            blocker: self.blocker,
            fate: match self.fate {
                REMOVED => Fate::Removed,
                KEPT => Fate::Kept(kept.collect()),
                _ => Fate::Undecided,
            },
        }
    }
}
