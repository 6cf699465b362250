//! The offsets and configs of groups that `run` would change. Must not change a group.

mod configs;
mod offsets;

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::state_topic::group_records::OffsetsByPartition;

use super::existing::Restarts;
use super::rows::Row;
use crate::survey::topics::MirrorTopics;
use crate::survey::{self, Pair};

/// The rows of all groups.
pub(super) async fn rows(pair: &Pair<'_>, topics: &MirrorTopics, restarts: Restarts) -> Vec<Row> {
    let mut inherited = inheriting_topics(pair, restarts.continued).await;
    inherited.extend(restarts.truncated);

    let mut rows = offsets::rows(pair, topics, inherited, &restarts.deleted).await;
    if pair.mirror.groups.sync && super::topics::any_is_active(topics) {
        rows.extend(configs::rows(pair).await);
    }
    rows
}

/// The `continued` topics whose commits at the destination `run` inherits. They have no new ends.
async fn inheriting_topics(
    pair: &Pair<'_>,
    mut continued: Vec<Arc<str>>,
) -> BTreeMap<Arc<str>, OffsetsByPartition> {
    let mirror = pair.mirror.name.as_str().into();
    continued.retain(|topic| {
        let known = pair.states.topic(&mirror, topic);
        known.is_none_or(|known| known.was_with_clients())
    });
    if !pair.mirror.groups.sync || continued.is_empty() {
        return BTreeMap::new();
    }

    let source_states = survey::state::read(&pair.config.state, pair.source).await;
    let source_states = source_states.unwrap_or_default();
    continued.retain(|topic| {
        let source_id = pair.source.metadata.topic_id(topic);
        let destination_id = pair.destination.metadata.topic_id(topic);
        source_states.has_copied_into(topic, source_id)
            || pair.states.has_copied_into(topic, destination_id)
    });

    let without_ends = |topic| (topic, OffsetsByPartition::new());
    continued.into_iter().map(without_ends).collect()
}
