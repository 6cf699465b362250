//! The request and the report of `truemirror finish`, which completes a migration by permanently
//! ending the mirroring of topics that have been switched.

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
    /// An earlier `finish` has already recorded all selected topics.
    pub is_recorded: bool,
    pub blockers: Vec<Finding>,
    pub warnings: Vec<Finding>,
    /// The sites that have not completed the finish.
    pub pending_sites: Vec<String>,
    /// A shell script that removes truemirror's topics, groups and ACLs from both clusters. It is
    /// empty until the finish is complete.
    pub leftovers: String,
    /// The topics that the command records as finished. They are not part of the JSON.
    #[serde(skip)]
    pub finished: Finished,
}

impl FinishReport {
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }
}
