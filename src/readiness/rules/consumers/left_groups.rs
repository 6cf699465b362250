//! The readiness rules for consumer groups that were left behind when a switch moved their topics
//! from the source to the destination: they still have members on the source, or newer offsets
//! there. Running the switch again syncs those offsets, and `domain::migration::late_offsets`
//! decides which.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_domain::migration::late_offsets::{CarryFacts, LateOffset};
use truemirror_domain::reasons::Code;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::types::TopicPartition;
use truemirror_inventory::GroupState;
use truemirror_kafka::cluster::tools::in_prose;
use truemirror_kafka::consumer_groups::readers::members_in_words;

use crate::depth::Depth;
use crate::facts::mirror::MirrorFacts;
use crate::facts::situation::TopicNames;
use crate::rules::unchecked::{Check, Unchecked};
use crate::rules::words::{in_words, topic_command};
use crate::verdict::{Finding, Severity};

/// The maximum number of groups that are listed individually.
const DETAILED_GROUPS: usize = 10;

const LEFT_GROUPS: Check = Check {
    severity: Severity::ActionNeeded,
    subject: "the consumer groups of moved topics",
};

/// The members and offsets that a group still has on the source.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum LeftBehind {
    Members,
    /// The group also consumes a topic that has not moved, whose switch will sync these offsets.
    OffsetsOfStayingGroup,
    Offsets,
}

#[derive(Default)]
struct LeftGroups {
    topics: BTreeSet<Arc<str>>,
    /// One line for each group.
    details: Vec<String>,
}

/// Returns the switched topics whose groups are checked, which means reading all groups. Once a
/// pair has switched all its topics, that is done only for `truemirror finish`. The opposite
/// mirror's regular comparison then finds groups that were left behind, without reading all groups.
pub(crate) fn switched_topics(facts: &MirrorFacts<'_>) -> TopicNames {
    let is_migrating = facts.pairing.is_none() || !facts.active_at_source.is_empty();
    let least_depth = if is_migrating {
        Depth::Lag
    } else {
        Depth::Finish
    };
    if facts.situation.depth < least_depth
        || facts.has_prefix()
        || facts.source.listing.is_unknown()
    {
        return TopicNames::new();
    }

    &facts.states.noted_topics(NoteKind::Switched, facts.mirror) & facts.active_at_destination
}

pub(crate) fn left_group_findings(
    facts: &MirrorFacts<'_>,
    unchecked: &mut Unchecked,
) -> Vec<Finding> {
    let switched = switched_topics(facts);
    if switched.is_empty() {
        return Vec::new();
    }

    let found = find_left_groups(facts, &switched, unchecked).into_iter();
    found
        .map(|(left, groups)| left_finding(facts, left, groups))
        .collect()
}

fn find_left_groups(
    facts: &MirrorFacts<'_>,
    switched: &TopicNames,
    unchecked: &mut Unchecked,
) -> BTreeMap<LeftBehind, LeftGroups> {
    let groups = &facts.details.groups;
    let mut on_old: Vec<_> = groups
        .source
        .all()
        .filter_map(|group| unchecked.known(LEFT_GROUPS, group))
        .collect();
    on_old.retain(|(_, state)| state.offsets.keys().any(|topic| switched.contains(topic)));

    let mut found = BTreeMap::<LeftBehind, LeftGroups>::new();
    for (group, old) in on_old {
        let mut add = |left, topics: BTreeSet<Arc<str>>, detail: &str| {
            let groups = found.entry(left).or_default();
            groups.topics.extend(topics);
            groups
                .details
                .push(format!("group {}: {detail}", in_prose(group)));
        };

        let readers = old
            .active
            .as_ref()
            .filter(|active| !active.topics().is_disjoint(switched));
        if let Some(active) = readers {
            add(
                LeftBehind::Members,
                active.topics() & switched,
                &members_in_words(&active.members),
            );
        }

        let Some(new) = unchecked.known(LEFT_GROUPS, groups.destination.require(group)) else {
            continue;
        };
        let states = BySide {
            source: old,
            destination: new,
        };
        let due = due_offsets(facts, group, states, switched);
        if let Some((name, offset)) = due.first().filter(|_| facts.setup.mirror.groups.sync) {
            let stays = old
                .offsets
                .keys()
                .any(|topic| facts.active_at_source.contains(topic));
            // Without a pair, nothing is mirrored back to the source. The group's members there get
            // no new records, so the group must move now.
            let must_move = readers.is_some() && facts.pairing.is_none();
            let left = if stays && !must_move {
                LeftBehind::OffsetsOfStayingGroup
            } else {
                LeftBehind::Offsets
            };
            let topics = due
                .iter()
                .map(|(name, _)| Arc::clone(&name.topic))
                .collect();
            add(left, topics, &offset_in_words(facts, name, *offset));
        }
    }
    found
}

/// Returns the offsets of a group that running the switch again would sync.
fn due_offsets(
    facts: &MirrorFacts<'_>,
    group: &Arc<str>,
    states: BySide<&GroupState>,
    switched: &BTreeSet<Arc<str>>,
) -> Vec<(TopicPartition, LateOffset)> {
    let mut due = Vec::new();
    for (topic, offsets) in states
        .source
        .offsets
        .iter()
        .filter(|(topic, _)| switched.contains(*topic))
    {
        for (index, on_old) in offsets {
            let name = TopicPartition::of(topic, *index);
            let on_new = states.destination.offset(&name);
            let offset = LateOffset {
                on_old: *on_old,
                on_new,
                is_copy: on_new.is_some_and(|at| {
                    facts
                        .states
                        .is_offset_of_switch(facts.mirror, group, &name, at)
                }),
            };

            // An offset can be synced only as far as both logs are equal. Without a pair, that is
            // up to the offset of the switch. A pair keeps mirroring, so there is no limit, and its
            // opposite mirror reports logs that differ.
            let equal_end = match facts.pairing {
                Some(_) => Some(i64::MAX),
                None => facts
                    .states
                    .switched_at(facts.mirror, &name, facts.topic_ids(topic)),
            };
            let facts = equal_end.map(|equal_end| CarryFacts {
                is_switched: true,
                has_members_on_new: states.destination.active.is_some(),
                equal_end,
            });
            if facts.is_some_and(|facts| offset.carry(facts).commit.is_some()) {
                due.push((name, offset));
            }
        }
    }
    due
}

fn offset_in_words(facts: &MirrorFacts<'_>, name: &TopicPartition, offset: LateOffset) -> String {
    let BySide {
        source,
        destination,
    } = facts.names();
    let on_new = offset
        .on_new
        .map_or_else(|| "none".to_owned(), |at| at.to_string());
    format!(
        "the committed offset for {name} is {} on {source} and {on_new} on {destination}",
        offset.on_old
    )
}

fn left_finding(facts: &MirrorFacts<'_>, left: LeftBehind, groups: LeftGroups) -> Finding {
    let BySide {
        source,
        destination,
    } = facts.names();
    let topics = Vec::from_iter(groups.topics);
    let words = in_words(&topics);
    let move_group = format!(
        "stop the consumers on {source}, and sync their offsets before you start them on \
         {destination}: {}",
        topic_command(facts, "switch", &topics)
    );
    let behind = format!("consumer offsets for the moved {words} are behind on {destination}");

    let mut finding = match left {
        LeftBehind::Members if facts.pairing.is_some() => {
            let text = format!("consumers of the moved {words} are still reading from {source}");
            let remedy =
                format!("these consumers can stay where they are. To move them, {move_group}");
            Finding::new(Severity::Note, Code::GroupLeftBehind, text, remedy)
        }
        LeftBehind::Members => {
            let text = format!(
                "consumers of the moved {words} are still running on {source} and are not \
                 receiving new records"
            );
            Finding::new(
                Severity::ActionNeeded,
                Code::GroupLeftBehind,
                text,
                move_group,
            )
        }
        LeftBehind::OffsetsOfStayingGroup => {
            let remedy = "no action is needed. These offsets are synced when you switch the \
                          group's other topics";
            Finding::new(Severity::Note, Code::OffsetsLeftBehind, behind, remedy)
        }
        LeftBehind::Offsets => Finding::new(
            Severity::ActionNeeded,
            Code::OffsetsLeftBehind,
            behind,
            move_group,
        ),
    };

    for detail in groups.details.iter().take(DETAILED_GROUPS) {
        finding.text.extend(["\n", detail]);
    }
    if groups.details.len() > DETAILED_GROUPS {
        finding
            .text
            .push_str("\nto list all groups, run: truemirror describe --groups");
    }
    finding.about(topics)
}
