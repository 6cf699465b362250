//! The findings about groups that still work on the source after a switch of their topics. Must not
//! decide which offsets a switch carries: `domain::migration::late_offsets` does.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_domain::migration::late_offsets::{CarryFacts, LateOffset};
use truemirror_domain::reasons::Code;
use truemirror_domain::seen::Unread;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::types::TopicPartition;
use truemirror_inventory::GroupState;
use truemirror_kafka::cluster::tools::in_prose;
use truemirror_kafka::consumer_groups::readers::members_in_words;

use crate::verdict::{Finding, Severity};
use crate::view::MirrorView;
use crate::words::in_words;

/// The groups that get a line of their own.
const DETAILED_GROUPS: usize = 10;

/// The members and offsets that a group still has on the source.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Left {
    Members,
    /// The group also reads a staying topic, whose switch will carry these offsets.
    OffsetsOfStayingGroup,
    Offsets,
}

#[derive(Default)]
struct LeftGroups {
    topics: BTreeSet<Arc<str>>,
    /// One line for each group.
    details: Vec<String>,
}

impl MirrorView<'_> {
    /// After the last switch of a pair, the comparison of the other mirror finds such groups, and
    /// does not read all groups for it.
    pub(crate) fn is_migrating(&self) -> bool {
        self.pairing.is_none() || !self.active_at_source.is_empty()
    }

    #[truemirror_host::boxed]
    pub(crate) async fn left_group_findings(&self) -> Vec<Finding> {
        let switched =
            &self.states.noted_topics(NoteKind::Switched, self.mirror) & self.active_at_destination;
        let has_prefix = !self.inspector.mirror.topics.filter.prefix.is_empty();
        if switched.is_empty() || has_prefix || self.source.listing.is_unknown() {
            return Vec::new();
        }

        match self.read_left_groups(&switched).await {
            Ok(found) => found
                .into_iter()
                .map(|(left, groups)| self.left_finding(left, groups))
                .collect(),
            Err(cause) => {
                let text =
                    format!("the consumer groups of moved topics could not be checked: {cause}");
                vec![Finding::new(
                    Severity::Note,
                    Code::NotChecked,
                    text,
                    "run the command again",
                )]
            }
        }
    }

    async fn read_left_groups(
        &self,
        switched: &BTreeSet<Arc<str>>,
    ) -> Result<BTreeMap<Left, LeftGroups>, Unread> {
        let settings = &self.inspector.mirror.groups;
        let mut on_old = self
            .source
            .group_states(&|group| settings.filter.matches(group))
            .await?;
        on_old.retain(|_, state| state.offsets.keys().any(|topic| switched.contains(topic)));
        let mut on_new = self
            .destination
            .group_states(&|group| on_old.contains_key(group))
            .await?;

        let mut found = BTreeMap::<Left, LeftGroups>::new();
        for (group, old) in &on_old {
            let mut add = |left, topics: BTreeSet<Arc<str>>, detail: &str| {
                let groups = found.entry(left).or_default();
                groups.topics.extend(topics);
                groups
                    .details
                    .push(format!("group {}: {detail}", in_prose(group)));
            };

            if let Some(active) = old
                .active
                .as_ref()
                .filter(|active| !active.topics().is_disjoint(switched))
            {
                add(
                    Left::Members,
                    active.topics() & switched,
                    &members_in_words(&active.members),
                );
            }

            let states = BySide {
                source: old,
                destination: &on_new.remove(group).unwrap_or_default(),
            };
            let due = self.due_offsets(group, states, switched);
            if let Some((name, offset)) = due.first().filter(|_| settings.sync) {
                let stays = old
                    .offsets
                    .keys()
                    .any(|topic| self.active_at_source.contains(topic));
                let left = if stays {
                    Left::OffsetsOfStayingGroup
                } else {
                    Left::Offsets
                };
                let topics = due
                    .iter()
                    .map(|(name, _)| Arc::clone(&name.topic))
                    .collect();
                add(left, topics, &self.offset_in_words(name, *offset));
            }
        }
        Ok(found)
    }

    /// The offsets of a group that a switch would carry.
    fn due_offsets(
        &self,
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
                let on_new = states
                    .destination
                    .offsets
                    .get(topic)
                    .and_then(|on_new| on_new.get(index).copied());
                let offset = LateOffset {
                    on_old: *on_old,
                    on_new,
                    is_copy: on_new.is_some_and(|at| {
                        self.states
                            .is_offset_of_switch(self.mirror, group, &name, at)
                    }),
                };

                // A pair goes on copying, and its other mirror reports logs that differ.
                let equal_end = match self.pairing {
                    Some(_) => Some(i64::MAX),
                    None => self
                        .states
                        .switched_at(self.mirror, &name, self.topic_ids(topic)),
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

    fn offset_in_words(&self, name: &TopicPartition, offset: LateOffset) -> String {
        let BySide {
            source,
            destination,
        } = self.names();
        let on_new = offset
            .on_new
            .map_or_else(|| "none".to_owned(), |at| at.to_string());
        format!(
            "the committed offset for {name} is {} on {source} and {on_new} on {destination}",
            offset.on_old
        )
    }

    fn left_finding(&self, left: Left, groups: LeftGroups) -> Finding {
        let BySide {
            source,
            destination,
        } = self.names();
        let topics = Vec::from_iter(groups.topics);
        let words = in_words(&topics);
        let move_group = format!(
            "stop the consumers on {source}, and sync their offsets before you start them on \
             {destination}: {}",
            self.command("switch", &topics)
        );
        let behind = format!("consumer offsets for the moved {words} are behind on {destination}");

        let mut finding = match left {
            Left::Members if self.pairing.is_some() => {
                let text =
                    format!("consumers of the moved {words} are still reading from {source}");
                let remedy =
                    format!("these consumers can stay where they are. To move them, {move_group}");
                Finding::new(Severity::Note, Code::GroupLeftBehind, text, remedy)
            }
            Left::Members => {
                let text = format!(
                    "consumers of the moved {words} are still running on {source} and are not \
                     receiving new records"
                );
                Finding::new(Severity::Task, Code::GroupLeftBehind, text, move_group)
            }
            Left::OffsetsOfStayingGroup => {
                let remedy = "no action is needed. These offsets are synced when you switch the \
                              group's other topics";
                Finding::new(Severity::Note, Code::OffsetsLeftBehind, behind, remedy)
            }
            Left::Offsets => {
                Finding::new(Severity::Task, Code::OffsetsLeftBehind, behind, move_group)
            }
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
}
