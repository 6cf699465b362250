//! Reads what the state topic of one site says about the topics of a pair, as input for the planner
//! that decides which cluster is active.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_domain::failback::snapshot::Site;
use truemirror_domain::old_records;
use truemirror_domain::state_topic::commands::{Commands, Scope};
use truemirror_domain::state_topic::notes::{NoteKind, kinds};
use truemirror_domain::state_topic::short_id::ShortId;
use truemirror_domain::state_topic::switch::SwitchValue;
use truemirror_domain::state_topic::values::{MirrorPartition, TopicValue};
use truemirror_domain::types::TopicId;

use crate::listings::Listing;
use crate::model::ReadModel;

/// The state records of one mirror in one state topic.
pub(super) struct SiteRecords<'m> {
    pub(super) model: &'m ReadModel,
    pub(super) mirror: &'m Arc<str>,
    pub(super) topics: BTreeMap<Arc<str>, TopicValue>,
    pub(super) commands: BTreeMap<Scope, Commands>,
    /// The topics that are gone, and whose state records are being removed.
    ended: BTreeSet<Arc<str>>,
    /// The topics that the source has deleted or recreated, or that are no longer selected.
    unmirrored: BTreeSet<Arc<str>>,
    /// The topics that a failover has made active here after the other cluster had deleted them.
    revived: BTreeSet<Arc<str>>,
    /// The topics that an earlier mirror of this name has left to their clients, with their IDs.
    stopped_before_deletion: BTreeMap<Arc<str>, TopicId>,
    /// The last switch, if it has stopped its topics.
    pub(super) switch: Option<Arc<SwitchValue>>,
}

impl<'m> SiteRecords<'m> {
    pub(super) fn of(model: &'m ReadModel, mirror: &'m Arc<str>) -> Self {
        // A switch or failover writes the state record of its command first, and then marks the
        // topic as stopped. So read in the opposite order, topics first: a stopped topic is then
        // never seen without its command.
        let topics = model.all_topics(mirror);
        Self {
            model,
            mirror,
            topics,
            commands: model.commands(mirror),
            ended: model.noted_topics(NoteKind::Ended, mirror),
            unmirrored: model.hidden_topics(mirror),
            revived: model.noted_topics(NoteKind::Revived, mirror),
            stopped_before_deletion: model.topics_of_deleted_mirror(mirror),
            switch: model
                .switch(mirror)
                .filter(|switch| switch.step.has_stopped_topics()),
        }
    }

    /// The ID that this site has stored for the other site's state topic.
    pub(super) fn other_state_topic(&self) -> Option<ShortId> {
        self.model
            .mirror_note::<kinds::OtherStateTopic>(self.mirror)
    }

    /// True if a planned switch, and not a failover, has stopped the topic.
    fn was_switched(&self, name: &Arc<str>) -> bool {
        let is_in_last_switch = || {
            self.switch.as_ref().is_some_and(|switch| {
                let failover = self.model.note(&NoteKind::Stop.of(self.mirror, name));
                old_records::was_switched(name, self.topics.get(name), switch, failover.is_some())
            })
        };
        self.model.is_switched(self.mirror, name) || is_in_last_switch()
    }

    /// The topics that have a state record, and those that an operator's command at this site has
    /// named.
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

    /// Returns the facts of this site about a topic. Moves the topic's state record and commands
    /// out of `self`.
    pub(super) fn take_site(&mut self, name: &Arc<str>, listing: Option<&Listing>) -> Site {
        let first_partition = MirrorPartition::new(self.mirror, name, 0);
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
                .map_or(0, |history| history.number),
            stopped_before_deletion: self.stopped_before_deletion.get(name).copied(),
        }
    }
}
