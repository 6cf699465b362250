//! The notes that only a switch or failover prints, because they matter only when clients move.

use truemirror_domain::names::abridged;
use truemirror_domain::reasons::Code;

use crate::verdict::{Finding, Severity, Verdict};

/// The maximum number of topics that a note names.
const NAMED_TOPICS: usize = 20;

pub(crate) fn rescue_topics_note(verdict: &Verdict) -> Option<Finding> {
    let destination = &verdict.destination;
    if destination.rescue_topics.is_empty() {
        return None;
    }

    let text = format!(
        "consumers that subscribe by pattern will also read the rescue topics on {}: {}",
        destination.name,
        abridged(&destination.rescue_topics, NAMED_TOPICS)
    );
    let remedy = "before you start such consumers, make sure that their patterns do not match \
                  these topics";
    Some(Finding::new(
        Severity::Note,
        Code::RescueTopic,
        text,
        remedy,
    ))
}

/// Names the copies of deleted topics that a failover leaves out.
pub(crate) fn deleted_topics_note(
    verdict: &Verdict,
    is_left_out: impl Fn(&str) -> bool,
) -> Option<Finding> {
    let mut topics = verdict.deleted_topics.clone();
    topics.retain(|topic| is_left_out(topic));
    // With an unreachable source, that finding has named the topics already.
    if topics.is_empty() || verdict.has(Code::MayBeRecreated) {
        return None;
    }

    let text = format!(
        "the failover leaves out the copies of topics that were deleted on {}: {}",
        verdict.source.name,
        abridged(&topics, NAMED_TOPICS)
    );
    let remedy = format!(
        "if applications need such a topic, make it writable: truemirror failover --mirror {} \
         --topics TOPIC",
        verdict.mirror
    );
    Some(Finding::new(
        Severity::Note,
        Code::NoLongerMirrored,
        text,
        remedy,
    ))
}
