//! The part of `truemirror check` that recommends how much memory to give each process, from
//! `limits.memory` and what the mirrors select. The formula is in [`container_bytes`].

use truemirror_config::Config;
use truemirror_coordinator::TopicSelector;
use truemirror_domain::memory::{Workload, container_bytes};
use truemirror_domain::topics::desired::max_message_bytes;
use truemirror_terminal::output::counted;

use super::report::CheckReport;
use crate::survey::Connected;
use crate::survey::topics::{MirrorTopics, TopicPlan};

/// The number of partitions that the mirror selects at its source.
pub(super) fn selected_partitions(selector: &TopicSelector, source: &Connected) -> usize {
    let topics = selector.selected(&source.listing).into_iter();
    topics.map(|(_, topic)| topic.partitions.len()).sum()
}

/// The largest batch that the source accepts for a topic that is or will be mirrored.
pub(super) fn largest_batch(planned: &MirrorTopics) -> usize {
    let limits = planned.values().filter_map(|topic| match &topic.plan {
        TopicPlan::Create { source, .. } | TopicPlan::Keep { source, .. } => {
            max_message_bytes(&source.effective)?.try_into().ok()
        }
        _ => None,
    });
    limits.max().unwrap_or(0)
}

/// Adds the row with the recommendation. `workloads` has an entry for each mirror whose
/// source has responded. If one is missing, there is no row, because the recommendation would be
/// too small.
pub(super) fn check(config: &Config, workloads: &[Workload], report: &mut CheckReport) {
    if workloads.len() < config.mirrors.len() {
        return;
    }

    let mirrors = || workloads.iter();
    let total = Workload {
        partitions: mirrors().map(|mirror| mirror.partitions).sum(),
        groups: mirrors().map(|mirror| mirror.groups).sum(),
        batch_bytes: mirrors()
            .map(|mirror| mirror.batch_bytes)
            .max()
            .unwrap_or(0),
    };
    let mebibytes = container_bytes(config.limits.memory_bytes, total).div_ceil(1 << 20);
    let found = format!(
        "give each process {mebibytes} MiB for {}",
        counted(total.partitions, "partition")
    );
    report.ok("memory", found);
}
