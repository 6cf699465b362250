//! Records a *promotion* in the state topic: a switch or failover that makes this cluster active
//! for topics of a pair of mirrors. It stops the topics, and stores the command from which both
//! sites derive the mirroring direction (`failback::direction`).
//!
//! A *turn* is one period of mirroring a topic in one direction, and a *claim* announces that a
//! mirror is about to start one.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Draft, Refusal, StopOptions};
use crate::failback::direction::{new_topics_after_command, topic_after_command};
use crate::failback::snapshot::{Site, Snapshot, TopicFacts};
use crate::state_topic::commands::{Commands, PromotionCause, Scope};
use crate::state_topic::notes::NoteKind;
use crate::state_topic::state::DesiredState;
use crate::state_topic::values::{Addition, Claim, TopicValue};

/// A command for a mirror that has a pair.
#[derive(Clone, Debug)]
pub struct Command {
    pub cause: PromotionCause,
    /// Milliseconds since 1970.
    pub now_ms: i64,
    /// The command is for all topics, so new topics are also active on this cluster from now on.
    pub is_for_all: bool,
    /// Both sites as the process knows them. The draft replaces the records of this site by the
    /// current ones.
    pub snapshot: Snapshot,
    /// See [`Snapshot::next_generation`].
    pub generation: i64,
    /// Running consumers follow the move, so they need higher leader epochs.
    pub has_shared_address: bool,
}

impl Draft<'_> {
    /// Replaces this site's records in a snapshot with current ones, because the snapshot comes
    /// from a read model that can lag.
    #[doc(hidden)]
    pub fn renew_snapshot(&self, mirror: &Arc<str>, snapshot: &mut Snapshot) {
        snapshot.destination_commands = self.commands(&Scope::NewTopics.of(mirror));
        for (topic, facts) in &mut snapshot.topics {
            self.renew_site(mirror, topic, &mut facts.destination);
            facts.is_chosen = self.note(&NoteKind::Chosen.of(mirror, topic)).is_some();
            facts.has_permit = self
                .note(&NoteKind::RepairAllowed.of(mirror, topic))
                .is_some();
        }
    }

    fn renew_site(&self, mirror: &Arc<str>, topic: &Arc<str>, site: &mut Site) {
        site.record = self.topic(mirror, topic).cloned();
        site.commands = self.commands(&Scope::Topic(Arc::clone(topic)).of(mirror));
        site.is_ended = self.has_ended(mirror, topic);
        site.is_unmirrored = self.unmirrored(mirror, topic).is_some();
    }

    /// Stops topics, each independently, and records the `command` of a pair for them.
    #[doc(hidden)]
    pub fn stop_topics(
        &mut self,
        mirror: &Arc<str>,
        topics: &[(Arc<str>, Option<Addition>)],
        options: StopOptions,
        command: Option<&Command>,
    ) -> Vec<Result<(), Refusal>> {
        let stops = topics.iter().map(|(topic, addition)| match command {
            Some(command) => self.promote_topic(mirror, topic, *addition, options, command),
            None => self.stop_topic(mirror, topic, *addition, options),
        });
        let outcomes = stops.collect();

        if let Some(command) = command.filter(|command| command.is_for_all)
            && !options.dry_run
        {
            self.promote_new_topics(mirror, command);
        }
        outcomes
    }

    /// Stops a topic if the mirror has it, and records that its clients use this cluster.
    fn promote_topic(
        &mut self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        addition: Option<Addition>,
        options: StopOptions,
        command: &Command,
    ) -> Result<(), Refusal> {
        let mut facts = command
            .snapshot
            .topics
            .get(topic)
            .cloned()
            .unwrap_or_default();
        self.renew_site(mirror, topic, &mut facts.destination);
        let record = facts.destination.record.as_ref();
        let is_only_claimed = record.is_some_and(|record| record.claim == Some(Claim::First));

        if is_only_claimed && !options.dry_run {
            self.withdraw_claim(mirror, topic);
        }
        let is_move = command.cause != PromotionCause::Release;
        let options = StopOptions {
            raise_epochs: options.raise_epochs || (is_move && command.has_shared_address),
            ..options
        };
        match self.stop_topic(mirror, topic, addition, options) {
            // The mirror has never copied into this topic, so it is writable.
            Err(Refusal::UnknownTopic)
                if is_only_claimed || facts.destination.log.id().is_some() => {}
            outcome => outcome?,
        }

        if !options.dry_run {
            self.withdraw_claim(mirror, topic);
            self.activate_unmirrored(mirror, topic);
            let commands =
                topic_after_command(command.snapshot.link, &facts, command.cause, command.now_ms);
            self.record_promotion(
                mirror,
                topic,
                &facts,
                commands.raised_to(command.generation),
            );
        }
        Ok(())
    }

    /// Writes the command record, and sets the stopped topic's turn to that of the record.
    fn record_promotion(
        &mut self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        facts: &TopicFacts,
        commands: Commands,
    ) {
        self.set_commands(Scope::Topic(Arc::clone(topic)).of(mirror), Some(commands));

        let turn = self.topic(mirror, topic).map_or(0, |record| record.turn);
        if commands.turn <= turn {
            return;
        }

        // The command overrides a stop made by version 0.3.0, using a turn in which nothing was
        // copied.
        if self.topic(mirror, topic).is_none() {
            let stopped = TopicValue {
                desired: DesiredState::Stopped,
                ..TopicValue::default()
            };
            self.put_topic(mirror, topic, stopped);
            if let Some(theirs) = &facts.source.record {
                self.continue_topics(mirror, topic, theirs);
            }
        }
        self.update_topic(mirror, topic, |new| new.turn = commands.turn);
    }

    fn promote_new_topics(&mut self, mirror: &Arc<str>, command: &Command) {
        let key = Scope::NewTopics.of(mirror);
        let snapshot = Snapshot {
            topics: BTreeMap::new(),
            destination_commands: self.commands(&key),
            ..command.snapshot
        };
        let commands = new_topics_after_command(&snapshot, command.cause, command.now_ms);
        self.set_commands(key, Some(commands.raised_to(command.generation)));

        // Each claim was planned before this command, and would begin to copy into a topic that the
        // command has given to the clients.
        for topic in self.claimed_topics(mirror) {
            self.withdraw_claim(mirror, &topic);
        }
    }

    /// Stops the copies that someone has made writable manually, and records a conflict for each.
    /// Returns the topics that it stopped.
    #[doc(hidden)]
    pub fn release_topics(
        &mut self,
        mirror: &Arc<str>,
        mut topics: Vec<Arc<str>>,
        command: &Command,
    ) -> Vec<Arc<str>> {
        // If the topic was stopped since its configs were read, the stop itself may have removed
        // the overrides.
        topics.retain(|topic| {
            let commands = self.commands(&Scope::Topic(Arc::clone(topic)).of(mirror));
            let recorded = commands.zip(self.topic(mirror, topic));
            recorded.is_some_and(|(commands, record)| commands.holds(record))
        });

        for topic in &topics {
            let options = StopOptions {
                seen_offset: None,
                dry_run: false,
                is_for_all: false,
                raise_epochs: false,
            };
            let outcome = self.promote_topic(mirror, topic, None, options, command);
            if outcome.is_ok() {
                // The operator has set the configs, and the groups belong to the clients. Only the
                // ACLs of the mirror are left to remove.
                self.update_topic(mirror, topic, |new| {
                    new.restored_configs.clear();
                    new.last_round_made = true;
                });
            }
        }
        topics
    }
}
