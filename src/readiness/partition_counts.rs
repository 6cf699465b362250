//! Counts the partitions of a mirror by their recorded states. Both sites of a pair read these
//! records, so the active site knows them without a process of the standby.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::values::{MirrorPartition, PartitionValue};
use truemirror_wire::reason_text;

use crate::view::MirrorView;

/// The partitions of the topics that a switch would move.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PartitionCounts {
    /// By the name of the state. A partition without a record is UNKNOWN.
    pub by_state: BTreeMap<String, usize>,
    /// The FAILED partitions whose repair goes on without an operator.
    pub under_repair: usize,
}

impl MirrorView<'_> {
    /// `None` until the state topic is read.
    pub(crate) fn count_partitions(&self, topics: &[String]) -> Option<PartitionCounts> {
        if !self.states.is_loaded() {
            return None;
        }
        // The source can have partitions without a copy. If it is silent, the copies must do.
        let listing = self.source.listing.value();
        let listing = listing.or_else(|| self.destination.listing.value())?;
        let records = self.states.partitions_of(self.mirror);

        let mut counts = PartitionCounts::default();
        for name in topics {
            let name: Arc<str> = name.as_str().into();
            let listed = listing.topics.get(&name).into_iter();
            for index in listed.flat_map(|topic| topic.partitions.keys()) {
                let record = records.get(&MirrorPartition::new(self.mirror, &name, *index));
                let state = record.map(PartitionValue::shown_state).unwrap_or_default();
                *counts.by_state.entry(state.to_string()).or_default() += 1;
                counts.under_repair += usize::from(record.is_some_and(is_under_repair));
            }
        }
        Some(counts)
    }
}

fn is_under_repair(record: &PartitionValue) -> bool {
    let reason = record.error_message.as_deref().map(reason_text::decode);
    record.state == PartitionState::Failed
        && reason.is_some_and(|reason| reason.is_repaired_unaided())
}
