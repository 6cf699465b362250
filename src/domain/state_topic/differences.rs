//! The differences between source and destination, such as a lagging log or a missing consumer
//! offset, that a mirror periodically records in the state topic. Both sites can then report them
//! even if the source is unreachable. `comparison` finds them.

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
    LogStartsLate,
    LogBehind,
    LogAhead,
    ReplicasOutOfSync,
    /// A group's offsets cannot be synced, because it has members on the destination.
    GroupOnStandby,
    /// A group has members on both clusters for the same topic.
    GroupOnBoth,
    OffsetMissing,
    OffsetAhead,
    OffsetBehind,
    Config,
    Acl,
    JobFailed,
    /// The source does not let truemirror describe all selected groups.
    GroupsHidden,
    /// The destination would not accept the config changes that end a switch.
    FinalConfigs,
    /// A synced group also reads a topic that is not mirrored. The subject's name is that topic.
    UnmirroredInput,
    /// truemirror cannot prepare a topic, and keeps retrying. The subject's name is that topic, and
    /// the detail is the reason in its stored form.
    TopicFailed,
    /// The destination does not accept the source's `max.message.bytes`.
    BatchLimit,
    /// The standby's producer IDs are not proved to be above those of the active cluster.
    ProducerIds,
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
            | Self::ProducerIds => Area::Jobs,
        }
    }
}

/// The thing that differs. All partitions of a topic share a subject.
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
    /// The time of `detail`, in milliseconds since 1970.
    pub noted_ms: i64,
    /// The values on both clusters, in words.
    pub detail: String,
}

pub type NotedDifferences = BTreeMap<Subject, NotedDifference>;

/// The maximum number of subjects of one kind, so that all differences fit into one record.
pub const NOTED_OF_KIND: usize = 50;
