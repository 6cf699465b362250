//! The part of `truemirror check` that covers tiered storage. It warns if a topic is tiered on the
//! source but not on the destination, which then needs more disk. It also reports topics that are
//! tiered on the destination. In those topics, a takeover can neither skip offsets nor truncate
//! uploaded records.

use truemirror_domain::topics::tiering::{TIERING_PATTERNS, is_tiered};
use truemirror_kafka::admin::tiering::TieredStorage;

use super::report::{CheckReport, some};
use crate::survey::MirrorClusters;
use crate::survey::topics::{MirrorTopics, TopicPlan};

const CHECK: &str = "tiered storage";

pub(super) async fn check(
    clusters: &MirrorClusters<'_>,
    planned: &MirrorTopics,
    report: &mut CheckReport,
) {
    let storage = TieredStorage::of(&clusters.destination.cluster);

    let mut tiered_copies = Vec::new();
    for (name, topic) in planned {
        let (TopicPlan::Create { source, .. } | TopicPlan::Keep { source, .. }) = &topic.plan
        else {
            continue;
        };

        if topic.has_tiered_copy() {
            tiered_copies.push(name);
        } else if is_tiered(&source.effective) {
            let found = format!(
                "{name} has remote.storage.enable=true, but the mirrored topic is not tiered"
            );
            let remedy = remedy(clusters, storage.is_enabled().await);
            report.warn(CHECK, found, remedy).about(name);
        }
    }
    if tiered_copies.is_empty() {
        return;
    }

    let found = format!(
        "these mirrored topics are tiered, so a takeover can neither fill them nor truncate \
         uploaded records: {}",
        some(&tiered_copies)
    );
    if clusters.config.destination.takeover.is_some() {
        let remedy =
            "allow time for writing fillers, and use on_divergence = \"recreate\" for repairs";
        report.warn(CHECK, found, remedy);
    } else {
        report.ok(CHECK, found);
    }
}

fn remedy(clusters: &MirrorClusters<'_>, has_tiered_storage: Option<bool>) -> String {
    let destination = clusters.destination.name();
    let disks = format!("size the disks on {destination} for the whole topic");
    if has_tiered_storage == Some(false) {
        return disks;
    }

    let excluded = clusters.mirror.topics.config_exclude.texts();
    let others = Vec::from_iter(excluded.filter(|pattern| !TIERING_PATTERNS.contains(pattern)));
    format!(
        "{disks}, or use its tiered storage. A takeover cannot fill a tiered topic. In \
         [mirror.topics], do not exclude remote.* or local.retention.*:\n\
         config_exclude = {others:?}"
    )
}
