//! The readiness rule for topics that were deleted and recreated on the active cluster. The new
//! topic has no standby until the old copy is replaced, which happens automatically or needs the
//! operator's approval.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::reasons::Code;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::unmirrored::{KeepReason, Outlook};

use super::kept_copies::reason_in_words;
use crate::facts::mirror::MirrorFacts;
use crate::facts::situation::TopicNames;
use crate::rules::sites::processes::await_mirroring;
use crate::rules::words::{for_command, in_words, repeatable_command, topic_command};
use crate::verdict::Finding;
use crate::verdict::Severity::{Blocker, Wait};

/// The maximum number of topics whose reasons a finding lists.
const EXPLAINED_TOPICS: usize = 10;

pub(crate) fn recreated_findings(facts: &MirrorFacts<'_>, topics: &TopicNames) -> Vec<Finding> {
    let mut replacing = Vec::new();
    let mut kept = BTreeMap::new();
    for topic in topics.iter().cloned() {
        match facts.states.replacement(facts.mirror, &topic) {
            Outlook::Kept(reason) if !facts.destination.lacks_topic(&topic) => {
                kept.insert(topic, reason);
            }
            _ => replacing.push(topic),
        }
    }

    let mut findings = Vec::from_iter(waiting_copies(facts, &kept));
    if !replacing.is_empty() {
        findings.push(replacement_finding(facts, &replacing).about(replacing));
    }
    findings
}

/// Builds the finding for topics whose old copies on the destination truemirror is still examining
/// or replacing.
pub(crate) fn replacement_finding(facts: &MirrorFacts<'_>, topics: &[Arc<str>]) -> Finding {
    let BySide {
        source,
        destination,
    } = facts.names();
    let text = format!(
        "someone deleted and recreated {} on {source}, and truemirror has not replaced the old \
         copy on {destination} yet",
        in_words(topics)
    );
    Finding::new(
        Wait,
        Code::SourceTopicRecreated,
        text,
        await_mirroring(facts),
    )
}

fn waiting_copies(
    facts: &MirrorFacts<'_>,
    reasons: &BTreeMap<Arc<str>, KeepReason>,
) -> Option<Finding> {
    let topics: Vec<_> = reasons.keys().cloned().collect();
    if topics.is_empty() {
        return None;
    }

    let BySide {
        source,
        destination,
    } = facts.names();
    let mut text = format!(
        "someone deleted and recreated {} on {source}\n\
         {destination} still has the old records, and receives no new ones",
        in_words(&topics)
    );
    for (topic, reason) in reasons.iter().take(EXPLAINED_TOPICS) {
        text.push_str(&format!(
            "\n{topic} is not replaced automatically: {}",
            reason_in_words(facts, reason)
        ));
    }

    let remedy = format!(
        "review the old records: {} --dry-run\n\
         and then mirror the new topic: {}\n\
         or, if the deletion was a mistake, use the old records on {destination}: {}",
        topic_command(facts, "recover", for_command(&topics)),
        repeatable_command(facts, "recover", &topics),
        topic_command(facts, "failover", &topics)
    );
    Some(Finding::new(Blocker, Code::SourceTopicRecreated, text, remedy).about(topics))
}
