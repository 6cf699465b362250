//! The part of `truemirror plan` that covers topics that were deleted or recreated on the source.
//! It says whether the destination's copy is kept, expires under `keep_deleted`, or is replaced.

use truemirror_domain::state_topic::unmirrored::UnmirroredCause;

use super::rows::{Action, Row, TOPIC};
use crate::survey::MirrorClusters;

pub(super) fn rows(clusters: &MirrorClusters<'_>) -> Vec<Row> {
    let mirror = clusters.mirror.name.as_str().into();
    let source = clusters.source.name();
    let keep_deleted = clusters
        .mirror
        .policy
        .keep_deleted
        .map(humantime::format_duration);

    let mut rows = Vec::new();
    for (topic, note) in clusters.states.unmirrored(&mirror) {
        let is_recreated = note.is_recreated(clusters.source.listing.id_of(&topic).is_some());
        let (action, remark) = match (is_recreated, &keep_deleted) {
            (true, Some(_)) => (
                Action::Recreate,
                format!(
                    "the topic was recreated on {source}: its old records are saved to a rescue \
                     topic, and the copy is replaced, unless truemirror status asks for approval"
                ),
            ),
            (true, None) => (
                Action::ByHand,
                format!(
                    "the topic was recreated on {source}: truemirror recover replaces its old copy"
                ),
            ),
            (false, _) if note.cause != UnmirroredCause::Deleted => continue,
            (false, Some(time)) => (
                Action::Remove,
                format!(
                    "the topic was deleted on {source}: its copy expires by keep_deleted ({time}), \
                     unless truemirror status says that it is kept"
                ),
            ),
            (false, None) => (
                Action::Leave,
                format!("the topic was deleted on {source}: its copy stays"),
            ),
        };
        rows.push(clusters.row(TOPIC, &*topic, action).remark(remark));
    }
    rows
}
