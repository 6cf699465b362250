//! The readiness rules for what is left to do after a failover has made the kept copy of a deleted
//! topic active: replacing a new topic of the same name, and restoring `retention.ms`.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::reasons::Code;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::state_topic::retention::RETENTION_MS;
use truemirror_domain::state_topic::size_limit::SuspendedLimit;

use crate::facts::mirror::MirrorFacts;
use crate::rules::unchecked::{Check, Unchecked};
use crate::rules::words::{TOPICS_IN_COMMAND, in_words, rest_notice};
use crate::verdict::{Finding, Severity};

const SUSPENDED_LIMITS: Check = Check {
    severity: Severity::Note,
    subject: "whether retention.ms is still unlimited",
};

pub(crate) type SuspendedLimits = BTreeMap<Arc<str>, SuspendedLimit>;

/// Returns the cluster on which a failover has made the old copy of this topic active.
pub(crate) fn revived_on(facts: &MirrorFacts<'_>, topic: &Arc<str>) -> Option<Side> {
    let ours = facts
        .states
        .note(&NoteKind::Revived.of(facts.mirror, topic));
    let pair = facts.pairing.zip(facts.pair_states);
    let theirs = pair.and_then(|(pairing, states)| {
        states.note(&NoteKind::Revived.of(&pairing.names.pair, topic))
    });

    match (ours, theirs) {
        (Some(_), None) => Some(Side::Destination),
        (None, Some(_)) => Some(Side::Source),
        (Some(_), Some(_)) | (None, None) => None,
    }
}

/// Builds the finding for topics whose old copies are active on `side`, while the other cluster has
/// new topics of the same names. The clients that created those still use the other cluster, so the
/// usual advice, to keep the topic that clients use, would revert the undo.
pub(crate) fn unfinished_undo_finding(
    facts: &MirrorFacts<'_>,
    side: Side,
    topics: &[Arc<str>],
) -> Option<Finding> {
    let pairing = facts.pairing?;
    let (with_old, with_new) = (
        facts.cluster(side).name(),
        facts.cluster(side.other()).name(),
    );
    let (from_old, from_new) = match side {
        Side::Source => (&pairing.names.mirror, &pairing.names.pair),
        Side::Destination => (&pairing.names.pair, &pairing.names.mirror),
    };

    let text = format!(
        "a failover has made the old records of {} active on {with_old}, but {with_new} has a new \
         topic of the same name, so nothing is being mirrored",
        in_words(topics)
    );
    let remedy = format!(
        "to complete the undo, stop the clients of the new topic on {with_new}, and {}\n\
         to give up the old records instead, {}",
        pairing.start_step(from_old, topics),
        pairing.start_step(from_new, topics)
    );
    Some(Finding::new(Severity::Blocker, Code::Undecided, text, remedy).about(topics))
}

/// Returns the limits that this mirror has suspended, for the topics that are now active on `side`.
/// After the switch back that is the source, to which the unlimited value was synced.
pub(crate) fn suspended_limits(facts: &MirrorFacts<'_>, side: Side) -> SuspendedLimits {
    let states = facts.states;
    let mut limits = states.suspended_limits(facts.mirror);
    limits.retain(|name, limit| {
        limit.topic.may_be(facts.topic_ids(name).destination)
            && facts.active_side_of(name) == Some(side)
            && facts.cluster(side).listed_topic(name).is_some()
    });
    limits
}

pub(crate) fn suspended_limit_findings(
    facts: &MirrorFacts<'_>,
    unchecked: &mut Unchecked,
) -> Vec<Finding> {
    let sides = [Side::Destination, Side::Source].into_iter();
    sides
        .filter_map(|side| suspended_limit_finding(facts, side, unchecked))
        .collect()
}

fn suspended_limit_finding(
    facts: &MirrorFacts<'_>,
    side: Side,
    unchecked: &mut Unchecked,
) -> Option<Finding> {
    // A limit is no longer reported once the topic's administrator has set any other value.
    let mut limits = suspended_limits(facts, side);
    limits.retain(|name, _| {
        let value = facts.config(side, name, RETENTION_MS);
        unchecked.known_of(SUSPENDED_LIMITS, name, value) == Some(SuspendedLimit::UNLIMITED)
    });
    let topics: Vec<_> = limits.keys().cloned().collect();
    if topics.is_empty() {
        return None;
    }

    let active = facts.cluster(side);
    let text = format!(
        "retention.ms of {} on {} has stayed unlimited since the undo of a deletion, because the \
         original limit would remove restored records",
        in_words(&topics),
        active.name()
    );
    let commands = limits.iter().take(TOPICS_IN_COMMAND).map(|(name, limit)| {
        let alter = active.tools.topic_configs("--alter", name);
        format!("{alter} --add-config {RETENTION_MS}={}", limit.original_ms)
    });
    let remedy = format!(
        "once the restored records are consumed, restore the limit, which deletes the older \
         records:\n{}{}",
        Vec::from_iter(commands).join("\n"),
        rest_notice(limits.len())
    );
    Some(Finding::new(Severity::Note, Code::RetentionRaised, text, remedy).about(topics))
}
