//! The part of `truemirror plan` that covers consumer groups: the offsets and group configs that
//! `run` would change on the destination, including the offsets that it would reset when it repairs
//! a diverged topic.

mod configs;
mod offsets;

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::state_topic::group_records::OffsetsByPartition;
use truemirror_terminal::output::counted;

use super::existing::Restarts;
use super::moved_groups::MovedGroups;
use super::rows::{Action, Row};
use crate::survey::topics::MirrorTopics;
use crate::survey::{self, MirrorClusters};

/// The rows of all groups.
pub(super) async fn rows(
    clusters: &MirrorClusters<'_>,
    topics: &MirrorTopics,
    restarts: Restarts,
) -> Vec<Row> {
    let mut inherited = inheriting_topics(clusters, restarts.continued).await;
    inherited.extend(restarts.truncated);

    let mut rows = offsets::rows(clusters, topics, inherited, &restarts.deleted).await;
    add_moved_groups(clusters, &restarts.moved_groups, &mut rows);
    if clusters.mirror.groups.sync && super::topics::any_is_active(topics) {
        rows.extend(configs::rows(clusters).await);
    }
    rows
}

/// Adds to each group's row where the group resumes after the repairs.
fn add_moved_groups(clusters: &MirrorClusters<'_>, moved: &MovedGroups, rows: &mut Vec<Row>) {
    let mut without_row = moved.places.clone();
    let words = |places: &[String]| {
        format!(
            "after the repair, the group resumes at {}",
            places.join(", ")
        )
    };

    for row in rows.iter_mut() {
        if let Some(places) = without_row.remove(row.name.as_str()) {
            let separator = if row.remark.is_empty() { "" } else { "; " };
            row.remark = format!("{}{separator}{}", row.remark, words(&places));
        }
    }
    for (group, places) in without_row {
        let row = clusters.row(offsets::WHAT, &*group, Action::Commit);
        let offsets = counted(places.len(), "offset");
        rows.push(row.to(offsets).remark(words(&places)));
    }

    for group in moved.hidden() {
        if !rows.iter().any(|row| row.name == **group) {
            let grant = clusters
                .destination
                .tools
                .grant_denied(&["Read"], &["--group", group]);
            let row = clusters.row(offsets::WHAT, &**group, Action::ByHand);
            rows.push(row.remark(format!(
                "if it consumes a topic that is repaired, it may skip records; {grant}"
            )));
        }
    }
    if let Some(unknown) = &moved.unknown {
        let message = format!("groups whose offsets a repair would reset: {unknown}");
        rows.push(clusters.note(offsets::WHAT, Action::Unknown, message));
    }
}

/// Of the existing topics that `run` continues to mirror, returns those whose consumer offsets on
/// the destination it treats as its own, and may therefore rewind. These topics are not truncated,
/// so each maps to an empty set of new end offsets.
async fn inheriting_topics(
    clusters: &MirrorClusters<'_>,
    mut continued: Vec<Arc<str>>,
) -> BTreeMap<Arc<str>, OffsetsByPartition> {
    let mirror = clusters.mirror.name.as_str().into();
    continued.retain(|topic| {
        let known = clusters.states.topic(&mirror, topic);
        known.is_none_or(|known| known.belongs_to_clients())
    });
    if !clusters.mirror.groups.sync || continued.is_empty() {
        return BTreeMap::new();
    }

    let source_states = survey::state::read(&clusters.config.state, clusters.source).await;
    let source_states = source_states.unwrap_or_default();
    continued.retain(|topic| {
        let source_id = clusters.source.listing.topic_id(topic);
        let destination_id = clusters.destination.listing.topic_id(topic);
        source_states.has_copied_into(topic, source_id)
            || clusters.states.has_copied_into(topic, destination_id)
    });

    let without_ends = |topic| (topic, OffsetsByPartition::new());
    continued.into_iter().map(without_ends).collect()
}
