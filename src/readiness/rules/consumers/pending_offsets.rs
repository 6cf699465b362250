//! The readiness rule for consumer groups whose offsets on the destination have not been restored
//! yet after a repair. It needs only the state topic on the destination, so it also warns during a
//! failover from an unreachable cluster.

use std::sync::Arc;

use truemirror_domain::reasons::Code;

use crate::facts::mirror::MirrorFacts;
use crate::facts::situation::TopicNames;
use crate::rules::words::{group_list, in_words};
use crate::verdict::{Finding, Severity};

/// Returns the findings for these groups. It leaves out the topics that are not being mirrored
/// anyway, according to one of the `known` findings.
pub(crate) fn pending_offset_findings(
    facts: &MirrorFacts<'_>,
    moving: &TopicNames,
    known: &[Finding],
) -> Vec<Finding> {
    let mut pending = facts.states.pending_offsets(facts.mirror);
    for halted in known
        .iter()
        .filter(|finding| finding.rules().halts_copy)
        .flat_map(|finding| &finding.topics)
    {
        pending.remove(halted.as_str());
    }

    let destination = facts.destination.name();
    let finding = |severity, among: &TopicNames| {
        let affected = pending
            .iter()
            .filter(|(topic, _)| among.contains(*topic) && !facts.destination.lacks_topic(topic));
        let topics: Vec<_> = affected
            .clone()
            .map(|(topic, _)| Arc::clone(topic))
            .collect();
        if topics.is_empty() {
            return None;
        }

        let text = format!(
            "after the repair of {}, the offsets of these groups on {destination} are not \
             restored yet: {}",
            in_words(&topics),
            group_list(affected.flat_map(|(_, groups)| groups))
        );
        let remedy = format!(
            "keep their consumers on {destination} stopped until this message clears. Kafka \
             accepts the offsets once the sessions of all members have expired"
        );
        Some(Finding::new(severity, Code::OffsetsPending, text, remedy).about(topics))
    };

    let on_standby = finding(Severity::Wait, moving);
    let after_failover = finding(Severity::ActionNeeded, facts.active_at_destination);
    on_standby.into_iter().chain(after_failover).collect()
}
