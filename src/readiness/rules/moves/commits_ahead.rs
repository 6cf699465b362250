//! The readiness rule for consumer offsets that were synced ahead of the mirrored records. An
//! application may have committed its input offsets while its output has not reached the
//! destination yet, so it would skip that work after a failover. The offset sync job saves the
//! names of the affected output topics in the state topic.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_domain::reasons::Code;
use truemirror_domain::state_topic::notes::NoteKind;

use super::missing_records::unsettled_results;
use crate::facts::mirror::MirrorFacts;
use crate::rules::words::{describe_command, dismissal, in_words};
use crate::verdict::{Finding, Severity};

pub(crate) fn commits_ahead(facts: &MirrorFacts<'_>) -> Vec<Finding> {
    let noted = facts
        .states
        .noted_topics(NoteKind::CommitsAhead, facts.mirror);
    if noted.is_empty() {
        return Vec::new();
    }

    let mirrored = facts.states.unstopped_topics(facts.mirror);

    // After a switch or failover, the risk remains only if records may have been left on the
    // source, or if the command is still running. Otherwise all output has been mirrored.
    let mut incomplete: BTreeSet<_> = unsettled_results(facts).into_keys().collect();
    incomplete.extend(facts.states.running_failovers(facts.mirror).into_keys());

    let before = before_failover(facts, Vec::from_iter(&noted & &mirrored));
    let after = after_failover(facts, Vec::from_iter(&noted & &incomplete));
    before.into_iter().chain(after).collect()
}

fn before_failover(facts: &MirrorFacts<'_>, topics: Vec<Arc<str>>) -> Option<Finding> {
    if topics.is_empty() {
        return None;
    }

    let text = format!(
        "consumer offsets are synced to {} without waiting for the latest records of {}\n\
         after a failover, an application that writes there may skip work",
        facts.destination.name(),
        in_words(&topics)
    );
    let remedy = format!(
        "let mirroring catch up. To see why it is lagging, run: {}",
        describe_command(facts)
    );

    // An operator who sets `max_wait` has accepted this risk.
    let severity = match facts.setup.mirror.groups.max_wait {
        Some(_) => Severity::Note,
        None => Severity::Wait,
    };
    Some(Finding::new(severity, Code::CommitsAhead, text, remedy).about(topics))
}

fn after_failover(facts: &MirrorFacts<'_>, topics: Vec<Arc<str>>) -> Option<Finding> {
    if topics.is_empty() {
        return None;
    }

    let text = format!(
        "consumer groups on {} may have committed input whose output is missing from {}\n\
         an application that writes there may skip work",
        facts.destination.name(),
        in_words(&topics)
    );
    let remedy = format!(
        "before you start the application, rewind its group with kafka-consumer-groups.sh \
         --reset-offsets\n\
         {}",
        dismissal(facts, &topics)
    );
    Some(Finding::new(Severity::ActionNeeded, Code::CommitsAhead, text, remedy).about(topics))
}
