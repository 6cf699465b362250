//! The state records about *unmirrored* topics: those that were deleted or recreated on the active
//! cluster, are no longer selected, or were ended by `truemirror finish`. Their copy on the standby
//! is kept at first, and has an outlook. `topics::unmirrored` and `topics::kept_copy` make these
//! decisions.
//!
//! To *replace* a copy is to save its records to a rescue topic, and then mirror the recreated
//! topic in its place.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::side::BySide;
use crate::types::TopicId;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum UnmirroredCause {
    /// The active cluster has deleted the topic.
    Deleted,
    /// The active cluster has deleted the topic, and has a new one of that name. The new topic has
    /// no standby until the old copy is replaced.
    Recreated,
    /// `mirror.topics` no longer selects the topic.
    Deselected,
    /// `truemirror finish` has ended the mirroring of the topic.
    Finished,
}

/// A topic that the mirror no longer copies. Its copy stays as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unmirrored {
    pub cause: UnmirroredCause,
    /// When truemirror noticed the cause, in milliseconds since 1970.
    pub since_ms: i64,
    /// The ids of the original topic and its copy. A later topic of the same name has another id.
    pub ids: BySide<TopicId>,
}

impl Unmirrored {
    /// True if the other state records of the topic are kept but ignored. After `truemirror finish`
    /// they are removed instead.
    pub fn hides_records(&self) -> bool {
        self.cause != UnmirroredCause::Finished
    }

    /// True if the source has deleted the topic that the copy was made from.
    pub const fn has_lost_original(&self) -> bool {
        matches!(
            self.cause,
            UnmirroredCause::Deleted | UnmirroredCause::Recreated
        )
    }

    /// True if the source has a new topic under this name. `is_listed` says that the source's
    /// metadata has the name, which can be known before `cause` is updated.
    pub fn is_recreated(&self, is_listed: bool) -> bool {
        self.cause == UnmirroredCause::Recreated
            || (self.cause == UnmirroredCause::Deleted && is_listed)
    }
}

/// The source has lost so many topics that nobody may have meant to delete them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wipe {
    pub extent: WipeExtent,
    /// The ids of some of the lost topics. If one of them reappears, the wipe has ended.
    pub topics: Vec<TopicId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WipeExtent {
    /// No recorded topic is left. Topics that appear afterwards therefore do not prove that the
    /// others were deleted on purpose.
    AllTopics,
    /// More than half of the topics have vanished within an hour.
    MostTopics,
}

/// The ACLs that deny Write, which `truemirror finish` leaves on a standby. If mirroring resumes,
/// truemirror manages them again, so that the next switch or failover removes them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeftFence {
    pub denies_all_users: bool,
    pub principals: Vec<Arc<str>>,
}

impl LeftFence {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The known facts about the copy of a deleted or recreated topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeptCopy {
    pub outlook: Outlook,
    pub contents: Contents,
    /// Checksums of the consumer offsets that the copy had right after the deletion; `None` until
    /// they are read. An offset that is not among them shows that a group has used the copy since.
    pub first_offset_checksums: Option<BTreeSet<i64>>,
    /// The groups on the active cluster that still subscribe to the deleted topic.
    pub subscribers: Vec<Arc<str>>,
    /// When truemirror found that the last of these groups had left, in milliseconds since 1970.
    pub unsubscribed_ms: Option<i64>,
    /// `None` until the copy and its consumer offsets are read.
    pub consumption: Option<Consumption>,
    /// `None` until truemirror begins to replace the copy.
    pub rescue: Option<CopyRescue>,
}

/// How far the groups had consumed a topic when it was deleted. This is stored, because Kafka
/// expires their offsets at about the time at which the copy is due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Consumption {
    /// Each group with offsets in the topic had consumed all of its records.
    Complete,
    UnreadBy(Arc<str>),
    /// The offsets were read so late that Kafka may have expired some.
    Unknown,
}

/// The part of a copy that truemirror has read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Contents {
    pub partitions: BTreeMap<i32, PartitionContents>,
    /// The size of all batches on one replica.
    pub bytes: u64,
    /// The last read has reached the end of every partition.
    pub is_complete: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionContents {
    /// The next offset to read.
    pub read_end: i64,
    /// The offset after the last record, or 0. Only control records follow it.
    pub records_end: i64,
    /// The offset of the first record that the active cluster never had, because a client wrote it
    /// to the copy.
    pub own_from: Option<i64>,
}

impl Contents {
    /// True if the part that was read has a record that the active cluster never had.
    pub fn has_own_records(&self) -> bool {
        let mut partitions = self.partitions.values();
        partitions.any(|partition| partition.own_from.is_some())
    }

    /// An upper bound of the number of records that the active cluster never had; `None` if it is
    /// unknown.
    pub fn own_records(&self) -> Option<u64> {
        let counts = self
            .partitions
            .values()
            .filter_map(|partition| Some(partition.records_end.abs_diff(partition.own_from?)));
        self.is_complete
            .then(|| counts.fold(0, u64::saturating_add))
    }
}

/// The rescue topics to which the records of a copy are saved before it is replaced. Their names
/// are stored first, so that another process continues with the same topics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyRescue {
    /// For the records of the deleted topic.
    pub old_records: Arc<str>,
    /// For the records that the active cluster never had.
    pub own_records: Arc<str>,
}

/// Says whether a copy expires, is replaced or is kept.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Outlook {
    /// truemirror has not finished reading the copy.
    #[default]
    Unknown,
    /// truemirror deletes the copy at this time, in milliseconds since 1970.
    Expires(i64),
    /// truemirror is saving the old records, and then mirrors the new topic.
    Replacing,
    Kept(KeepReason),
}

impl Outlook {
    /// True if the copy stays until somebody acts. After an error, truemirror tries again.
    pub const fn awaits_operator(&self) -> bool {
        matches!(self, Self::Kept(reason) if !matches!(reason, KeepReason::Error(_)))
    }
}

/// Why truemirror does not remove a copy automatically.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeepReason {
    /// `keep_deleted` is not set.
    NoSetting,
    /// No topic id proves that the source still has its other topics. The cluster may have been
    /// wiped or replaced, so the deletion may not be intended.
    NoProof,
    /// Applications may be using the destination cluster.
    NotStandby,
    /// Mirroring of the topic is paused.
    Paused,
    /// A client has written to the copy.
    OwnRecords,
    /// This group has members that are assigned the copy.
    Reader(Arc<str>),
    /// This group has committed an offset in the copy since the deletion.
    NewCommittedOffset(Arc<str>),
    /// With `rescue = false`, replacing the copy would lose the old records.
    NoRescue,
    /// The copy is too large to be replaced automatically.
    TooLarge,
    /// This group had not consumed all records.
    UnreadRecords(Arc<str>),
    /// The old topic had no retention limit, or its limit is unknown.
    UnlimitedRetention,
    /// See [`Consumption::Unknown`].
    ConsumptionUnknown,
    /// This group on the active cluster still subscribes to the deleted topic.
    Subscriber(Arc<str>),
    /// The copy of a mirrored topic has records that its source does not have. So the source may
    /// have been restored from a backup, in which the newer topics are missing.
    SourceBehind,
    /// A request has failed with this error.
    Error(Arc<str>),
}

/// A rescue topic with the records of a topic that was deleted and recreated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OldRecords {
    /// `None` while records are being saved.
    pub saved: Option<SavedRecords>,
    pub outlook: Outlook,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SavedRecords {
    /// The id of the rescue topic.
    pub topic_id: TopicId,
    /// In milliseconds since 1970.
    pub since_ms: i64,
}
