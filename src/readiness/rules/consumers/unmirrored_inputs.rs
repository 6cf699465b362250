//! Finds the topics that an application needs after a move, but that no mirror selects: further
//! inputs of its group, and the changelog and repartition topics of Kafka Streams.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::comparison::ClusterDifference;
use truemirror_domain::state_topic::differences::DifferenceKind;
use truemirror_domain::topics::applications::{Application, application_ids, application_of};
use truemirror_domain::topics::desired::may_be_mirrored;
use truemirror_inventory::GroupState;
use truemirror_kafka::cluster::tools::in_prose;

use crate::facts::mirror::MirrorFacts;
use crate::facts::situation::TopicNames;

/// Returns a difference for each unmirrored topic that is used by a group that also consumes a
/// `moving` topic. This does not apply if mirrored topics get a name prefix, because applications
/// then do not move as a whole.
pub(super) fn unmirrored_inputs(
    facts: &MirrorFacts<'_>,
    moving: &TopicNames,
) -> Vec<ClusterDifference> {
    if facts.has_prefix() {
        return Vec::new();
    }

    let mut readers: BTreeMap<_, _> = facts
        .measured
        .jobs
        .iter()
        .flat_map(|jobs| &jobs.other_inputs)
        .collect();
    let groups = facts.details.groups.source.listed.known();
    let moves = |state: &GroupState| state.offsets.keys().any(|topic| moving.contains(topic));
    for topic in unmirrored_state_topics(facts, moving) {
        let owner = application_ids(topic).find_map(|id| groups.get_key_value(id));
        readers.extend(
            owner
                .filter(|(_, state)| moves(state))
                .map(|(group, _)| (topic, group)),
        );
    }

    for (group, state) in groups {
        if moves(state) {
            let others = state
                .offsets
                .keys()
                .filter(|topic| !moving.contains(*topic));
            readers.extend(others.map(|topic| (topic, group)));
        }
    }

    let unmirrored = readers
        .into_iter()
        .filter(|(topic, _)| is_unmirrored(facts, topic));
    unmirrored
        .map(|(topic, group)| {
            let detail = format!("group {} uses {topic}", in_prose(group));
            ClusterDifference::named(DifferenceKind::UnmirroredInput, None, topic, detail)
                .with_known_cause()
        })
        .collect()
}

fn is_unmirrored(facts: &MirrorFacts<'_>, topic: &Arc<str>) -> bool {
    let usage = facts.states.topic_usage(facts.mirror, topic);
    let has_mirror =
        usage.own.is_some() || !usage.others.is_empty() || facts.active_side_of(topic).is_some();

    let has_original_on_destination = || {
        let source_states = facts.situation.upstream.model();
        let states_and_id = source_states.zip(facts.destination.cluster_id.as_ref());
        states_and_id.is_some_and(|(states, id)| !states.mirrors_from(id, topic).is_empty())
    };

    let listed = facts.source.listed_topic(topic);
    listed.is_some_and(|listed| may_be_mirrored(topic, listed.is_internal))
        && !has_mirror
        && !has_original_on_destination()
        && !facts.setup.mirror.topics.filter.matches(topic)
}

/// The internal topics of Kafka Streams on the source that no mirror selects.
pub(crate) fn unmirrored_state_topics<'f>(
    facts: &'f MirrorFacts<'_>,
    moving: &'f TopicNames,
) -> impl Iterator<Item = &'f Arc<str>> {
    let listing = facts.source.metadata().into_iter();
    listing
        .flat_map(|listing| listing.topics.keys())
        .filter(|topic| {
            !moving.contains(*topic)
                && application_of(topic) == Some(Application::Streams)
                && is_unmirrored(facts, topic)
        })
}
