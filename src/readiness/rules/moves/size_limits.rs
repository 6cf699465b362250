//! The readiness rule for topics whose `retention.bytes` was raised by a switch or failover. A
//! mirrored log can be larger than its source, because of its fillers, so the original limit could
//! delete records too early. The rule tells the operator when the limit can be lowered again
//! without losing records.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::gate::Destruction;
use truemirror_domain::reasons::Code;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::size_limit::RaisedLimit;
use truemirror_domain::topics::size_limit::RETENTION_BYTES;
use truemirror_domain::types::TopicPartition;

use crate::facts::mirror::MirrorFacts;
use crate::rules::unchecked::{Check, Unchecked};
use crate::rules::words::{for_command, in_words, rest_notice};
use crate::verdict::{Finding, Severity};

const RAISED_LIMITS: Check = Check {
    severity: Severity::Note,
    subject: "whether retention.bytes is still raised",
};

pub(crate) type RaisedLimits = BTreeMap<Arc<str>, RaisedLimit>;

/// Returns the limits that this mirror has raised, for the topics that are now active on `side`.
/// That can be the source: with mirrors in both directions, a raised limit is synced to the other
/// cluster like any other config. So it must be lowered on the cluster that is active now,
/// whichever site raised it.
pub(crate) fn raised_limits(facts: &MirrorFacts<'_>, side: Side) -> RaisedLimits {
    let mut limits = facts.states.raised_limits(facts.mirror);
    limits.retain(|name, limit| {
        let is_same_topic = limit
            .log_ends
            .of_topic(facts.topic_ids(name).destination)
            .is_some();
        is_same_topic
            && facts.active_side_of(name) == Some(side)
            && facts.cluster(side).listed_topic(name).is_some()
    });
    limits
}

pub(crate) fn size_limit_findings(
    facts: &MirrorFacts<'_>,
    unchecked: &mut Unchecked,
) -> Vec<Finding> {
    let sides = [Side::Destination, Side::Source].into_iter();
    sides
        .flat_map(|side| findings_at(facts, side, unchecked))
        .collect()
}

fn findings_at(facts: &MirrorFacts<'_>, side: Side, unchecked: &mut Unchecked) -> Vec<Finding> {
    // A limit is no longer reported once the topic's administrator has set any other value.
    let mut limits = raised_limits(facts, side);
    limits.retain(|name, limit| {
        unchecked.known_of(
            RAISED_LIMITS,
            name,
            facts.config(side, name, RETENTION_BYTES),
        ) == Some(limit.raised)
    });

    let (free, waiting): (RaisedLimits, RaisedLimits) = limits
        .into_iter()
        .partition(|(name, limit)| can_be_lowered(facts, side, name, limit));
    let findings = [
        waiting_finding(facts, side, &waiting),
        lowerable_finding(facts, side, &free),
    ];
    findings.into_iter().flatten().collect()
}

fn waiting_finding(facts: &MirrorFacts<'_>, side: Side, limits: &RaisedLimits) -> Option<Finding> {
    let (first, limit) = limits.first_key_value()?;
    let (index, end) = limit.log_ends.offsets.first_key_value()?;
    let topics: Vec<_> = limits.keys().cloned().collect();

    let text = format!(
        "truemirror has raised retention.bytes of {} on {}, because a mirrored topic can be \
         larger than its source\n\
         {first} has {} instead of {}",
        in_words(&topics),
        facts.cluster(side).name(),
        limit.raised,
        limit.original
    );
    let remedy = format!(
        "keep this value until retention has removed the mirrored records, such as those of \
         {first}-{index} below offset {end}. This note will then show the command that lowers \
         it"
    );
    Some(Finding::new(Severity::Note, Code::RetentionRaised, text, remedy).about(topics))
}

fn lowerable_finding(
    facts: &MirrorFacts<'_>,
    side: Side,
    limits: &RaisedLimits,
) -> Option<Finding> {
    let topics: Vec<_> = limits.keys().cloned().collect();
    if topics.is_empty() {
        return None;
    }

    let active = facts.cluster(side);
    let text = format!(
        "retention.bytes of {} on {} can be restored to its original value",
        in_words(&topics),
        active.name()
    );
    let tools = &active.tools;
    let commands = limits
        .iter()
        .take(for_command(&topics).len())
        .map(|(name, limit)| {
            let alter = tools.topic_configs("--alter", name);
            format!("{alter} --add-config {RETENTION_BYTES}={}", limit.original)
        });
    let remedy = format!(
        "lower it:\n{}{}",
        Vec::from_iter(commands).join("\n"),
        rest_notice(topics.len())
    );
    Some(Finding::new(Severity::Note, Code::RetentionRaised, text, remedy).about(topics))
}

/// The raised limit is needed until retention has removed, from each oversized partition, the
/// records that it had when mirroring stopped.
fn can_be_lowered(
    facts: &MirrorFacts<'_>,
    side: Side,
    topic: &Arc<str>,
    limit: &RaisedLimit,
) -> bool {
    let are_fillers_gone = limit.log_ends.offsets.iter().all(|(index, end)| {
        let log = facts.log(side, &TopicPartition::of(topic, *index));
        log.is_ok_and(|log| log.start() >= end)
    });

    let lowering = Destruction::SizeLimit {
        limit: limit.original,
        needed: if are_fillers_gone {
            limit.original
        } else {
            limit.raised
        },
    };
    lowering.clearance().is_some()
}
