//! The offsets and configs of groups that `run` would change. Must not change a group.

mod configs;
mod offsets;

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::state_topic::group_records::OffsetsByPartition;

use super::existing::Restarts;
use super::moved_groups::MovedGroups;
use super::rows::{Action, Row};
use crate::survey::topics::MirrorTopics;
use crate::survey::{self, Pair};

/// The rows of all groups.
pub(super) async fn rows(pair: &Pair<'_>, topics: &MirrorTopics, restarts: Restarts) -> Vec<Row> {
    let mut inherited = inheriting_topics(pair, restarts.continued).await;
    inherited.extend(restarts.truncated);

    let mut rows = offsets::rows(pair, topics, inherited, &restarts.deleted).await;
    add_moved_groups(pair, &restarts.moved_groups, &mut rows);
    if pair.mirror.groups.sync && super::topics::any_is_active(topics) {
        rows.extend(configs::rows(pair).await);
    }
    rows
}

/// Says in the row of each group where it goes on after the repairs.
fn add_moved_groups(pair: &Pair<'_>, moved: &MovedGroups, rows: &mut Vec<Row>) {
    let mut without_row = moved.places.clone();
    let words =
        |places: &[String]| format!("after the repair, it resumes at {}", places.join(", "));

    for row in rows.iter_mut() {
        if let Some(places) = without_row.remove(row.name.as_str()) {
            let separator = if row.remark.is_empty() { "" } else { "; " };
            row.remark = format!("{}{separator}{}", row.remark, words(&places));
        }
    }
    for (group, places) in without_row {
        let row = pair.row(offsets::WHAT, &*group, Action::Commit);
        let offsets = format!("{} offsets", places.len());
        rows.push(row.to(offsets).remark(words(&places)));
    }

    for group in moved.hidden() {
        if !rows.iter().any(|row| row.name == **group) {
            let grant = pair.destination.tools.grant(&["Read"], &["--group", group]);
            let row = pair.row(offsets::WHAT, &**group, Action::ByHand);
            rows.push(row.remark(format!(
                "if it consumes a topic that is repaired, it may skip records; {grant}"
            )));
        }
    }
    if let Some(unknown) = &moved.unknown {
        let message = format!("groups whose offsets a repair would reset: {unknown}");
        rows.push(pair.note(offsets::WHAT, Action::Unknown, message));
    }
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
        let source_id = pair.source.listing.topic_id(topic);
        let destination_id = pair.destination.listing.topic_id(topic);
        source_states.has_copied_into(topic, source_id)
            || pair.states.has_copied_into(topic, destination_id)
    });

    let without_ends = |topic| (topic, OffsetsByPartition::new());
    continued.into_iter().map(without_ends).collect()
}
