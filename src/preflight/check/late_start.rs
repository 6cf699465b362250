//! The part of `truemirror check` that covers `mirror.topics.start`, which lets new topics be
//! mirrored from a later offset than the earliest. It reports how many offsets would be skipped,
//! and warns if compacted topics would be missing keys. The start offsets are not saved.

use std::sync::Arc;

use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::late_start::Start;
use truemirror_domain::topics::desired::tombstones_kept;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::admin::effective;
use truemirror_kafka::offsets::OffsetKind;
use truemirror_kafka::offsets::late_start::first_offsets;
use truemirror_kafka::offsets::log_ends::topic_ends;

use super::CheckReport;
use crate::check::report::some;
use crate::survey::MirrorClusters;
use crate::survey::topics::configs;

/// Must run before any other check reads the source's logs, because it makes those reads begin at
/// the start offsets.
pub(super) async fn check(clusters: &MirrorClusters<'_>, start: Start, report: &mut CheckReport) {
    let source = clusters.source;
    let source_metadata = Arc::clone(&source.listing);
    let destination_metadata = Arc::clone(&clusters.destination.listing);
    let selected = clusters
        .selected()
        .into_iter()
        .map(|(name, _)| Arc::clone(name));
    let names: Vec<_> = selected
        .filter(|name| !destination_metadata.topics.contains_key(name))
        .collect();
    if start == Start::Earliest || names.is_empty() {
        return;
    }

    let beginning = clusters
        .states
        .beginning(&clusters.mirror.name.as_str().into(), start);
    let planned = first_offsets(
        &source.cluster,
        &source_metadata,
        &names,
        start,
        beginning.as_ref(),
    )
    .await;
    let starts = topic_ends(
        &source.cluster,
        &source_metadata,
        &names,
        OffsetKind::LogStart,
    )
    .await;
    let by_topic = planned
        .iter()
        .filter_map(|(name, offsets)| Some(offsets.values().zip(starts.get(name)?.values())));
    let left_out = by_topic
        .flatten()
        .map(|(first, start)| first.saturating_sub(*start).max(0))
        .fold(0, i64::saturating_add);
    report.ok(
        "start",
        format!(
            "mirroring of {} would skip the oldest {left_out} offsets",
            some(&names)
        ),
    );

    // A topic that is mirrored in full keeps all its keys.
    let mut late_names = names;
    late_names.retain(|name| {
        let offsets = planned.get(name);
        beginning.is_none()
            || offsets.is_none_or(|offsets| offsets.values().any(|first| *first > 0))
    });
    let mut compacted = configs(source, &late_names).await;
    compacted.retain(|_, described| {
        described
            .as_ref()
            .is_ok_and(|configs| tombstones_kept(&effective(configs)).is_some())
    });
    if !compacted.is_empty() {
        let found = format!(
            "these compacted topics would be missing keys on the destination: {}",
            some(&Vec::from_iter(compacted.keys()))
        );
        report.warn(
            "start",
            found,
            "use a separate mirror without mirror.topics.start for these topics",
        );
    }

    let states = clusters.states.clone();
    let first_offset = move |name: &TopicPartition| match planned.get(&name.topic) {
        Some(offsets) => offsets.get(&name.partition).copied().unwrap_or(0),
        None => {
            let topic_ids = BySide {
                source: source_metadata.topic_id(&name.topic),
                destination: destination_metadata.topic_id(&name.topic),
            };
            states.first_offset(name, topic_ids)
        }
    };
    source
        .cluster
        .view()
        .set_first_offsets(Box::new(first_offset));
}
