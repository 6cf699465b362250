//! Writes the message and the remedy for topics that are not ready for a switch, for example
//! because they have failed, are paused or were deleted on one cluster. `topics` has grouped them
//! by cause, and each cause becomes one finding.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_coordinator::TopicSelector;
use truemirror_domain::reasons::Code;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::standing::TopicBlocker;
use truemirror_domain::state_topic::unmirrored::WipeExtent;
use truemirror_kafka::cluster::tools::quoted;

use super::causes::{Problem, UnreadyCause};
use super::deny_acls::with_deny_acls;
use super::failures::{failure_finding, preparation_finding, repair_finding};
use super::{AffectedTopics, TopicSurvey, unstarted_partitions};
use crate::facts::mirror::MirrorFacts;
use crate::facts::situation::TopicNames;
use crate::rules::deletions::{Deletion, judge_deletion};
use crate::rules::sites::processes::await_mirroring;
use crate::rules::unmirrored::recreated::replacement_finding;
use crate::rules::unmirrored::undo::{revived_on, unfinished_undo_finding};
use crate::rules::words::{
    TOPICS_IN_COMMAND, for_command, in_command, in_words, repeatable_command, rest_notice,
    topic_command,
};
use crate::verdict::Finding;
use crate::verdict::Severity::{ActionNeeded, Blocker, Note, Wait};

/// Leaves out the topics that have failed for a cause which one of the `known` findings explains.
pub(crate) fn topic_findings(
    facts: &MirrorFacts<'_>,
    survey: &TopicSurvey,
    known: &[Finding],
) -> Vec<Finding> {
    let is_explained = |problem: &Problem| {
        known
            .iter()
            .any(|one| problem.reason.code_name() == Some(&one.code))
    };

    let mut findings = Vec::new();
    for affected in survey
        .problems
        .values()
        .filter(|affected| !is_explained(&affected.first))
    {
        let AffectedTopics { first, topics } = affected;
        let mut by_undo: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for topic in topics {
            let is_undecided = first.cause == UnreadyCause::NoActiveCluster;
            let side = is_undecided.then(|| revived_on(facts, topic)).flatten();
            by_undo.entry(side).or_default().push(Arc::clone(topic));
        }

        for (side, topics) in &by_undo {
            let finding = side
                .and_then(|side| unfinished_undo_finding(facts, side, topics))
                .unwrap_or_else(|| topic_finding(facts, first, topics).about(topics));
            findings.push(with_deny_acls(facts, finding, &first.reason, topics));
        }
    }

    findings.extend(unstarted_finding(facts, &survey.moving));
    findings.extend(survey.hidden.findings.iter().cloned());
    findings.extend(excluded_finding(facts, &survey.excluded));
    findings
}

fn excluded_finding(facts: &MirrorFacts<'_>, topics: &[Arc<str>]) -> Option<Finding> {
    if topics.is_empty() {
        return None;
    }

    let BySide {
        source,
        destination,
    } = facts.names();
    let text = format!(
        "{destination} is not a standby for {}, which mirror.topics at {destination} does not \
         select",
        in_words(topics)
    );
    let remedy = format!(
        "change include or exclude at {destination}, unless the applications are staying on \
         {source}"
    );
    Some(Finding::new(Note, Code::NotMirrored, text, remedy).about(topics))
}

/// Names the topics with [`unstarted_partitions`], so that a failover states no time bound for them.
/// While the source responds, `causes` finds these partitions in its listing.
fn unstarted_finding(facts: &MirrorFacts<'_>, moving: &TopicNames) -> Option<Finding> {
    let is_destination_read = facts.destination.metadata().is_some() && facts.states.is_loaded();
    if !facts.source.listing.is_unknown() || !is_destination_read || moving.is_empty() {
        return None;
    }

    let unstarted = unstarted_partitions(facts, moving);
    let first = unstarted.values().next()?;
    let topics: Vec<_> = unstarted.keys().cloned().collect();
    let BySide {
        source,
        destination,
    } = facts.names();

    let text = format!(
        "mirroring of {} to {destination} is not ready yet: {first} has not started",
        in_words(&topics)
    );
    let remedy = format!("bring {source} back online, or fail over without the unmirrored records");
    Some(Finding::new(Wait, Code::NotCopied, text, remedy).about(topics))
}

/// Returns a finding for the topics that only the other site's configuration selects, and for which
/// neither of the state topics says which cluster is active. Only that site knows whether a switch
/// would move them.
pub(crate) fn selected_only_there(facts: &MirrorFacts<'_>, moving: &TopicNames) -> Option<Finding> {
    if facts.is_local {
        return None;
    }
    let filter = facts.pairing?.recorded_filter(facts.mirror)?;
    let selected = TopicSelector::new(facts.mirror, &filter).with_states(facts.states);
    let selected = selected.selected(facts.source.listing.value()?);

    let mut topics: Vec<_> = selected.iter().map(|(name, _)| Arc::clone(name)).collect();
    topics.retain(|name| {
        !facts.situation.selector.selects_name(name)
            && !moving.contains(name)
            && !facts.active_at_destination.contains(name)
    });
    if topics.is_empty() {
        return None;
    }

    let text = format!(
        "only truemirror at {} selects {}, so this site cannot check them",
        facts.destination.name(),
        in_words(&topics)
    );
    let remedy = format!(
        "run on a host at {}: truemirror status",
        facts.destination.name()
    );
    Some(Finding::new(Note, Code::NotChecked, text, remedy).about(topics))
}

/// The remedy never deletes a copy, because the copies may be all that is left of the cluster.
fn gone_source_finding(facts: &MirrorFacts<'_>, topics: &[Arc<str>]) -> Finding {
    let BySide {
        source,
        destination,
    } = facts.names();
    let sign = match facts.states.wipe(facts.mirror).map(|wipe| wipe.extent) {
        Some(WipeExtent::MostTopics) => {
            format!("most mirrored topics have vanished from {source} within an hour")
        }
        Some(WipeExtent::AllTopics) | None => {
            format!("no other mirrored topic is left on {source}")
        }
    };
    let text = format!(
        "{source} no longer has {}, but {destination} still has the mirrored records\n\
         {sign}, so the cluster may have been wiped or replaced",
        in_words(topics)
    );

    let selection = if topics.len() > TOPICS_IN_COMMAND {
        "--all".to_owned()
    } else {
        format!("--topics {}", in_command(topics))
    };
    let flags = format!("--mirror {} {selection}", facts.mirror);
    let remedy = format!(
        "to use the records on {destination}, run: truemirror failover {flags}\n\
         or, if the topics were deleted intentionally, acknowledge that: truemirror recover {flags}"
    );
    Finding::new(Blocker, Code::SourceTopicDeleted, text, remedy)
}

fn topic_finding(facts: &MirrorFacts<'_>, problem: &Problem, topics: &[Arc<str>]) -> Finding {
    let source = facts.source.name();
    let destination = facts.destination.name();
    let words = in_words(topics);
    let detail = &problem.detail;

    match &problem.cause {
        UnreadyCause::Refused(blocker) => {
            let severity = match blocker {
                TopicBlocker::Loop(_) => Blocker,
                // With mirrors in both directions, these topics are active on the source, so a
                // switch would have to move them.
                TopicBlocker::CopiedBy(_) | TopicBlocker::StoppedBy(_)
                    if facts.pairing.is_some() =>
                {
                    Blocker
                }
                // A switch of a one-way mirror moves the other topics, and leaves these where they
                // are.
                TopicBlocker::CopiedBy(_) | TopicBlocker::StoppedBy(_) => ActionNeeded,
            };
            let text = format!(
                "mirror {} includes {words} on {source}, but mirroring cannot start",
                facts.mirror
            );
            let remedy = blocker.in_words(facts.mirror, &in_command(topics));
            Finding::new(severity, blocker.code(), text, remedy)
        }
        UnreadyCause::Failed(_) => failure_finding(facts, detail, &problem.reason, topics),
        UnreadyCause::Unprepared(_) => preparation_finding(facts, detail, &problem.reason, topics),
        UnreadyCause::Repairing => repair_finding(facts, topics),
        UnreadyCause::NoActiveCluster => {
            let text = format!(
                "both clusters have {words}, but neither cluster has been made active, so \
                 nothing is being mirrored"
            );
            let remedy = facts.pairing.map(|pairing| {
                let start = |mirror: &Arc<str>| pairing.start_step(mirror, topics);
                pairing.names.starts(start).join("\n")
            });
            Finding::new(Blocker, Code::Undecided, text, remedy.unwrap_or_default())
        }
        UnreadyCause::SourceGone => gone_source_finding(facts, topics),
        UnreadyCause::Deleted => {
            let text = format!(
                "{source} no longer has {words}, and truemirror has not confirmed the deletion yet"
            );
            Finding::new(Wait, Code::SourceTopicDeleted, text, await_mirroring(facts))
        }
        UnreadyCause::Recreated => replacement_finding(facts, topics),
        UnreadyCause::OnlyCopy => {
            let text =
                format!("{source} still has {words}, which someone deleted on {destination}");
            start_or_delete(facts, text, topics)
        }
        UnreadyCause::OnlyAtStandby => {
            let text = format!("only {source} has {words}, although {destination} is active");
            start_or_delete(facts, text, topics)
        }
        UnreadyCause::Ended => {
            let text = format!("both clusters have lost or replaced {words}");
            let remedy = "wait for metadata_refresh_interval to pass; truemirror then drops \
                          its state for the old topic, in a pair only while it runs at both sites";
            Finding::new(Blocker, Code::TopicEnded, text, remedy)
        }
        UnreadyCause::TooManyPartitions => {
            let text = format!("{destination} has more partitions of {words} than {source}");
            let deletion = judge_deletion(facts, Side::Destination, topics);
            let alternative = match &deletion {
                Deletion::Harmless { command } => {
                    format!(
                        "or, if no client uses the topic on {destination}, delete it there: \
                         {command}"
                    )
                }
                Deletion::Destroys { records } => format!(
                    "keep the topic: {}. Once the partition counts match, status shows how to \
                     get these records to {source}",
                    Deletion::describe_loss(*records, destination)
                ),
            };
            let remedy = format!(
                "add the partitions on {source}:\n{}\n{alternative}",
                commands_that_add_partitions(facts, topics).join("\n")
            );
            deletion.marking(Finding::new(Blocker, Code::TooManyPartitions, text, remedy))
        }
        UnreadyCause::Paused => {
            let verb = if topics.len() == 1 { "is" } else { "are" };
            let text = format!("{words} {verb} paused");
            let remedy = format!(
                "resume it first: {}",
                repeatable_command(facts, "resume", topics)
            );
            Finding::new(Blocker, Code::TopicPaused, text, remedy)
        }
        UnreadyCause::NotCopied => {
            let text = format!("mirroring of {words} to {destination} is not ready yet: {detail}");
            Finding::new(Wait, Code::NotCopied, text, await_mirroring(facts))
        }
    }
}

/// Builds the finding for topics that exist only on the source, and that are not mirrored in either
/// direction. The operator can start mirroring them or delete them.
fn start_or_delete(facts: &MirrorFacts<'_>, text: String, topics: &[Arc<str>]) -> Finding {
    let start = match facts.pairing {
        Some(pairing) => pairing.start_step(facts.mirror, topics),
        None => format!("run {}", topic_command(facts, "start", topics)),
    };

    let source = facts.source.name();
    let destination = facts.destination.name();
    let deletion = judge_deletion(facts, Side::Source, topics);
    let remedy = match &deletion {
        Deletion::Harmless { command } => {
            format!("if clients use {source}, {start}\notherwise delete it: {command}")
        }
        Deletion::Destroys { records } => format!(
            "{}. To mirror them to {destination}, {start}\n\
             then, if the applications belong on {destination}, move the topic there: {}\n\
             if the topic was deleted intentionally and its records are not needed, delete it \
             on {source} too",
            Deletion::describe_loss(*records, source),
            topic_command(facts, "switch", topics)
        ),
    };
    // If an earlier switch or failover has made the topic active on the source, the next switch
    // must not leave it behind, so this is a blocker.
    let is_active = topics
        .iter()
        .any(|name| facts.active_at_source.contains(name));
    let severity = if is_active { Blocker } else { ActionNeeded };
    deletion.marking(Finding::new(severity, Code::Undecided, text, remedy))
}

/// The commands that give topics at the source as many partitions as the destination has.
fn commands_that_add_partitions(facts: &MirrorFacts<'_>, topics: &[Arc<str>]) -> Vec<String> {
    let tools = &facts.source.tools;
    let tool = tools.command("kafka-topics.sh");

    let commands = for_command(topics).iter().filter_map(|name| {
        let partitions = facts.destination.listed_topic(name)?.partitions.len();
        let topic = quoted(&tools.topic(name).replace('.', "[.]"));
        Some(format!(
            "{tool} --alter --topic {topic} --partitions {partitions}"
        ))
    });
    let rest = rest_notice(topics.len());
    commands
        .chain(rest.lines().skip(1).map(str::to_owned))
        .collect()
}

/// The topics on one cluster that a remedy may suggest deleting.
pub(crate) fn deletion_candidates(survey: &TopicSurvey, side: Side) -> Vec<Arc<str>> {
    let causes: &[UnreadyCause] = match side {
        Side::Source => &[UnreadyCause::OnlyCopy, UnreadyCause::OnlyAtStandby],
        Side::Destination => &[UnreadyCause::TooManyPartitions],
    };

    let affected = causes.iter().filter_map(|cause| survey.problems.get(cause));
    affected
        .flat_map(|affected| for_command(&affected.topics))
        .cloned()
        .collect()
}
