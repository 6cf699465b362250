//! The readiness rule for a standby whose log start offset is higher than the active cluster's. A
//! formerly active cluster applies its own retention until mirroring to it begins, so it can delete
//! records that consumers still need.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use truemirror_domain::comparison::ClusterDifference;
use truemirror_domain::reasons::Code;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::differences::DifferenceKind;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::types::TopicPartition;

use crate::facts::mirror::MirrorFacts;
use crate::rules::consumers::skips::{Skip, accept_step};
use crate::rules::deletions::{Deletion, judge_deletion};
use crate::rules::unchecked::{Check, Unchecked};
use crate::rules::words::{group_list, in_words, repeatable_command, topics_of};
use crate::verdict::{Finding, Severity};

const READERS: Check = Check {
    severity: Severity::Wait,
    subject: "which groups need the records that the standby has deleted",
};

/// For each partition, the oldest offsets of the source that the destination no longer has.
pub(crate) type MissingOffsets = BTreeMap<TopicPartition, Range<i64>>;

/// Returns the missing offsets. FAILED partitions are left out, because they have a finding of
/// their own.
pub(crate) fn missing_first_offsets(
    facts: &MirrorFacts<'_>,
    of_logs: &[ClusterDifference],
) -> MissingOffsets {
    let late_starts = of_logs
        .iter()
        .filter_map(|one| one.offsets_of(DifferenceKind::LogStartsLate));
    late_starts
        .filter(|(name, _)| facts.state_of(name) != PartitionState::Failed)
        .collect()
}

/// Returns a blocker for the topics in which a group would skip records, and an "action needed"
/// finding for the others.
pub(crate) fn standby_start_findings(
    facts: &MirrorFacts<'_>,
    of_logs: &[ClusterDifference],
    unchecked: &mut Unchecked,
) -> Vec<Finding> {
    let missing = missing_first_offsets(facts, of_logs);
    if missing.is_empty() {
        return Vec::new();
    }

    let skips = skips_in(facts, &missing, unchecked);
    let skipped_topics = topics_of(skips.iter().map(|skip| &skip.partition));
    let (needed, mut others): (MissingOffsets, MissingOffsets) = missing
        .into_iter()
        .partition(|(name, _)| skipped_topics.binary_search(&name.topic).is_ok());

    // The source deletes only whole segments, so it can still have records that are past its
    // retention time. Nobody needs those on the standby.
    let has_expired =
        |name: &TopicPartition| facts.details.expired_starts.require(name) == Ok(&true);
    others.retain(|name, _| facts.may_have_been_writable(&name.topic) && !has_expired(name));

    let findings = [
        start_finding(facts, &needed, &skips),
        start_finding(facts, &others, &[]),
    ];
    findings.into_iter().flatten().collect()
}

fn skips_in(
    facts: &MirrorFacts<'_>,
    missing: &MissingOffsets,
    unchecked: &mut Unchecked,
) -> Vec<Skip> {
    let groups = facts.details.groups.source.all();

    let mut skips = Vec::new();
    for (group, state) in groups.filter_map(|group| unchecked.known(READERS, group)) {
        for (partition, committed) in state.committed_offsets() {
            if let Some(missing) = missing
                .get(&partition)
                .filter(|missing| committed < missing.end)
            {
                skips.push(Skip {
                    group: Arc::clone(group),
                    offsets: committed.max(missing.start)..missing.end,
                    partition,
                });
            }
        }
    }
    skips
}

fn start_finding(
    facts: &MirrorFacts<'_>,
    missing: &MissingOffsets,
    skips: &[Skip],
) -> Option<Finding> {
    let (first, first_offsets) = missing.first_key_value()?;
    let topics = topics_of(missing.keys());
    let BySide {
        source,
        destination,
    } = facts.names();

    let (severity, consequence, mut remedy) = if skips.is_empty() {
        (
            Severity::ActionNeeded,
            format!("{source} still retains these records"),
            format!("stay on {source} until retention has removed them"),
        )
    } else {
        let groups = group_list(skips.iter().map(|skip| &skip.group));
        (
            Severity::Blocker,
            format!(
                "these groups have not consumed them, and would skip them on {destination}: \
                 {groups}"
            ),
            format!(
                "stay on {source} until its groups have consumed these records\n{}",
                accept_step(facts, skips)
            ),
        )
    };
    let text = format!(
        "{destination} is missing the oldest records of {}\n\
         {first} starts at offset {} there, and at {} on {source}\n\
         {consequence}",
        in_words(&topics),
        first_offsets.end,
        first_offsets.start
    );
    let finding =
        |remedy| Finding::new(severity, Code::StandbyStartsLate, text, remedy).about(&topics);

    // Do not suggest deleting the topic until its partitions are mirroring. Before that, truemirror
    // may still find it diverged and recreate it anyway.
    if !missing
        .keys()
        .all(|name| facts.state_of(name) == PartitionState::Mirroring)
    {
        return Some(finding(remedy));
    }

    let deletion = judge_deletion(facts, Side::Destination, &topics);
    if let Deletion::Harmless { command } = &deletion {
        remedy.push_str(&format!(
            "\nor mirror the topic again from scratch, which leaves it without a standby for a \
             while: {command}\n\
             once it is FAILED, run: {}",
            repeatable_command(facts, "recover", &topics)
        ));
    }
    Some(deletion.marking(finding(remedy)))
}
