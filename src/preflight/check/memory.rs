//! The part of `truemirror check` that recommends how much memory to give each process, from
//! `limits.memory` and the number of mirrored partitions. The formula is in [`container_bytes`].

use truemirror_config::Config;
use truemirror_coordinator::TopicSelector;
use truemirror_domain::memory::container_bytes;
use truemirror_terminal::output::counted;

use super::report::CheckReport;
use crate::survey::Connected;

/// The number of partitions that the mirror selects at its source.
pub(super) fn selected_partitions(selector: &TopicSelector, source: &Connected) -> usize {
    let topics = selector.selected(&source.listing).into_iter();
    topics.map(|(_, topic)| topic.partitions.len()).sum()
}

/// Adds the row with the recommendation. `partition_counts` has a number for each mirror whose
/// source has responded. If one is missing, there is no row, because the recommendation would be
/// too small.
pub(super) fn check(config: &Config, partition_counts: &[usize], report: &mut CheckReport) {
    if partition_counts.len() < config.mirrors.len() {
        return;
    }

    let partitions = partition_counts.iter().sum();
    let mebibytes = container_bytes(config.limits.memory_bytes, partitions).div_ceil(1 << 20);
    let found = format!(
        "give each process {mebibytes} MiB for {}",
        counted(partitions, "partition")
    );
    report.ok("memory", found);
}
