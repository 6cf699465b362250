//! The topics and groups of a mirror, and the cluster on which each of them works. Their JSON is
//! the output of `describe --groups --json` and of `/api/v1/applications`. Must not make a finding.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use truemirror_domain::state_topic::group_records::OffsetsByPartition;

/// The applications of a mirror and of its pair.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Applications {
    pub mirror: String,
    pub topics: Vec<MirroredTopic>,
    /// The selected groups that read one of `topics`.
    pub groups: Vec<Group>,
    /// The sets of several topics that should move together.
    pub sets: Vec<Vec<String>>,
    /// Why groups may be missing.
    pub errors: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MirroredTopic {
    pub name: String,
    /// `None` in a conflict.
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
    /// By each cluster on which the group has members. The list is empty for a share group or a
    /// streams group.
    pub members: BTreeMap<String, Vec<GroupMember>>,
    pub topics: Vec<ConsumedTopic>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupMember {
    pub client_id: String,
    pub host: String,
}

/// A topic of a group. It has only its name unless it is mirrored and has an active cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ConsumedTopic {
    pub name: String,
    pub active: Option<String>,
    /// This and the next fields are those of `GroupPosition`.
    pub reads_on: Option<String>,
    pub lag: Option<i64>,
    pub behind: Option<i64>,
}
