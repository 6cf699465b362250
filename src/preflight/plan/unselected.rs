//! The part of `truemirror plan` that lists mirrored topics that `mirror.topics` no longer selects.
//! Depending on `on_unselected`, `run` permanently stops mirroring them or keeps them read-only.
//! The state topic has all the facts, so no request is sent.

use truemirror_config::OnUnselected;
use truemirror_domain::state_topic::state::DesiredState;

use super::rows::{Action, Row, TOPIC};
use crate::survey::MirrorClusters;

/// Returns a row for each mirrored topic that is no longer selected.
pub(crate) fn rows(clusters: &MirrorClusters<'_>) -> Vec<Row> {
    let mirror = clusters.mirror.name.as_str();
    let selection = &clusters.mirror.topics;
    let mut topics = clusters.states.all_topics(&mirror.into());
    topics.retain(|name, topic| {
        topic.desired != DesiredState::Stopped && !selection.filter.matches(name)
    });

    let (action, message) = match selection.on_unselected {
        OnUnselected::Stop => (
            Action::Stop,
            "a running process that reloads this file stops the topic permanently, as truemirror \
             stop does; to prevent that, set mirror.topics.on_unselected = \"keep\"",
        ),
        OnUnselected::Keep => (
            Action::Leave,
            "it stays read-only and receives no records until it is selected again; truemirror \
             stop makes it writable",
        ),
    };

    let row = |name: &str| {
        let message = format!("mirror.topics does not select this mirrored topic: {message}");
        clusters.row(TOPIC, name, action).remark(message)
    };
    topics.keys().map(|name| row(name)).collect()
}
