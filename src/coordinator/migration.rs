//! Looks up the progress of a migration in the state topic.
//!
//! A migration moves topics to the other cluster in stages: each topic is first switched, and later
//! finished.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_domain::failback::pair_words::Names;
use truemirror_domain::migration::acls::ActiveTopics;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::finished::Finished;
use truemirror_domain::state_topic::group_records::{GroupValue, group_offsets_key};
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::state_topic::unmirrored::UnmirroredCause;
use truemirror_domain::state_topic::values::{MirrorPartition, StateKey, StateValue};
use truemirror_domain::topics::prefix::TopicPrefix;
use truemirror_domain::types::{TopicId, TopicPartition};

use super::model::ReadModel;
use super::pair_records::PairRecords;

impl ReadModel {
    /// Returns which cluster clients use for each topic of a mirror that has no pair. Empty if the
    /// mirror has a topic `prefix`: its destination topics are separate from their originals, so
    /// making them writable moves no application.
    pub fn active_topics(&self, mirror: &Arc<str>, prefix: &TopicPrefix) -> ActiveTopics {
        if !prefix.is_empty() {
            return ActiveTopics::default();
        }

        let sides = self.pick_topics(mirror, |topic| {
            let has_moved = topic.desired == DesiredState::Stopped && topic.claim.is_none();
            Some(if has_moved {
                Side::Destination
            } else {
                Side::Source
            })
        });
        let mut by_side = BySide::<BTreeSet<_>>::default();
        for (topic, side) in sides {
            by_side[side].insert(topic);
        }

        // If the configuration no longer selects a topic, its applications stay on the source.
        let deselected = self
            .unmirrored_for(mirror, UnmirroredCause::Deselected)
            .into_iter();
        let mut unmirrored: BTreeMap<_, _> =
            deselected.map(|topic| (topic, Side::Source)).collect();
        unmirrored.extend(self.finished(mirror).topics);
        ActiveTopics::new(by_side, unmirrored)
    }

    /// The topics that the mirror mirrors or has mirrored, including kept copies and finished
    /// topics.
    pub fn recorded_topics(&self, mirror: &Arc<str>) -> BTreeSet<Arc<str>> {
        let recorded = self.pick_all_topics(mirror, |_| Some(())).into_keys();
        let finished = self.finished(mirror).topics.into_keys();
        recorded.chain(finished).collect()
    }

    pub fn is_finished(&self, mirror: &Arc<str>, topic: &Arc<str>) -> bool {
        Finished::keys(mirror, topic)
            .iter()
            .any(|key| self.note(key).is_some())
    }

    /// The finished topics whose state records have not been removed yet.
    pub fn winding_down(&self, mirror: &Arc<str>) -> BTreeSet<Arc<str>> {
        let finished = self.finished(mirror);
        if finished.is_empty() {
            return BTreeSet::new();
        }

        // If a destination topic differs from its source, its partitions have state records, but
        // the topic itself has none. So look for both kinds.
        let has_states = |topic: &&Arc<str>| {
            self.partition(&MirrorPartition::new(mirror, topic, 0))
                .is_some()
        };
        let recorded = self.pick_all_topics(mirror, |_| Some(())).into_keys();
        recorded
            .filter(|topic| finished.has(topic))
            .chain(finished.topics.keys().filter(has_states).cloned())
            .collect()
    }

    pub fn is_switched(&self, mirror: &Arc<str>, topic: &Arc<str>) -> bool {
        self.note(&NoteKind::Switched.of(mirror, topic)).is_some()
    }

    /// The offset at which a switch moved the clients of this partition from the source to the
    /// destination. `None` if there was no switch between the topics with these `ids`.
    pub fn switched_at(
        &self,
        mirror: &Arc<str>,
        name: &TopicPartition,
        ids: BySide<TopicId>,
    ) -> Option<i64> {
        let turn = self.history(&MirrorPartition::new(mirror, &name.topic, name.partition))?;
        let is_stop_of_topics = turn.log_end.is_some() && turn.ids() == ids;
        (is_stop_of_topics && self.is_switched(mirror, &name.topic)).then_some(turn.copied_end)
    }

    /// True if the group's committed offset is exactly the one that a switch has copied, so the
    /// group has not consumed the partition on this cluster since.
    pub fn is_offset_of_switch(
        &self,
        mirror: &Arc<str>,
        group: &Arc<str>,
        name: &TopicPartition,
        offset: i64,
    ) -> bool {
        let key = StateKey::Group {
            mirror: Arc::clone(mirror),
            key: group_offsets_key(&name.topic, group),
        };
        let is_recorded = self.with_mirror_shard(mirror, |shard| match shard.get(&key) {
            Some(StateValue::Group(GroupValue::Commits(own))) => {
                own.offsets.contains(&(name.partition, offset))
            }
            Some(_) | None => false,
        });
        is_recorded == Some(true) && self.is_switched(mirror, &name.topic)
    }
}

/// The opposite mirror of a pair, while it has switched only some of its topics. Consumer groups
/// may then still be running on its source, which is our destination.
pub struct MigratingPair<'p> {
    states: &'p ReadModel,
    mirror: &'p Arc<str>,
    /// The topics that the opposite mirror still replicates, because they are not switched yet.
    staying: BTreeSet<Arc<str>>,
}

impl<'p> PairRecords<'p> {
    /// The topics that the other site has finished, with source and destination as this mirror sees
    /// them. Omits those for which this site has undone the finish since.
    pub fn finished_by_pair(self) -> Finished {
        let Names { mirror, pair, .. } = self.names;
        let mut finished = self
            .there
            .map(|states| states.finished(pair).reversed())
            .unwrap_or_default();
        for resumed in self.here.noted_topics(NoteKind::Resumed, mirror) {
            finished.topics.remove(&resumed);
        }
        finished
    }

    /// The topics for which the opposite mirror has a state record of this kind.
    pub fn noted_by_pair(self, kind: NoteKind) -> BTreeSet<Arc<str>> {
        self.there
            .map(|states| states.noted_topics(kind, &self.names.pair))
            .unwrap_or_default()
    }

    /// Returns the opposite mirror, if it still replicates some topics.
    pub fn migrating_pair(self) -> Option<MigratingPair<'p>> {
        let mirror = &self.names.pair;
        let states = self.there?;
        let staying = states.unstopped_topics(mirror);
        (!staying.is_empty()).then_some(MigratingPair {
            states,
            mirror,
            staying,
        })
    }
}

impl MigratingPair<'_> {
    /// True if this committed offset on our source was only copied there by a switch. The group's
    /// real position is then still on our destination.
    pub fn has_copied(&self, group: &Arc<str>, name: &TopicPartition, offset: i64) -> bool {
        self.states
            .is_offset_of_switch(self.mirror, group, name, offset)
    }

    /// True for a topic that is not switched yet, so that applications still use it on our
    /// destination.
    pub fn stays(&self, topic: &str) -> bool {
        self.staying.contains(topic)
    }
}
