//! Consumers that still subscribe to a deleted topic make its undo unsafe. When the topic is
//! mirrored back, they start on it at once, at `auto.offset.reset`. Their old offsets cannot be
//! synced first, because Kafka rejects offset commits from outside a group that has members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::names::abridged;

/// The maximum number of topics, and of groups, that a message names.
const NAMED: usize = 10;

/// The result of a fresh read of the source's consumer groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WaitingConsumers {
    /// The name of the source.
    pub cluster: String,
    /// The subscribing groups of each deleted topic that has any, quoted for a message.
    pub groups: BTreeMap<Arc<str>, BTreeSet<String>>,
}

impl WaitingConsumers {
    /// Returns why a failover is rejected, if consumers are waiting for a topic that it names.
    pub fn rejection(&self, is_named: impl Fn(&Arc<str>) -> bool) -> Option<String> {
        let named = || self.groups.iter().filter(|(topic, _)| is_named(topic));
        let topics: Vec<_> = named().map(|(topic, _)| topic).collect();
        if topics.is_empty() {
            return None;
        }

        let groups: BTreeSet<_> = named().flat_map(|(_, groups)| groups).collect();
        let noun = if groups.len() == 1 { "group" } else { "groups" };
        let cluster = &self.cluster;
        Some(format!(
            "consumers on {cluster} are waiting for {}, which someone deleted there. Once it is \
             mirrored back, they would start without their offsets, and skip or repeat records. \
             Nothing was changed.\n\
             Stop the consumers of {noun} {} on {cluster}, and run this command again. A consumer \
             that was killed stays in its group until its session times out.",
            abridged(&topics, NAMED),
            abridged(&Vec::from_iter(groups), NAMED)
        ))
    }
}
