//! The checks that apply only to `truemirror finish`. It is blocked, for example, while a topic is
//! not writable on its active cluster, or a rescue topic has not been replayed.

use std::sync::Arc;

use truemirror_domain::failback::snapshot::Link;
use truemirror_domain::reasons::Code;
use truemirror_domain::seen::{Seen, Unread};
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::finished::Finished;
use truemirror_domain::topics::read_only;

use super::left_topics::left_topic_warnings;
use super::old_logs::old_log_findings;
use super::rescued::{needed_records, waiting_topics};
use crate::facts::mirror::MirrorFacts;
use crate::finish::FinishScope;
use crate::rules::words::{for_command, in_words, rest_notice};
use crate::verdict::{Finding, Severity};

const REPEAT: &str =
    "wait a minute, resolve any issues reported by truemirror status, and try again";

/// A blocker about these topics, unless there are none.
fn blocker(code: Code, topics: &[Arc<str>], fact: &str, remedy: &str) -> Option<Finding> {
    let text = format!("{}: {fact}", in_words(topics));
    (!topics.is_empty()).then(|| Finding::new(Severity::Blocker, code, text, remedy).about(topics))
}

pub(super) fn unknown_topics(scope: &FinishScope, finished: &Finished) -> Option<Finding> {
    let unknown = scope
        .names
        .iter()
        .filter(|name| !finished.topics.contains_key(*name));
    blocker(
        Code::TopicAbsent,
        &Vec::from_iter(unknown.cloned()),
        "the topic is not in this mirror, or does not have exactly one active cluster",
        "list the topics: truemirror describe --groups",
    )
}

pub(super) fn finish_findings(facts: &MirrorFacts<'_>, finished: &Finished) -> Vec<Finding> {
    let mut due = finished.clone();
    due.topics
        .retain(|topic, _| !facts.states.is_finished(facts.mirror, topic));

    let mut findings = Vec::new();
    for side in Side::BOTH {
        findings.extend(unread_processes(facts, side));
        findings.extend(unread_acls(facts, side, &due));
        findings.extend(unwritable_topics(facts, side, &due));
        findings.extend(waiting_rescue_topics(facts, side, &due));
    }
    if facts.pairing.is_none() {
        findings.extend(topics_of_reverse_mirror(facts, &due));
    }
    findings.extend(old_log_findings(facts, &due));
    findings.extend(left_topic_warnings(facts, finished));
    findings
}

/// Returns a blocker if the processes of a site are unknown, because one of them may be too old.
fn unread_processes(facts: &MirrorFacts<'_>, side: Side) -> Option<Finding> {
    let site = facts.cluster(side);
    let has_processes = side == Side::Destination || facts.link() == Some(Link::Mutual);
    let is_reported_unreachable =
        site.listing.is_unknown() && (facts.pairing.is_some() || facts.leads());

    let text = format!("the truemirror version at {} is unknown", site.name());
    (has_processes && !is_reported_unreachable && site.members.value().is_none())
        .then(|| Finding::new(Severity::Blocker, Code::NotChecked, text, REPEAT))
}

/// Returns a blocker if the ACLs of an unreachable cluster could not be checked for the write
/// fence. A missing permission does not block: if truemirror may not read ACLs, it cannot have
/// created the fence either.
fn unread_acls(facts: &MirrorFacts<'_>, side: Side, due: &Finished) -> Option<Finding> {
    let active = facts.cluster(side);
    let Seen::Unknown(cause @ Unread::Unreachable(_)) = &active.access else {
        return None;
    };

    let fact = format!(
        "truemirror could not check {} for a write fence: {cause}",
        active.name()
    );
    blocker(
        Code::NotChecked,
        &Vec::from_iter(due.active_on(side).cloned()),
        &fact,
        REPEAT,
    )
}

/// Returns blockers for the topics that are to stay on this cluster, but that applications cannot
/// write to there.
fn unwritable_topics(facts: &MirrorFacts<'_>, side: Side, due: &Finished) -> Vec<Finding> {
    let active = facts.cluster(side);
    let acls = active.acls();
    let is_copy = |topic: &Arc<str>| {
        match side {
            Side::Source => facts.pair_record(topic),
            Side::Destination => facts.states.topic(facts.mirror, topic),
        }
        .is_some_and(|record| record.is_unfinished())
    };

    let kept = facts.kept_topics();
    let (unready, mut fenced): (Vec<_>, Vec<_>) = due
        .active_on(side)
        .filter(|topic| !kept.contains_key(*topic))
        .cloned()
        .partition(|topic| active.lacks_topic(topic) || is_copy(topic));
    fenced.retain(|topic| acls.is_some_and(|acls| acls.contains(&read_only::rule(topic))));

    let name = active.name();
    let unfence = active.tools.allow_writes_to_each(for_command(&fenced));
    let findings = [
        blocker(
            Code::NotWritable,
            &unready,
            &format!("{name} is active, but the topic is not writable there"),
            REPEAT,
        ),
        blocker(
            Code::NotWritable,
            &fenced,
            &format!("{name} is active, but denies Write to all users"),
            &format!("remove this ACL: {unfence}{}", rest_notice(fenced.len())),
        ),
    ];
    findings.into_iter().flatten().collect()
}

fn waiting_rescue_topics(facts: &MirrorFacts<'_>, side: Side, due: &Finished) -> Option<Finding> {
    let needed = needed_records(facts, side, |topic| due.topics.contains_key(topic));
    blocker(
        Code::RescueTopic,
        &waiting_topics(&needed),
        &format!(
            "rescued records on {} have not been replayed yet",
            facts.cluster(side).name()
        ),
        "replay or dismiss them with the commands from: truemirror status",
    )
}

fn topics_of_reverse_mirror(facts: &MirrorFacts<'_>, due: &Finished) -> Option<Finding> {
    let source_states = facts.situation.upstream.model()?;
    let cluster_id = facts.destination.cluster_id.clone()?;
    let copied = due
        .topics
        .keys()
        .filter(|topic| !source_states.mirrors_from(&cluster_id, topic).is_empty());

    blocker(
        Code::MirroredElsewhere,
        &Vec::from_iter(copied.cloned()),
        &format!(
            "a reverse mirror is still mirroring to {}",
            facts.source.name()
        ),
        "finish that mirror first, with its own configuration file",
    )
}
