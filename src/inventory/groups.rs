//! Reads the offsets and the members of the groups of a cluster. Must not compare two clusters.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;

use truemirror_domain::comparison::GroupPositions;
use truemirror_domain::seen::Unread;
use truemirror_domain::state_topic::group_records::OffsetsByPartition;
use truemirror_kafka::cluster::tools::in_prose;
use truemirror_kafka::consumer_groups::offsets::is_retriable_group_error;
use truemirror_kafka::consumer_groups::readers::{ActiveGroup, active_groups};

use crate::cluster::ClusterInventory;

/// One group on one cluster.
#[derive(Clone, Debug, Default)]
pub struct GroupState {
    /// By topic. A topic that is only assigned to a member has no offsets.
    pub offsets: BTreeMap<Arc<str>, OffsetsByPartition>,
    /// `None` if the group has no members.
    pub active: Option<ActiveGroup>,
}

pub type GroupStates = BTreeMap<Arc<str>, GroupState>;

impl ClusterInventory {
    /// The committed offsets of the selected groups. They are known only if each coordinator
    /// responds.
    pub async fn group_offsets(
        &self,
        is_selected: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<BTreeMap<Arc<str>, GroupPositions>, Unread> {
        let groups = self
            .groups(is_selected)
            .await
            .map_err(|cause| self.incomplete(cause))?;

        let mut positions = BTreeMap::new();
        for (group, offsets) in groups.offsets {
            match offsets {
                Ok(offsets) => {
                    let offsets = offsets
                        .into_iter()
                        .map(|(name, committed)| (name, committed.offset));
                    positions.insert(group, offsets.collect());
                }
                Err(code) if is_retriable_group_error(code) => {
                    return Err(self.incomplete(format!("group {}: {code}", in_prose(&group))));
                }
                // The group is gone, or the job for the offsets reports a missing permission.
                Err(_) => {}
            }
        }
        Ok(positions)
    }

    /// The offsets and the members of the selected groups.
    #[truemirror_host::boxed]
    pub async fn group_states(
        &self,
        is_selected: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<GroupStates, Unread> {
        let mut states = GroupStates::new();
        for (group, positions) in self.group_offsets(is_selected).await? {
            let offsets = &mut states.entry(group).or_default().offsets;
            for (name, offset) in positions {
                offsets
                    .entry(name.topic)
                    .or_default()
                    .insert(name.partition, offset);
            }
        }

        let request_timeout = self.cluster.options().request_timeout;
        let reading = active_groups(&self.cluster, is_selected, request_timeout);
        let described = self
            .in_time(reading)
            .await
            .map_err(|cause| self.incomplete(cause))?;
        for (group, active) in described.map_err(|cause| self.incomplete(cause))? {
            let state = states.entry(group).or_default();
            for topic in active.topics() {
                state.offsets.entry(Arc::clone(topic)).or_default();
            }
            state.active = Some(active);
        }
        Ok(states)
    }

    fn incomplete(&self, cause: impl Display) -> Unread {
        Unread::Incomplete(format!("{}: {cause}", self.name()))
    }
}
