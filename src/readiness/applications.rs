//! The topics and groups of a mirror, and the cluster on which each of them works. Their JSON is the
//! output of `describe --groups --json` and of `/api/v1/applications`. Must not make a finding.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use truemirror_domain::migration::acls::ActiveTopics;
use truemirror_domain::migration::positions::GroupPosition;
use truemirror_domain::migration::sets::topic_sets;
use truemirror_domain::seen::Unread;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::group_records::OffsetsByPartition;
use truemirror_inventory::{GroupState, GroupStates, TopicEnds};

use crate::view::MirrorView;
use crate::{Depth, Inspector};

/// The applications of a mirror and of its pair.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Applications {
    pub mirror: String,
    pub topics: Vec<MirroredTopic>,
    /// The selected groups that read one of `topics`.
    pub groups: Vec<Group>,
    /// The sets of several topics that should move together.
    pub sets: Vec<Vec<String>>,
    /// Why groups may be missing.
    pub errors: Vec<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MirroredTopic {
    pub name: String,
    /// `None` in a conflict.
    pub active: Option<String>,
    /// `truemirror finish` has ended its mirroring.
    pub is_finished: bool,
    /// The high watermarks, by cluster and partition.
    pub end_offsets: BTreeMap<String, OffsetsByPartition>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Group {
    pub name: String,
    /// By each cluster on which the group has members. The list is empty for a share group or a
    /// streams group.
    pub members: BTreeMap<String, Vec<GroupMember>>,
    pub topics: Vec<ConsumedTopic>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupMember {
    pub client_id: String,
    pub host: String,
}

/// A topic of a group. It has only its name unless it is mirrored and has an active cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ConsumedTopic {
    pub name: String,
    pub active: Option<String>,
    /// This and the next fields are those of [`GroupPosition`].
    pub reads_on: Option<String>,
    pub lag: Option<i64>,
    pub behind: Option<i64>,
}

impl Inspector {
    #[truemirror_host::boxed]
    pub async fn applications(&self, time_limit: Duration) -> Applications {
        let situation = self.read_situation(Depth::Findings, time_limit).await;
        let mirrored = situation.local();
        let by_side = BySide {
            source: mirrored.active_at_source,
            destination: mirrored.active_at_destination,
        };
        let active =
            ActiveTopics::new(by_side.map(BTreeSet::clone), mirrored.finished().topics).by_side;

        let with_finished = MirrorView {
            active_at_source: &active.source,
            active_at_destination: &active.destination,
            ..mirrored
        };
        let mut applications = with_finished.applications().await;

        for side in &situation.unread {
            let cluster = &self.cluster_names[*side];
            applications.errors.push(format!(
                "{cluster}: truemirror has not read its state topic"
            ));
        }
        applications
    }
}

impl MirrorView<'_> {
    async fn applications(&self) -> Applications {
        let topics = &(self.active_at_source | self.active_at_destination) | self.conflicts;
        let names = Vec::from_iter(topics.iter().cloned());

        // The groups come before the logs, so that each offset lies within its log.
        let is_selected = |group: &str| self.inspector.mirror.groups.filter.matches(group);
        let (source, destination) = tokio::join!(
            self.source.group_states(&is_selected),
            self.destination.group_states(&is_selected)
        );
        let read = BySide {
            source,
            destination,
        };
        let errors = read.iter().filter_map(|(_, groups)| groups.as_ref().err());
        let errors = errors.map(Unread::to_string).collect();
        let states = read.map(Result::unwrap_or_default);

        let (source, destination) = tokio::join!(
            self.source.high_watermarks(&names),
            self.destination.high_watermarks(&names)
        );
        let ends = BySide {
            source,
            destination,
        };

        let mut consumed = topics_by_group(&states);
        consumed.retain(|_, read| !read.is_disjoint(&topics));
        let groups = consumed.iter().map(|(name, read)| {
            self.group(
                name,
                read,
                states.as_ref().map(|groups| groups.get(name)),
                &ends,
            )
        });
        let movable = topics
            .iter()
            .filter(|name| !self.states.is_finished(self.mirror, name));
        let sets = topic_sets(&movable.cloned().collect(), &consumed)
            .into_iter()
            .filter(|set| set.len() > 1);

        Applications {
            mirror: self.mirror.to_string(),
            topics: topics
                .iter()
                .map(|name| self.mirrored_topic(name, &ends))
                .collect(),
            groups: groups.collect(),
            sets: sets
                .map(|set| set.iter().map(ToString::to_string).collect())
                .collect(),
            errors,
        }
    }

    fn name_of(&self, side: Side) -> String {
        self.cluster(side).name().to_owned()
    }

    fn mirrored_topic(&self, name: &str, ends: &BySide<TopicEnds>) -> MirroredTopic {
        let end_offsets = ends
            .iter()
            .filter_map(|(side, ends)| Some((self.name_of(side), ends.get(name)?.clone())));
        MirroredTopic {
            name: name.to_owned(),
            active: self.active_side_of(name).map(|side| self.name_of(side)),
            is_finished: self.states.is_finished(self.mirror, &name.into()),
            end_offsets: end_offsets.collect(),
        }
    }

    fn group(
        &self,
        name: &str,
        topics: &BTreeSet<Arc<str>>,
        states: BySide<Option<&GroupState>>,
        ends: &BySide<TopicEnds>,
    ) -> Group {
        let active = states.map(|state| state?.active.as_ref());
        let members = Side::BOTH.into_iter().filter_map(|side| {
            let members = active[side]?.members.iter().map(|member| GroupMember {
                client_id: member.client_id.clone(),
                host: member.host.clone(),
            });
            Some((self.name_of(side), members.collect()))
        });

        let has_members = active.map(|group| group.is_some());
        let topics = topics.iter().map(|topic| {
            let offsets = states.map(|state| state?.offsets.get(topic).cloned());
            let offsets = offsets.map(Option::unwrap_or_default);
            let active = self.active_side_of(topic);
            let position = active
                .map(|side| GroupPosition::of(&offsets, has_members, side, ends[side].get(topic)));
            ConsumedTopic {
                name: topic.to_string(),
                active: active.map(|side| self.name_of(side)),
                reads_on: position.map(|position| self.name_of(position.reads_on)),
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
}

fn topics_by_group(states: &BySide<GroupStates>) -> BTreeMap<Arc<str>, BTreeSet<Arc<str>>> {
    let mut topics = BTreeMap::<_, BTreeSet<_>>::new();
    for (group, state) in states.source.iter().chain(&states.destination) {
        topics
            .entry(Arc::clone(group))
            .or_default()
            .extend(state.offsets.keys().cloned());
    }
    topics
}
