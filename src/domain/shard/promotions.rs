//! Records a *promotion* in the state topic: a switch or failover that makes this cluster active
//! for topics of a pair. It stops the topics, and stores a command record, from which both sites
//! derive the mirroring direction (`failback::direction`).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Draft, Refusal, StopOptions};
use crate::failback::direction::{new_topics_after_command, topic_after_command};
use crate::failback::snapshot::{Site, Snapshot, TopicFacts};
use crate::state_topic::commands::{Commands, PromotionCause, Scope};
use crate::state_topic::notes::NoteKind;
use crate::state_topic::state::DesiredState;
use crate::state_topic::values::{Addition, Claim, TopicValue};

/// A switch or failover command for a mirror that is part of a pair.
#[derive(Clone, Debug)]
pub struct Command {
    pub cause: PromotionCause,
    /// Milliseconds since 1970.
    pub now_ms: i64,
    /// The command is for all topics, so new topics are also active on this cluster from now on.
    pub is_for_all: bool,
    /// The state records of both sites, as this process last read them. The draft replaces those of
    /// this site with the current ones.
    pub snapshot: Snapshot,
    /// Orders this command after all earlier ones. See [`Snapshot::next_generation`].
    pub generation: i64,
}

impl Draft<'_> {
    /// Replaces this site's state records in a snapshot with the current ones. The snapshot comes
    /// from a cached view of the state topic, which can lag.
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

    /// Stops topics, each independently. For a mirror of a pair, also stores the `command` for
    /// them.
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

    /// Stops a topic if the mirror has a state record of it, and stores that its clients now use
    /// this cluster.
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
        match self.stop_topic(mirror, topic, addition, options) {
            // The mirror has never written to this topic, so it is already writable and there is
            // nothing to stop.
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

    /// Writes the command record. If that has a later turn number than the stopped topic, also sets
    /// the topic's turn to it.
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

        // The command must override a stop that version 0.3.0 made. That version stores no command
        // records and compares only turn numbers. So this site stores a later turn, in which
        // nothing was mirrored.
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

        // The existing claims were made before this command. Each would start mirroring into a
        // topic that the command has just made active for clients, so they are withdrawn.
        for topic in self.claimed_topics(mirror) {
            self.withdraw_claim(mirror, &topic);
        }
    }

    /// Stops the mirrored topics that someone has made writable manually, by removing their config
    /// overrides. Clients may now write to both clusters, so this stores a conflict between the
    /// sites for each topic. Returns the topics that it stopped.
    pub fn release_topics(
        &mut self,
        mirror: &Arc<str>,
        mut topics: Vec<Arc<str>>,
        command: &Command,
    ) -> Vec<Arc<str>> {
        // Skip a topic that was stopped after its configs were read. That stop, and not a person,
        // may have removed the overrides.
        topics.retain(|topic| {
            let commands = self.commands(&Scope::Topic(Arc::clone(topic)).of(mirror));
            let recorded = commands.zip(self.topic(mirror, topic));
            recorded.is_some_and(|(commands, record)| record.is_held_in_turn(&commands))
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
                // The operator has already set the configs, and the consumer offsets now belong to
                // the clients. So the stop neither restores configs nor syncs offsets, and only
                // removes the mirror's ACLs.
                self.update_topic(mirror, topic, |new| {
                    new.restored_configs.clear();
                    new.last_round_made = true;
                });
            }
        }
        topics
    }
}
