//! The part of `truemirror check` that warns if mirroring in both directions would copy MirrorMaker
//! 2's prefixed topics, such as `east.orders`, back to the cluster that holds the originals. They
//! are not excluded automatically, because their names are the only evidence.

use std::sync::Arc;

use truemirror_domain::side::BySide;

use super::report::{CheckReport, some};
use crate::survey::MirrorClusters;

pub(super) fn check(clusters: &MirrorClusters<'_>, report: &mut CheckReport) {
    if clusters.mirror.pair.is_none() {
        return;
    }

    let BySide {
        source,
        destination,
    } = clusters.config.cluster_names(clusters.mirror);
    let prefix = format!("{destination}.");

    let at_destination = &clusters.destination.listing.topics;
    let would_return = |name: &&Arc<str>| {
        let has_original = name
            .strip_prefix(&prefix)
            .is_some_and(|original| at_destination.contains_key(original));
        has_original && !at_destination.contains_key(*name)
    };
    let selected = clusters.selected().into_iter().map(|(name, _)| name);
    let copies: Vec<_> = selected.filter(would_return).collect();
    if copies.is_empty() {
        return;
    }

    report.warn(
        "topics",
        format!(
            "these topics on {source} look like MirrorMaker 2's copies from {destination}, and the \
             pair would mirror them back: {}",
            some(&copies)
        ),
        clusters.mirror.topics.exclusion(copies),
    );
}
