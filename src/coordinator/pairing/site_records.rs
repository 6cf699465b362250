//! Reads what the state topic of one site says about a pair's topics, as input for the planner that
//! decides which cluster is active.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_domain::failback::snapshot::Site;
use truemirror_domain::state_topic::commands::{Commands, Scope};
use truemirror_domain::state_topic::notes::{Note, NoteKind};
use truemirror_domain::state_topic::short_id::ShortId;
use truemirror_domain::state_topic::switch::SwitchStep;
use truemirror_domain::state_topic::switch::SwitchValue;
use truemirror_domain::state_topic::values::{MirrorPartition, TopicValue};

use crate::listings::Listing;
use crate::model::ReadModel;

/// The records of one mirror in one state topic.
pub(super) struct SiteRecords<'m> {
    pub(super) model: &'m ReadModel,
    pub(super) mirror: &'m Arc<str>,
    pub(super) topics: BTreeMap<Arc<str>, TopicValue>,
    pub(super) commands: BTreeMap<Scope, Commands>,
    ended: BTreeSet<Arc<str>>,
    unmirrored: BTreeSet<Arc<str>>,
    revived: BTreeSet<Arc<str>>,
    /// The last switch, if it has stopped its topics.
    pub(super) switch: Option<Arc<SwitchValue>>,
}

impl<'m> SiteRecords<'m> {
    pub(super) fn of(model: &'m ReadModel, mirror: &'m Arc<str>) -> Self {
        // The record of a command is written before the stop of its topic. In this order, no stop
        // is read without its command.
        let topics = model.all_topics(mirror);
        Self {
            model,
            mirror,
            topics,
            commands: model.commands(mirror),
            ended: model.noted_topics(NoteKind::Ended, mirror),
            unmirrored: model.hidden_topics(mirror),
            revived: model.noted_topics(NoteKind::Revived, mirror),
            switch: model.switch(mirror).filter(|switch| {
                matches!(
                    switch.step,
                    SwitchStep::Stop | SwitchStep::Writable | SwitchStep::Done
                )
            }),
        }
    }

    pub(super) fn other_state_topic(&self) -> Option<ShortId> {
        match self
            .model
            .note(&NoteKind::OtherStateTopic.of_mirror(self.mirror))?
        {
            Note::OtherStateTopic(id) => Some(id),
            _ => None,
        }
    }

    fn was_switched(&self, name: &Arc<str>) -> bool {
        // Versions up to 0.4.0 record only their last switch. That record stays through later
        // turns, so it explains only the first stop, and only if no failover has left a note.
        let is_in_last_switch = || {
            self.switch.as_ref().is_some_and(|switch| switch.has(name))
                && self.topics.get(name).is_none_or(|record| record.turn <= 1)
                && self
                    .model
                    .note(&NoteKind::Stop.of(self.mirror, name))
                    .is_none()
        };
        self.model.is_switched(self.mirror, name) || is_in_last_switch()
    }

    /// The topics with a record, and those that a command of this site has named.
    pub(super) fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        let promoted = self
            .commands
            .iter()
            .filter_map(|(scope, commands)| match scope {
                Scope::Topic(name) if commands.own.is_some() => Some(name),
                Scope::Topic(_) | Scope::NewTopics => None,
            });
        self.topics.keys().chain(promoted)
    }

    /// The facts of this site about a topic. Moves its record and its commands out of `self`.
    pub(super) fn take_site(&mut self, name: &Arc<str>, listing: Option<&Listing>) -> Site {
        let first_partition = MirrorPartition::new(self.mirror, name, 0);
        let mut stopped = self.model.stopped_topics(name).into_iter();
        Site {
            log: listing.map(|listing| listing.log(name)).unwrap_or_default(),
            was_switched: self.was_switched(name),
            record: self.topics.remove(name),
            commands: self.commands.remove(&Scope::Topic(Arc::clone(name))),
            is_ended: self.ended.contains(name),
            is_unmirrored: self.unmirrored.contains(name),
            is_revived: self.revived.contains(name),
            has_partitions: self.model.partition(&first_partition).is_some(),
            turn_in_history: self
                .model
                .history(&first_partition)
                .map_or(0, |history| history.round),
            stopped_before_deletion: stopped
                .find(|left| left.mirror == *self.mirror)
                .map(|left| left.destination_topic_id),
        }
    }
}
