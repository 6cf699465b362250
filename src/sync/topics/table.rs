//! The in-memory table of a mirror's topics, for the task that creates and configures them on the
//! destination. It adds topics as they are found in the source's metadata or in the state topic,
//! removes those that are no longer mirrored, and dispatches events to each. The state machine of a
//! single topic is in `topic`.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tracing::info;
use truemirror_domain::failback::recreate::divergence;
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::state_topic::values::{Claim, MirrorPartition, PartitionValue, TopicValue};
use truemirror_kafka::cluster::Metadata;

use super::context::Context;
use super::events::{Effect, Effects};
use super::topic::{Absence, FollowUp, Topic, TopicEvent};

/// The topics by name.
#[derive(Debug, Default)]
pub(super) struct TopicTable {
    topics: BTreeMap<Arc<str>, Topic>,
    /// True once the topics in the state topic have been added.
    seeded: bool,
    /// The topics that are no longer mirrored. Such a topic stays in `topics` only until its
    /// current step has ended.
    set_aside: BTreeSet<Arc<str>>,
}

impl TopicTable {
    pub(super) fn get(&self, name: &str) -> Option<&Topic> {
        self.topics.get(name)
    }

    pub(super) fn get_mut(&mut self, name: &str) -> Option<&mut Topic> {
        self.topics.get_mut(name)
    }

    pub(super) fn get_or_insert(&mut self, name: &Arc<str>) -> &mut Topic {
        let topic = self.topics.entry(Arc::clone(name));
        topic.or_insert_with(|| Topic::new(name))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &Topic)> {
        self.topics.iter()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (&Arc<str>, &mut Topic)> {
        self.topics.iter_mut()
    }

    /// The names of the topics that `fits` accepts.
    pub(super) fn names(&self, fits: fn(&Topic) -> bool) -> impl Iterator<Item = Arc<str>> {
        let fitting = self.iter().filter(move |(_, topic)| fits(topic));
        fitting.map(|(name, _)| Arc::clone(name))
    }

    pub(super) fn is_seeded(&self) -> bool {
        self.seeded
    }

    /// Adds the topics that have a state record, with their ids. They belong to the mirror even if
    /// the source does not respond. Returns true if a topic was added.
    pub(super) fn seed(&mut self, context: &Context, is_ours: impl Fn(&Arc<str>) -> bool) -> bool {
        let (records, states) = if self.seeded {
            // After the first call, only add topics whose mirroring is being stopped. An operator
            // can stop a topic that the configuration no longer includes, and its configs must then
            // be restored.
            let stopping = context.pick(|record| {
                let is_stopping = record.is_to_be_given_back() || record.stop_adds.is_some();
                is_stopping.then(|| record.clone())
            });
            (stopping, States::new())
        } else {
            let records = context.records();
            (
                records,
                context.states.model().partitions_of(&context.mirror),
            )
        };
        self.seeded = true;
        self.add_recorded(context, records, &states, is_ours)
    }

    pub(super) fn is_set_aside(&self, name: &str) -> bool {
        self.set_aside.contains(name)
    }

    /// Takes the new set of `topics` that are no longer mirrored, and removes them from the table.
    /// Adds back those that have left the set, because they are mirrored again or are being
    /// stopped. Returns true if the set has changed.
    pub(super) fn set_aside(
        &mut self,
        context: &Context,
        topics: BTreeSet<Arc<str>>,
        is_ours: impl Fn(&Arc<str>) -> bool,
    ) -> bool {
        for name in &topics {
            self.remove_idle(name);
        }
        if topics == self.set_aside {
            return false;
        }

        let before = std::mem::replace(&mut self.set_aside, topics);
        let returned = before.difference(&self.set_aside);
        let records: BTreeMap<_, _> = returned
            .filter_map(|name| Some((Arc::clone(name), context.record(name)?)))
            .collect();
        if !records.is_empty() {
            let states = context.states.model().partitions_of(&context.mirror);
            self.add_recorded(context, records, &states, is_ours);
        }
        true
    }

    fn add_recorded(
        &mut self,
        context: &Context,
        records: BTreeMap<Arc<str>, TopicValue>,
        states: &States,
        is_ours: impl Fn(&Arc<str>) -> bool,
    ) -> bool {
        let count_before = self.topics.len();
        for (name, record) in records {
            if record.claim != Some(Claim::First)
                && !context.has_ended(&name)
                && is_ours(&name)
                && !self.topics.contains_key(&name)
            {
                let failed = failed_partitions(states, &context.mirror, &name);
                let topic = Topic::recorded(&name, &record, failed);
                self.topics.insert(name, topic);
            }
        }
        self.topics.len() > count_before
    }

    /// Removes a topic, unless one of its steps waits or runs.
    pub(super) fn remove_idle(&mut self, name: &str) {
        if self.get(name).is_some_and(|topic| !topic.is_busy()) {
            self.topics.remove(name);
        }
    }

    /// Handles the topics that are missing from the `source` metadata, except those that
    /// `is_explained` accepts. Removes such a topic if the mirror never started on it, and
    /// otherwise sends it `SourceMissed`. The source has confirmed that the `absent` topics do not
    /// exist.
    pub(super) fn on_missed(
        &mut self,
        context: &Arc<Context>,
        source: &Metadata,
        absent: &BTreeSet<Arc<str>>,
        is_explained: impl Fn(&str) -> bool,
        effects: &mut Effects,
    ) {
        self.topics.retain(|name, topic| {
            if source.topics.contains_key(name) || is_explained(name) {
                return true;
            }
            if !topic.is_ready() && !topic.is_begun(context) {
                return topic.is_busy();
            }
            let absence = if absent.contains(name) {
                Absence::Deleted
            } else {
                Absence::Hidden
            };
            topic.on(TopicEvent::SourceMissed(absence), context, effects);
            true
        });
    }

    /// Removes the topics whose state records are being deleted, because the topic is gone or will
    /// not be mirrored again. Returns true while such a deletion is in progress.
    pub(super) fn remove_ended(&mut self, context: &Context) -> bool {
        let ended = context.noted_topics(NoteKind::Ended);
        self.topics.retain(|name, _| !ended.contains(name));
        !ended.is_empty()
    }

    /// Removes a topic on which an operator has run `truemirror recover`. The next listing of both
    /// clusters adds it again as if it were new.
    pub(super) fn forget(&mut self, context: &Context, name: &Arc<str>) -> Effect {
        info!(
            mirror = %context.mirror, topic = %name,
            "topic recovered: truemirror checks it again"
        );
        self.topics.remove(name);
        Effect::Retry
    }

    /// The topics that failed permanently and were then recovered by an operator.
    pub(super) fn recovered(
        &mut self,
        context: &Arc<Context>,
        effects: &mut Effects,
    ) -> Vec<Arc<str>> {
        let recovered = self.iter_mut().filter_map(|(name, topic)| {
            let follow_up = topic.on(TopicEvent::StatesChanged, context, effects);
            (follow_up == FollowUp::Forget).then(|| Arc::clone(name))
        });
        recovered.collect()
    }

    /// Passes each topic its current state record. Returns true if the task that mirrors the
    /// records must be sent the topics again.
    pub(super) fn follow_records(&mut self, context: &Arc<Context>, effects: &mut Effects) -> bool {
        let mut changed = false;
        for (name, record) in context.records() {
            if let Some(topic) = self.get_mut(&name) {
                let follow_up = topic.on(TopicEvent::RecordRead(&record), context, effects);
                changed |= follow_up == FollowUp::Publish;
            }
        }
        changed
    }

    /// Queues the steps that the state topic calls for, in this order:
    ///
    /// 1. removing diverged records from the destination, unless the mirror `is_halted`;
    /// 2. overriding the configs under which a broker would reject or delete mirrored records;
    /// 3. restoring those configs for topics that are no longer mirrored.
    ///
    /// Only the process that coordinates the mirror may call this. `is_known` says that the table
    /// has all of the mirror's topics.
    pub(super) fn queue_due(
        &mut self,
        context: &Arc<Context>,
        is_halted: bool,
        is_known: bool,
        effects: &mut Effects,
    ) {
        let model = context.states.model();
        let mirror = &context.mirror;

        if !is_halted {
            let recreating = context.pick(|record| record.recreating);
            let diverged =
                model.pick_partitions(mirror, |value| divergence(value).map(|_| value.clone()));
            for (name, topic) in self.iter_mut() {
                let event = TopicEvent::DivergencesRead {
                    is_recreating: recreating.contains_key(name),
                    diverged: of_topic(&diverged, mirror, name).collect(),
                };
                topic.on(event, context, effects);
            }
        }

        let states = LazyCell::new(|| model.partitions_of(mirror));
        for (name, topic) in self.iter_mut() {
            if topic.awaits_comparison() {
                let partitions = of_topic(&states, mirror, name).collect();
                topic.on(TopicEvent::PartitionsRead(partitions), context, effects);
            }
        }

        let stopped = context.pick(|record| record.is_to_be_given_back().then(|| record.clone()));
        for (name, record) in stopped {
            if let Some(topic) = self.get_mut(&name) {
                let event = TopicEvent::StopRead {
                    record: &record,
                    are_topics_known: is_known,
                };
                topic.on(event, context, effects);
            }
        }
    }
}

type States = BTreeMap<MirrorPartition, PartitionValue>;

/// The recorded states of a topic's partitions.
fn of_topic<'s>(
    states: &'s States,
    mirror: &Arc<str>,
    topic: &Arc<str>,
) -> impl Iterator<Item = &'s PartitionValue> + use<'s> {
    let key = |index| MirrorPartition::new(mirror, topic, index);
    states.range(key(0)..=key(i32::MAX)).map(|(_, value)| value)
}

/// The topic's partition count if all of its partitions have failed permanently, otherwise 0.
fn failed_partitions(states: &States, mirror: &Arc<str>, topic: &Arc<str>) -> i32 {
    let counted = of_topic(states, mirror, topic).try_fold(0_i32, |count, value| {
        value.has_failed_for_good().then(|| count.saturating_add(1))
    });
    counted.unwrap_or(0)
}
