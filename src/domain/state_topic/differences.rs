//! The differences between source and destination, such as a lagging log or a missing consumer
//! offset, that a mirror periodically records in the state topic. Both sites can then report them
//! even if the source is unreachable. `comparison` finds them.

use crate::reasons::Reason;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DifferenceKind {
    NoLeader,
    /// A leader does not report the offsets of its log.
    LeaderUnresponsive,
    /// The source's high watermark is below records that its leader has acknowledged.
    Unreplicated,
    /// An open transaction holds back the source's last stable offset.
    OpenTransaction,
    /// The destination's log starts later than the source's, so it is missing older records.
    LogStartsLate,
    /// The destination's log ends before the source's.
    LogBehind,
    /// The destination's log ends after the source's.
    LogAhead,
    ReplicasOutOfSync,
    /// A group's offsets cannot be synced, because it has members on the destination.
    GroupOnStandby,
    /// A group has members on both clusters for the same topic.
    GroupOnBoth,
    /// A group has a committed offset on the source, but none on the destination.
    OffsetMissing,
    /// A group's committed offset is higher on the destination than it should be.
    OffsetAhead,
    /// A group's committed offset is lower on the destination than it should be.
    OffsetBehind,
    Config,
    Acl,
    /// A sync job, such as that for configs or ACLs, has failed.
    JobFailed,
    /// The source does not let truemirror describe all selected groups.
    GroupsHidden,
    /// The destination would reject the config changes that a switch makes at its end, to make the
    /// topic writable.
    FinalConfigs,
    /// A group whose offsets are synced also uses a topic that is not mirrored. `Subject::name` is
    /// that topic.
    UnmirroredInput,
    /// truemirror cannot prepare a topic for mirroring, and keeps retrying. `Subject::name` is that
    /// topic, and `NotedDifference::detail` is the reason.
    TopicFailed,
    /// The destination does not accept the source's `max.message.bytes`.
    BatchLimit,
    /// There is no proof that the standby hands out higher producer IDs than the active cluster has
    /// used.
    ProducerIds,
    /// No follower of the shared address polls the standby's site.
    FollowerMissing,
    /// A follower keeps failing to point its address to the destination, which is active.
    FollowerBehind,
    /// A group's members on the standby make no progress in a topic that has a read fence.
    GroupFenced,
    /// A group's client would deliver the control records of a copy as messages.
    ControlRecords,
}

/// What must be read to detect a difference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Area {
    Partitions,
    Groups,
    /// Facts that only the mirror's own processes can read.
    Jobs,
}

impl DifferenceKind {
    pub const fn area(self) -> Area {
        match self {
            Self::NoLeader
            | Self::LeaderUnresponsive
            | Self::Unreplicated
            | Self::OpenTransaction
            | Self::LogStartsLate
            | Self::LogBehind
            | Self::LogAhead
            | Self::ReplicasOutOfSync => Area::Partitions,
            Self::GroupOnStandby
            | Self::GroupOnBoth
            | Self::GroupFenced
            | Self::ControlRecords
            | Self::OffsetMissing
            | Self::OffsetAhead
            | Self::OffsetBehind => Area::Groups,
            Self::Config
            | Self::Acl
            | Self::JobFailed
            | Self::GroupsHidden
            | Self::FinalConfigs
            | Self::UnmirroredInput
            | Self::TopicFailed
            | Self::BatchLimit
            | Self::FollowerMissing
            | Self::FollowerBehind
            | Self::ProducerIds => Area::Jobs,
        }
    }
}

/// The thing that differs. The same kind of difference in several partitions of a topic has one
/// subject.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    pub kind: DifferenceKind,
    pub topic: Option<Arc<str>>,
    /// The group, the config, the ACL or the job.
    pub name: Option<Arc<str>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotedDifference {
    /// The difference has lasted longer than the sync jobs need to resolve it.
    pub is_lasting: bool,
    /// When `detail` was observed, in milliseconds since 1970.
    pub noted_ms: i64,
    /// The values on both clusters, in words. Only a failed topic has a code.
    pub detail: Reason,
}

pub type NotedDifferences = BTreeMap<Subject, NotedDifference>;

/// The maximum number of subjects of one kind, so that all differences fit into one record of the
/// state topic.
pub const NOTED_OF_KIND: usize = 50;
