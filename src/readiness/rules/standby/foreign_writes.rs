//! The readiness rule that detects a producer writing to the standby. If a mirrored partition is
//! ahead of its source, it checks whether a client wrote the first extra record. The mirror itself
//! would notice only at its next metadata refresh.

use std::sync::Arc;

use truemirror_domain::comparison::ClusterDifference;
use truemirror_domain::reasons::Code;
use truemirror_domain::seen::Unread;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::differences::DifferenceKind;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::types::TopicPartition;

use crate::facts::mirror::MirrorFacts;
use crate::rules::unchecked::{Check, Unchecked};
use crate::verdict::{Finding, Severity};

/// The maximum number of logs that one report reads.
const MAX_READS: usize = 8;

const FOREIGN_WRITES: Check = Check {
    severity: Severity::Wait,
    subject: "who has written the last records on the standby",
};

/// Returns the records whose writer must be checked. For each of the first few topics with a
/// MIRRORING partition that is ahead, this is the first offset beyond the source's end offset.
pub(crate) fn unexplained_records(
    facts: &MirrorFacts<'_>,
    of_logs: &[ClusterDifference],
) -> Vec<(TopicPartition, i64)> {
    let mut records: Vec<_> = of_logs
        .iter()
        .filter_map(|one| one.offsets_of(DifferenceKind::LogAhead))
        .filter(|(name, _)| {
            facts.active_at_source.contains(&name.topic)
                && facts.state_of(name) == PartitionState::Mirroring
        })
        .map(|(name, offsets)| (name, offsets.start))
        .collect();

    records.dedup_by_key(|(name, _)| Arc::clone(&name.topic));
    records.truncate(MAX_READS);
    records
}

pub(crate) fn foreign_write_findings(
    facts: &MirrorFacts<'_>,
    of_logs: &[ClusterDifference],
    unchecked: &mut Unchecked,
) -> Vec<Finding> {
    let records = unexplained_records(facts, of_logs).into_iter();
    records
        .filter_map(|(name, offset)| {
            unchecked.known_of(
                FOREIGN_WRITES,
                &name.topic,
                foreign_write_at(facts, &name, offset),
            )?
        })
        .collect()
}

fn foreign_write_at(
    facts: &MirrorFacts<'_>,
    partition: &TopicPartition,
    offset: i64,
) -> Result<Option<Finding>, Unread> {
    if !*facts.details.foreign_writes.require(partition)? {
        return Ok(None);
    }

    let BySide {
        source,
        destination,
    } = facts.names();
    let text = format!("a producer wrote to {partition} on {destination} at offset {offset}");
    let remedy = format!(
        "move this producer to {source}; on_divergence determines what happens to its records"
    );
    let finding = Finding::new(Severity::Blocker, Code::ForeignWriter, text, remedy);
    Ok(Some(finding.about([&partition.topic])))
}
