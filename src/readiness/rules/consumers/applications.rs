//! Builds the report for `describe --groups` and the status page: the active cluster of each topic,
//! and where each consumer group runs and how far it lags. It only describes, and raises no
//! findings.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_domain::migration::positions::GroupPosition;
use truemirror_domain::migration::sets::topic_sets;
use truemirror_domain::seen::Seen;
use truemirror_domain::side::{BySide, Side};
use truemirror_inventory::GroupState;

use crate::applications::{Applications, ConsumedTopic, Group, GroupMember, MirroredTopic};
use crate::facts::mirror::MirrorFacts;
use crate::facts::situation::TopicNames;

const ERRORS_PER_CLUSTER: usize = 5;

pub(crate) fn application_topics(facts: &MirrorFacts<'_>) -> TopicNames {
    &(facts.active_at_source | facts.active_at_destination) | facts.conflicts
}

pub(crate) fn describe_applications(facts: &MirrorFacts<'_>) -> Applications {
    let topics = application_topics(facts);
    let states = facts
        .details
        .groups
        .as_ref()
        .map(|groups| groups.listed.known());

    let mut consumed = topics_by_group(states);
    consumed.retain(|_, read| !read.is_disjoint(&topics));
    let groups = consumed.iter().map(|(name, read)| {
        describe_group(facts, name, read, states.map(|groups| groups.get(name)))
    });
    let movable = topics
        .iter()
        .filter(|name| !facts.states.is_finished(facts.mirror, name));
    let producers = facts.details.producers.iter();
    let written = producers.flat_map(|(_, producers)| producers.value().into_iter().flatten());
    let sets = topic_sets(&movable.cloned().collect(), &consumed, written.cloned())
        .into_iter()
        .filter(|set| set.len() > 1);

    Applications {
        mirror: facts.mirror.to_string(),
        topics: topics
            .iter()
            .map(|name| mirrored_topic(facts, name))
            .collect(),
        groups: groups.collect(),
        sets: sets
            .map(|set| set.iter().map(ToString::to_string).collect())
            .collect(),
        errors: Side::BOTH
            .into_iter()
            .flat_map(|side| errors_on(facts, side))
            .collect(),
        producer_errors: Side::BOTH
            .into_iter()
            .filter_map(|side| match &facts.details.producers[side] {
                Seen::Unknown(cause) => Some(cause.to_string()),
                Seen::Is(_) | Seen::Absent => None,
            })
            .collect(),
    }
}

fn errors_on(facts: &MirrorFacts<'_>, side: Side) -> Vec<String> {
    let cluster = facts.cluster(side);
    if let Seen::Unknown(cause) = &cluster.listing {
        return vec![format!("{}: {cause}", cluster.name())];
    }

    let of_groups = facts.details.groups[side].all().filter_map(Result::err);
    let mut errors: Vec<_> = of_groups
        .take(ERRORS_PER_CLUSTER)
        .map(|cause| cause.to_string())
        .collect();
    if facts.situation.unread.contains(&side) {
        errors.push(format!(
            "{}: truemirror has not read its state topic",
            cluster.name()
        ));
    }
    errors
}

fn name_of(facts: &MirrorFacts<'_>, side: Side) -> String {
    facts.cluster(side).name().to_owned()
}

fn mirrored_topic(facts: &MirrorFacts<'_>, name: &Arc<str>) -> MirroredTopic {
    let end_offsets = Side::BOTH.into_iter().filter_map(|side| {
        let ends = facts
            .end_offsets(side, name)
            .ok()
            .filter(|ends| !ends.is_empty())?;
        Some((name_of(facts, side), ends))
    });

    MirroredTopic {
        name: name.to_string(),
        active: facts.active_side_of(name).map(|side| name_of(facts, side)),
        is_finished: facts.states.is_finished(facts.mirror, name),
        end_offsets: end_offsets.collect(),
    }
}

fn describe_group(
    facts: &MirrorFacts<'_>,
    name: &str,
    topics: &BTreeSet<Arc<str>>,
    states: BySide<Option<&GroupState>>,
) -> Group {
    let active = states.map(|state| state?.active.as_ref());
    let members = Side::BOTH.into_iter().filter_map(|side| {
        let members = active[side]?.members.iter().map(|member| GroupMember {
            client_id: member.client_id.clone(),
            host: member.host.clone(),
        });
        Some((name_of(facts, side), members.collect()))
    });

    let has_members = active.map(|group| group.is_some());
    let is_read = |side: Side| facts.details.groups[side].require(&name.into()).is_ok();
    let topics = topics.iter().map(|topic| {
        let offsets = states.map(|state| state?.offsets.get(topic).cloned());
        let offsets = offsets.map(Option::unwrap_or_default);
        let active = facts.active_side_of(topic);
        // If the topic was deleted on the active cluster, Kafka has deleted its committed offsets
        // there too, so the offsets left on the standby are meaningless.
        let position = active
            .filter(|side| !facts.cluster(*side).lacks_topic(topic))
            .filter(|side| is_read(*side) || has_members[side.other()])
            .map(|side| {
                let ends = facts.end_offsets(side, topic).ok();
                GroupPosition::of(&offsets, has_members, side, ends.as_ref())
            });
        ConsumedTopic {
            name: topic.to_string(),
            active: active.map(|side| name_of(facts, side)),
            reads_on: position.map(|position| name_of(facts, position.reads_on)),
            lag: position.and_then(|position| position.lag),
            behind: position.and_then(|position| position.behind),
        }
    });

    Group {
        name: name.to_owned(),
        members: members.collect(),
        topics: topics.collect(),
    }
}

fn topics_by_group(
    states: BySide<&BTreeMap<Arc<str>, GroupState>>,
) -> BTreeMap<Arc<str>, BTreeSet<Arc<str>>> {
    let mut topics = BTreeMap::<_, BTreeSet<_>>::new();
    for (group, state) in states.source.iter().chain(states.destination) {
        topics
            .entry(Arc::clone(group))
            .or_default()
            .extend(state.offsets.keys().cloned());
    }
    topics
}
