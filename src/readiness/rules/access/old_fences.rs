//! The readiness rule for an orphaned write fence, which truemirror no longer tracks because its
//! state was lost with a cluster. Such an ACL outlives its topic, and blocks producers of the next
//! topic with that name.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_coordinator::ReadModel;
use truemirror_domain::access::acls::AclRule;
use truemirror_domain::reasons::Code;
use truemirror_domain::side::Side;
use truemirror_domain::topics::read_only;

use crate::facts::mirror::{MirrorFacts, sum_of_ends};
use crate::facts::situation::TopicNames;
use crate::rules::unchecked::{Check, Unchecked};
use crate::rules::words::{TOPICS_IN_COMMAND, in_words, rest_notice};
use crate::verdict::{Finding, Severity};

const OLD_FENCES: Check = Check {
    severity: Severity::ActionNeeded,
    subject: "an ACL that denies Write to all users",
};

/// Returns the Deny ACLs on a cluster that truemirror tracks, and will remove on a switch or
/// failover. `own_states` is the state topic on that cluster, and `other_states` the one on the
/// other cluster.
pub(crate) fn recorded_fences(
    own_states: Option<&ReadModel>,
    other_states: Option<&ReadModel>,
) -> BTreeSet<AclRule> {
    let mut rules = other_states
        .cloned()
        .unwrap_or_default()
        .fence_rules(own_states);

    let records = own_states.map(ReadModel::topics_of_all).unwrap_or_default();
    let denied = records.iter().filter(|(_, record)| record.write_denied);
    rules.extend(denied.map(|(name, _)| read_only::rule(name)));
    rules
}

/// Returns the `moving` topics that have an untracked write fence on the source. This is checked
/// only if there are mirrors in both directions.
pub(crate) fn unrecorded_fences(facts: &MirrorFacts<'_>, moving: &TopicNames) -> Vec<Arc<str>> {
    let Some(acls) = facts.source.acls().filter(|_| facts.pairing.is_some()) else {
        return Vec::new();
    };

    let recorded = LazyCell::new(|| recorded_fences(facts.pair_states, Some(facts.states)));
    let is_unrecorded = |fence| acls.contains(&fence) && !recorded.contains(&fence);
    moving
        .iter()
        .filter(|topic| is_unrecorded(read_only::rule(topic)))
        .cloned()
        .collect()
}

/// Reports only empty topics, because a topic with records may have been made read-only on purpose.
pub(crate) fn old_fence_finding(
    facts: &MirrorFacts<'_>,
    moving: &TopicNames,
    unchecked: &mut Unchecked,
) -> Option<Finding> {
    let mut fenced = unrecorded_fences(facts, moving);
    fenced.retain(|topic| {
        let ends = unchecked.known_of(OLD_FENCES, topic, facts.end_offsets(Side::Source, topic));
        ends.is_some_and(|ends| sum_of_ends(&ends) == 0)
    });
    let first_topics = fenced.chunks(TOPICS_IN_COMMAND).next()?;

    let text = format!(
        "{} denies Write to all users on the empty {}, and no mirror manages this ACL",
        facts.source.name(),
        in_words(&fenced)
    );
    let command = facts.source.tools.allow_writes_to_each(first_topics);
    let remedy = format!("remove it: {command}{}", rest_notice(fenced.len()));
    Some(Finding::new(Severity::ActionNeeded, Code::RightsMissing, text, remedy).about(fenced))
}
