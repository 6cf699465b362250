//! Decides why a topic is no longer mirrored: it was deleted or recreated on the source, or is no
//! longer selected. A missing topic counts as deleted only if another known topic (a *survivor*)
//! still exists, and the source does not look [wiped](super::wipe).

use crate::state_topic::unmirrored::UnmirroredCause;
use crate::topics::ending::is_gone;
use crate::types::TopicId;

/// The evidence that a source has not been wiped: it still has a topic that was recorded earlier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Survivor {
    /// No recorded topic is left on the source, or it looks wiped.
    None,
    /// A recorded topic name still exists. This is weaker evidence: the source has no topic ids, so
    /// a recreated topic would look the same.
    ByName,
    /// A recorded topic still exists with the same topic id.
    ById,
}

impl Survivor {
    /// Returns the best evidence among these topics. Each item is a topic's recorded id, and the id
    /// that the source's metadata now has under its name.
    pub fn among(topics: impl IntoIterator<Item = (TopicId, Option<TopicId>)>) -> Self {
        let survivors = topics.into_iter().map(|(recorded, listed)| match listed {
            Some(listed) if listed.is_zero() => Self::ByName,
            Some(listed) if listed == recorded => Self::ById,
            Some(_) | None => Self::None,
        });
        survivors.max().unwrap_or(Self::None)
    }
}

/// What the source has under the name of a topic that was mirrored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Original {
    /// The source is unreachable, or hides the topic.
    Unknown,
    /// The source has returned UNKNOWN_TOPIC_OR_PARTITION.
    Absent,
    /// The source has a topic with this id.
    Listed(TopicId),
}

/// The facts about a topic whose clients use the source, so that the destination is its standby.
#[derive(Clone, Copy, Debug)]
pub struct StandbyTopic {
    /// The mirror's configuration no longer selects the topic.
    pub is_deselected: bool,
    /// The topic from which the records on the destination were copied; `None` if the destination
    /// has no such copy.
    pub copied_from: Option<TopicId>,
    pub original: Original,
    pub survivor: Survivor,
    /// An operator has confirmed that the topic was deleted on purpose.
    pub is_acknowledged: bool,
    /// The cause that was stored for this topic earlier, if any.
    pub noted: Option<UnmirroredCause>,
}

impl StandbyTopic {
    /// Returns why the topic is no longer mirrored, or `None` if it still is. A topic that the
    /// source may have lost in a disaster also gives `None`. It stays mirrored, so its partitions
    /// become FAILED, which pages the operator.
    pub fn cause(self) -> Option<UnmirroredCause> {
        use UnmirroredCause::{Deleted, Deselected, Recreated};

        // Only the copy of a topic that counts as deleted expires. This check comes first, so that
        // an operator can keep that copy by excluding the topic from the mirror.
        if self.is_deselected {
            return Some(Deselected);
        }

        let copied_from = self.copied_from?;
        let noted = self.noted.filter(|cause| *cause != Deselected);
        match self.original {
            Original::Absent if self.survivor > Survivor::None || self.is_acknowledged => {
                Some(Deleted)
            }
            Original::Absent | Original::Unknown => noted,
            // Without topic ids, a topic that is back after its deletion was recorded must be a new
            // one.
            Original::Listed(_) if copied_from.is_zero() => noted.map(|_| Recreated),
            Original::Listed(id) => is_gone(copied_from, Some(id)).then_some(Recreated),
        }
    }
}

/// Returns true if the source has a new topic under the name of one whose mirroring was ended with
/// `truemirror finish`. `finished` is the id of the old topic, and `listed` is the id in the
/// source's current metadata.
pub fn is_new_topic(finished: TopicId, listed: Option<TopicId>) -> bool {
    listed.is_some_and(|id| !id.is_zero() && id != finished)
}

#[cfg(test)]
mod tests {
    use UnmirroredCause::{Deleted, Deselected, Recreated};

    use super::*;

    const NO_ID: TopicId = TopicId([0; 16]);
    const OLD: TopicId = TopicId([1; 16]);
    const NEW: TopicId = TopicId([2; 16]);

    fn cause(
        copied_from: TopicId,
        original: Original,
        survivor: Survivor,
        noted: Option<UnmirroredCause>,
    ) -> Option<UnmirroredCause> {
        let topic = StandbyTopic {
            is_deselected: false,
            copied_from: Some(copied_from),
            original,
            survivor,
            is_acknowledged: false,
            noted,
        };
        topic.cause()
    }

    #[test]
    fn a_missing_topic_counts_as_deleted_only_if_another_topic_still_exists() {
        assert_eq!(
            cause(OLD, Original::Absent, Survivor::ById, None),
            Some(Deleted)
        );
        assert_eq!(
            cause(NO_ID, Original::Absent, Survivor::ByName, None),
            Some(Deleted)
        );
        assert_eq!(cause(OLD, Original::Absent, Survivor::None, None), None);
        assert_eq!(cause(OLD, Original::Unknown, Survivor::ById, None), None);
    }

    #[test]
    fn a_source_outage_keeps_a_topic_marked_as_deleted_or_recreated() {
        for (noted, expected) in [
            (Deleted, Some(Deleted)),
            (Recreated, Some(Recreated)),
            (Deselected, None),
        ] {
            assert_eq!(
                cause(OLD, Original::Unknown, Survivor::None, Some(noted)),
                expected
            );
        }
    }

    #[test]
    fn mirroring_of_a_reappearing_source_topic_resumes_only_if_it_has_its_old_id() {
        let returning = |old, new| cause(old, Original::Listed(new), Survivor::ById, Some(Deleted));
        assert_eq!(returning(OLD, OLD), None);
        assert_eq!(returning(OLD, NEW), Some(Recreated));
        assert_eq!(returning(NO_ID, NO_ID), Some(Recreated));
        assert_eq!(
            cause(NO_ID, Original::Listed(NEW), Survivor::None, None),
            None
        );
    }

    #[test]
    fn a_recreated_topic_does_not_prove_that_the_source_was_not_wiped() {
        assert_eq!(
            Survivor::among([(OLD, Some(NEW)), (OLD, None)]),
            Survivor::None
        );
        assert_eq!(Survivor::among([(NO_ID, Some(NEW))]), Survivor::None);
        assert_eq!(Survivor::among([(NO_ID, Some(NO_ID))]), Survivor::ByName);
        assert_eq!(
            Survivor::among([(OLD, None), (NEW, Some(NEW))]),
            Survivor::ById
        );
    }
}
