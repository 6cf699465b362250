//! Counts a mirror's partitions by state (MIRRORING, FAILED and so on) for the readiness report.
//! The states come from the state topic on the destination. In a pair, both sites read that topic,
//! so the active site can count them without asking a process at the standby.

use std::collections::BTreeSet;

use truemirror_domain::reasons::Reason;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::values::{MirrorPartition, PartitionValue};

use super::TopicSurvey;
use super::causes::UnreadyCause;
use crate::facts::mirror::MirrorFacts;
use crate::verdict::PartitionCounts;

/// Returns `None` until the state topic has been read.
pub(crate) fn count_partitions(
    facts: &MirrorFacts<'_>,
    survey: &TopicSurvey,
) -> Option<PartitionCounts> {
    if !facts.states.is_loaded() {
        return None;
    }
    let records = facts.states.partitions_of(facts.mirror);
    let unprepared = survey.topics_with(|cause| matches!(cause, UnreadyCause::Unprepared(_)));

    let mut counts = PartitionCounts::default();
    for name in survey
        .moving
        .iter()
        .chain(survey.without_original())
        .collect::<BTreeSet<_>>()
    {
        // The source may have partitions that are not mirrored yet. If it is unreachable or has
        // lost the topic, fall back to the destination's partitions.
        let listed = facts
            .source
            .listed_topic(name)
            .or_else(|| facts.destination.listed_topic(name));
        for index in listed.into_iter().flat_map(|topic| topic.partitions.keys()) {
            let record = records.get(&MirrorPartition::new(facts.mirror, name, *index));
            let state = if unprepared.contains(name) {
                PartitionState::Failed
            } else {
                record.map(PartitionValue::shown_state).unwrap_or_default()
            };
            *counts.by_state.entry(state.to_string()).or_default() += 1;
            counts.under_repair += usize::from(record.is_some_and(is_under_repair));
        }
    }

    for _ in facts.states.unreplaced_partitions(facts.mirror) {
        let failed = PartitionState::Failed.to_string();
        *counts.by_state.entry(failed).or_default() += 1;
    }
    Some(counts)
}

fn is_under_repair(record: &PartitionValue) -> bool {
    let reason = record.reason.as_deref();
    record.state == PartitionState::Failed && reason.is_some_and(Reason::is_repaired_automatically)
}
