//! Says how much memory a process needs. Must not know the rule: [`container_bytes`] does.

use truemirror_config::Config;
use truemirror_coordinator::TopicSelector;
use truemirror_domain::memory::container_bytes;
use truemirror_terminal::output::counted;

use super::report::CheckReport;
use crate::survey::Connected;

/// The number of partitions that the mirror selects at its source.
pub(super) fn partitions(selector: &TopicSelector, source: &Connected) -> usize {
    let topics = selector.selected(&source.metadata).into_iter();
    topics.map(|(_, topic)| topic.partitions.len()).sum()
}

/// `partitions` has a number for each mirror whose source has responded. Without all of them, the
/// size would be too small.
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
