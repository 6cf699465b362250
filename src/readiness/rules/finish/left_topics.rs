//! The warnings of `truemirror finish` about topics that have not moved or were never mirrored.
//! Applications would lose them if the old cluster were shut down after the migration.

use std::sync::Arc;

use truemirror_domain::failback::snapshot::Direction;
use truemirror_domain::names::abridged;
use truemirror_domain::reasons::Code;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::finished::Finished;
use truemirror_domain::topics::desired::may_be_mirrored;

use crate::facts::mirror::MirrorFacts;
use crate::verdict::{Finding, Severity};

/// The maximum number of topics in a warning. The operator must decide about each of them, so the
/// list is longer than usual.
const LISTED_TOPICS: usize = 200;

pub(crate) fn left_topic_warnings(facts: &MirrorFacts<'_>, finished: &Finished) -> Vec<Finding> {
    let mut mirrored = facts.active_at_source.union(facts.active_at_destination);
    if facts.has_prefix() || !mirrored.all(|topic| finished.has(topic)) {
        return Vec::new();
    }

    // Work out which cluster is the old one. With mirrors in both directions, both clusters can
    // have active topics. The old one is then the cluster that is active for new topics, because
    // that changes only when all topics are switched.
    let has_topics = BySide::from_fn(|side| finished.active_on(side).next().is_some());
    let old = match (has_topics.source, has_topics.destination, facts.plan) {
        (true, false, None) => return Vec::new(),
        (true, false, Some(_)) => Side::Destination,
        (true, true, Some(plan)) if plan.new_topics == Direction::Destination => Side::Destination,
        _ => Side::Source,
    };

    let old_name = facts.cluster(old).name();
    let new_name = facts.cluster(old.other()).name();
    let warning = |fact: String, topics: Vec<Arc<str>>, step: &str| {
        let text = format!("{fact}: {}", abridged(&topics, LISTED_TOPICS));
        let remedy =
            format!("if an application needs them on {new_name}, {step} before you finish");
        (!topics.is_empty()).then(|| {
            Finding::new(Severity::ActionNeeded, Code::TopicsLeftBehind, text, remedy).about(topics)
        })
    };

    let (only_on_old, mut on_both): (Vec<_>, Vec<_>) = user_topics(facts, old)
        .into_iter()
        .partition(|name| facts.cluster(old.other()).lacks_topic(name));
    on_both.retain(|name| {
        !facts.setup.mirror.topics.filter.matches(name) && !finished.topics.contains_key(name)
    });

    let unmoved = finished.active_on(old).cloned().collect();
    let warnings = [
        warning(
            format!("these topics have not moved, and stay on {old_name}"),
            unmoved,
            "switch them",
        ),
        warning(
            format!("these topics exist only on {old_name}"),
            only_on_old,
            "mirror and switch them",
        ),
        warning(
            format!("these topics are not mirrored, so their records on {old_name} stay there"),
            on_both,
            "mirror and switch them",
        ),
    ];
    warnings.into_iter().flatten().collect()
}

fn user_topics(facts: &MirrorFacts<'_>, side: Side) -> Vec<Arc<str>> {
    let listed = facts
        .cluster(side)
        .metadata()
        .into_iter()
        .flat_map(|listing| &listing.topics);
    listed
        .filter(|(name, topic)| {
            may_be_mirrored(name, topic.is_internal) && ***name != *facts.setup.state_topic
        })
        .map(|(name, _)| Arc::clone(name))
        .collect()
}
