//! The request and the report of `truemirror finish`, which completes a migration by permanently
//! ending the mirroring of topics whose clients have moved to the other cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use truemirror_config::NamePatterns;
use truemirror_domain::state_topic::finished::Finished;

use crate::verdict::Finding;

/// The topics that the command names.
#[derive(Debug)]
pub struct FinishScope {
    pub names: BTreeSet<Arc<str>>,
    pub patterns: NamePatterns,
}

impl FinishScope {
    pub(crate) fn is_whole_mirror(&self) -> bool {
        self.names.is_empty() && self.patterns.texts().next().is_none()
    }

    pub(crate) fn has(&self, topic: &str) -> bool {
        self.is_whole_mirror() || self.names.contains(topic) || self.patterns.matches(topic)
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct FinishReport {
    /// The selected topics, by the cluster that stays active.
    pub active: BTreeMap<String, Vec<String>>,
    /// An earlier `truemirror finish` has already marked all selected topics as finished in the
    /// state topic.
    pub is_recorded: bool,
    pub blockers: Vec<Finding>,
    pub warnings: Vec<Finding>,
    /// The sites at which truemirror has not yet completed the command.
    pub pending_sites: Vec<String>,
    /// A shell script that removes truemirror's topics, groups and ACLs from both clusters. It is
    /// empty until all sites have completed the command.
    pub leftovers: String,
    /// The topics that the command marks as finished in the state topic. They are not part of the
    /// JSON.
    #[serde(skip)]
    pub finished: Finished,
}

impl FinishReport {
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }
}
