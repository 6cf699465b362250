//! The JSON output of `describe --groups --json` and `/api/v1/applications`: a mirror's topics and
//! consumer groups, and the cluster on which each is currently active. `rules::consumers` fills
//! it in.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use truemirror_domain::state_topic::group_records::OffsetsByPartition;

/// The applications of a mirror, and of the reverse mirror if there is one.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Applications {
    pub mirror: String,
    pub topics: Vec<MirroredTopic>,
    /// The selected groups that read one of `topics`.
    pub groups: Vec<Group>,
    /// Sets of two or more topics that should move to the other cluster together, because the same
    /// groups consume them, or the same producers write to them.
    pub sets: Vec<Vec<String>>,
    /// Why the list of groups may be incomplete.
    pub errors: Vec<String>,
    /// Why `sets` may lack the topics that a producer ties together.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub producer_errors: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MirroredTopic {
    pub name: String,
    /// The cluster that the topic's clients should use. `None` if both clusters have become active
    /// for it.
    pub active: Option<String>,
    /// `truemirror finish` has ended its mirroring.
    pub is_finished: bool,
    /// The high watermarks, by cluster and partition.
    pub end_offsets: BTreeMap<String, OffsetsByPartition>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Group {
    pub name: String,
    /// Keyed by each cluster on which the group has members. The list is empty for a share group or
    /// a streams group.
    pub members: BTreeMap<String, Vec<GroupMember>>,
    pub topics: Vec<ConsumedTopic>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupMember {
    pub client_id: String,
    pub host: String,
}

/// A topic that a group consumes. Only `name` is set unless the topic is mirrored and has an active
/// cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ConsumedTopic {
    pub name: String,
    pub active: Option<String>,
    /// The cluster on which the group consumes the topic.
    pub reads_on: Option<String>,
    /// The group's total lag on the active cluster; `None` if the end offsets are unknown.
    pub lag: Option<i64>,
    /// How far its offsets on the other cluster are behind; `None` if one is missing there.
    pub behind: Option<i64>,
}
