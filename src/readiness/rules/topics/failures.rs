//! Builds the readiness findings for FAILED partitions, which are no longer being mirrored. Either
//! truemirror is repairing them automatically, by removing the records in which the destination has
//! diverged, or an operator has to act. `topics` has already grouped the topics by cause.

use std::sync::Arc;

use truemirror_domain::reasons::{BlockedRepair, Code, Label, Reason};

use crate::facts::mirror::MirrorFacts;
use crate::rules::sites::processes::{has_no_process, run_step};
use crate::rules::words::{
    describe_command, for_command, in_words, repeatable_command, topic_command,
};
use crate::verdict::Finding;
use crate::verdict::Severity::Blocker;

pub(crate) fn repair_finding(facts: &MirrorFacts<'_>, topics: &[Arc<str>]) -> Finding {
    let text = format!(
        "{} has diverged from {} in {}, and is being repaired",
        facts.destination.name(),
        facts.source.name(),
        in_words(topics)
    );
    let remedy = if has_no_process(facts) {
        run_step(facts)
    } else {
        let describe = describe_command(facts);
        format!(
            "wait for the repair. If it needs approval, this message will say so. To follow \
             it, run: {describe}"
        )
    };
    Finding::new(Blocker, Code::PartitionFailed, text, remedy)
}

/// Builds the finding for topics that truemirror cannot create or configure on the destination.
/// truemirror retries these automatically, so the remedy does not ask for `truemirror recover`.
pub(crate) fn preparation_finding(
    facts: &MirrorFacts<'_>,
    partition: &str,
    reason: &Reason,
    topics: &[Arc<str>],
) -> Finding {
    Finding {
        remedy: "fix the cause; truemirror retries automatically".to_owned(),
        ..failure_finding(facts, partition, reason, topics)
    }
}

/// One finding for all `topics` that failed with the same code. `partition` and its `reason` serve
/// as the example.
pub(crate) fn failure_finding(
    facts: &MirrorFacts<'_>,
    partition: &str,
    reason: &Reason,
    topics: &[Arc<str>],
) -> Finding {
    let source = facts.source.name();
    let destination = facts.destination.name();

    let difference = reason.cause.as_ref().or(reason.label.as_ref());
    let step = if difference == Some(&Label::Known(Code::ForeignWriter)) {
        format!("move the producers from {destination} to {source}")
    } else {
        "fix the cause".to_owned()
    };
    let recovery = repeatable_command(facts, "recover", topics);
    let recover = format!("{step}, then retry: {recovery}");

    let is_in_production = facts.pairing.is_none() && facts.states.has_moved_topics(facts.mirror);
    let keep = format!(
        "if the applications are meant to use {destination}, make it active: {}",
        topic_command(facts, "failover", topics)
    );

    let was_never_mirrored = |topic| {
        let upstream = &facts.situation.upstream;
        upstream.was_never_mirrored(facts.states, topic, facts.topic_ids(topic))
    };

    let (cause, remedy) = match (reason.code(), reason.blocker.as_deref()) {
        (_, Some(BlockedRepair::Waits(blocker))) => (
            format!("{}\nthe repair is blocked: {blocker}", reason.facts),
            "if this persists, fix the cause; the repair then continues automatically".to_owned(),
        ),
        (Some(Code::RepairGivenUp), _) if facts.pairing.is_some() || is_in_production => (
            reason.message(),
            format!(
                "{step}, then review the records that the repair removes: {} --dry-run\n\
                 and approve the repair: {recovery}\n\
                 or, {keep}",
                topic_command(facts, "recover", for_command(topics))
            ),
        ),
        (Some(code), _) if code.rules().ends_by_repair => (
            reason.facts.clone(),
            format!("{step}; truemirror then repairs {destination}, or asks for approval here"),
        ),
        // The logs have diverged, and `on_divergence` allows no repair.
        _ if reason.remedy.is_some() && !reason.is(Code::RepairGivenUp) => {
            let repair = format!(
                "do not delete the topic on {destination} manually: it may have records that \
                 are missing on {source}\n\
                 set on_divergence = \"recreate\" or \"truncate\"; both save these records \
                 first unless rescue = false\n\
                 or {recover}"
            );
            let remedy = if topics.iter().all(was_never_mirrored) {
                format!(
                    "truemirror has never mirrored the topic of this name on {destination}, so it \
                     may belong to another application; leave it alone: {}\n\
                     if it is only an old copy, {repair}",
                    facts.setup.mirror.topics.exclusion(topics)
                )
            } else if is_in_production {
                format!("{keep}\notherwise, {repair}")
            } else {
                repair
            };
            (reason.facts.clone(), remedy)
        }
        _ => (reason.message(), recover),
    };

    let text = format!(
        "mirroring of {} from {source} to {destination} has failed\n\
         {partition} is FAILED: {cause}",
        in_words(topics)
    );
    Finding::new(Blocker, Code::PartitionFailed, text, remedy)
}
