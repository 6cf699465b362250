//! Says how much memory a process needs. Must not know the rule: [`container_bytes`] does.

use truemirror_config::{Config, Mirror};
use truemirror_domain::memory::container_bytes;
use truemirror_domain::topics::desired::may_be_mirrored;

use super::report::CheckReport;
use crate::output::counted;
use crate::survey::Connected;

/// The number of partitions that the mirror selects at its source.
pub(super) fn partitions(mirror: &Mirror, source: &Connected) -> usize {
    let topics = source.metadata.topics.iter().filter(|(name, topic)| {
        mirror.topics.filter.matches(name) && may_be_mirrored(name, topic.is_internal)
    });
    topics.map(|(_, topic)| topic.partitions.len()).sum()
}

/// `partitions` has a number for each mirror whose source has responded. Without all of them, the size would be too small.
pub(super) fn check(config: &Config, partitions: &[usize], report: &mut CheckReport) {
    if partitions.len() < config.mirrors.len() {
        return;
    }
    let partitions = partitions.iter().sum();
    let mebibytes = container_bytes(config.limits.memory_bytes, partitions).div_ceil(1 << 20);
    let found = format!(
        "give each process {mebibytes} MiB for {}",
        counted(partitions, "partition")
    );
    report.ok("memory", "all", found);
}
