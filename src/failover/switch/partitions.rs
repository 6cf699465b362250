//! Works out which topics and partitions a running switch covers, from the source's current
//! metadata. Topics can be created, expanded or recreated during a switch, so it may have to add
//! them, wait until they are mirrored, or abort. `states` evaluates the state records of these
//! topics and partitions.
//!
//! In a pair, only the mirror whose source is a topic's active cluster mirrors that topic.

use std::slice::from_ref;
use std::sync::Arc;

use truemirror_config::NamePatterns;
use truemirror_domain::error_chain::chain;
use truemirror_domain::failback::planner::{Act, WaitCause};
use truemirror_domain::failover::switch::Event;
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::standing::Standing;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::state_topic::values::{MirrorPartition, TopicValue};
use truemirror_domain::topics::desired::TopicGate;
use truemirror_domain::topics::selection::TopicSelection;
use truemirror_domain::topics::unmirrored::Survivor;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::{Metadata, Topics};
use truemirror_sync::jobs::source_topics::is_same;

use super::context::Switcher;
use super::ends::ask_source;
use super::states::{CopyState, check_partition, check_topic};

/// The partitions of a switch, as the source has them now.
#[derive(Debug, Default)]
pub(super) struct SwitchPartitions {
    pub(super) mirroring: Vec<TopicPartition>,
    /// The partitions for which mirroring has not started. Partition 0 stands for a whole topic
    /// that has no state record yet.
    pub(super) not_begun: Vec<TopicPartition>,
    /// The new topics that the patterns of the switch select.
    pub(super) added_topics: Vec<Arc<str>>,
}

impl Switcher {
    /// Fetches the source's metadata, and checks the states of these sorted topics and of their
    /// partitions. An `Err` is the event that makes the switch wait or abort.
    pub(super) async fn list_partitions(
        &self,
        topics: &[Arc<str>],
        patterns: &[Arc<str>],
    ) -> Result<SwitchPartitions, Event> {
        // This check comes before any request to the source. If the source is dead and an operator
        // fails the topics over during the switch, the switch must end without waiting for the
        // source.
        for topic in topics {
            if let Some(record) = self.context().record(topic) {
                check_topic(topic, &record)?;
            }
        }

        let source = self.list_source().await?;

        let context = self.context();
        let plan = context
            .states
            .pairing(&context.mirror)
            .map(|pairing| pairing.plan());

        let mut matcher = NamePatterns::default();
        for pattern in patterns {
            matcher
                .push(pattern)
                .map_err(|error| Event::Blocker(error.to_string().into()))?;
        }

        let mut partitions = SwitchPartitions::default();
        for topic in self.added_topics(topics, &matcher, &source)? {
            // A topic without a state record has never been mirrored. Once added, it could not be
            // dropped from the switch again, even if it turned out not to be mirrored at all. So
            // the switch waits until that is known. For a pair, the loop at the end of this
            // function does the waiting.
            let has_record = context.record(&topic).is_some();
            if !has_record && plan.is_some() {
                continue;
            }
            let selection = self.lister.selector.selection(&topic, &source);
            if !has_record && selection == TopicSelection::OriginUnknown {
                partitions.not_begun.push(TopicPartition::of(&topic, 0));
            } else {
                partitions.added_topics.push(topic);
            }
        }

        for topic in topics {
            self.add_partitions_of(topic, &source, &mut partitions)?;
        }
        partitions
            .not_begun
            .extend(self.returning_topics(&matcher, &source)?);

        // In a pair, wait until each new source topic has been assigned an active cluster. If it
        // were still unassigned after the switch, it would follow the switched topics and become
        // active on the destination. That is harmless only if it is already active there.
        if let Some(plan) = plan {
            for topic in self.lister.selected_topics(&source).into_keys() {
                let belongs_to_destination = plan.topics.get(&topic).is_some_and(|planned| {
                    matches!(
                        planned.act,
                        Act::Wait(WaitCause::ActiveHere | WaitCause::TheirTurn)
                    )
                });
                if context.record(&topic).is_none() && !belongs_to_destination {
                    partitions.not_begun.push(TopicPartition::of(&topic, 0));
                }
            }
        }
        Ok(partitions)
    }

    async fn list_source(&self) -> Result<Arc<Metadata>, Event> {
        let context = self.context();
        let listing = async {
            let metadata = context.source.refresh(Topics::All).await;
            metadata.map_err(|error| chain(&error).to_string())
        };
        let metadata = ask_source(&context.source, listing).await?;

        context.source_contact.answered();
        self.lister.selector.catch_up(&context.source).await;
        Ok(metadata)
    }

    /// Returns the topics that the patterns select, but that are not yet among the switch's sorted
    /// `topics`.
    fn added_topics(
        &self,
        topics: &[Arc<str>],
        matcher: &NamePatterns,
        source: &Metadata,
    ) -> Result<Vec<Arc<str>>, Event> {
        let is_stopped =
            |record: TopicValue| record.desired == DesiredState::Stopped && record.claim.is_none();
        let is_new = |topic: &Arc<str>| {
            topics.binary_search(topic).is_err()
                && matcher.matches(topic)
                && !self.context().record(topic).is_some_and(is_stopped)
        };
        self.check_refused_topics(source, is_new)?;
        self.check_directions(source, matcher)?;

        let selected = self.lister.selected_topics(source);
        Ok(selected.into_keys().filter(is_new).collect())
    }

    /// Returns partition 0, which stands for the whole topic, of each selected topic that is about
    /// to be mirrored again: it was recreated on the source, or the configuration includes it
    /// again.
    fn returning_topics(
        &self,
        matcher: &NamePatterns,
        source: &Metadata,
    ) -> Result<Vec<TopicPartition>, Event> {
        let context = self.context();
        let model = context.states.model();
        let mut topics = model.recreated_topics(&context.mirror, Some(source));
        topics.extend(self.lister.selector.reselected(model));
        topics.retain(|topic| matcher.matches(topic));

        match topics
            .iter()
            .find(|topic| model.replacement(&context.mirror, topic).awaits_operator())
        {
            Some(topic) => Err(Event::Blocker(format!(
                "topic {topic} was deleted and recreated on {}, and {} still has the old records; \
                 see what to do with: truemirror status",
                self.source_name(),
                self.destination_name()
            ).into())),
            None => Ok(topics
                .iter()
                .map(|topic| TopicPartition::of(topic, 0))
                .collect()),
        }
    }

    /// Rejects the switch if one of its new topics cannot be mirrored. Such a topic has no state
    /// record and does not exist on the destination, so no other check sees it.
    fn check_refused_topics(
        &self,
        source: &Metadata,
        is_new: impl Fn(&Arc<str>) -> bool,
    ) -> Result<(), Event> {
        // A topic that belongs to another mirror is not part of this switch. The readiness check
        // reports it.
        let belongs_to_others =
            |name| matches!(self.lister.usage(name).standing(), Standing::Refused(_));

        let prepared = Arc::clone(&self.context().topics.borrow());
        for (name, entry) in &prepared.topics {
            if let TopicGate::Failed { reason, .. } = &entry.gate
                && source.topics.contains_key(name)
                && is_new(name)
                && !belongs_to_others(name)
            {
                return Err(Event::Blocker(
                    format!("topic {name} is FAILED: {reason}").into(),
                ));
            }
        }
        Ok(())
    }

    /// Rejects the switch if the patterns select a topic for which the pair has no active cluster,
    /// or two conflicting ones.
    fn check_directions(&self, source: &Metadata, matcher: &NamePatterns) -> Result<(), Event> {
        let context = self.context();
        let Some(pairing) = context.states.pairing(&context.mirror) else {
            return Ok(());
        };

        for (name, planned) in pairing.plan().topics {
            let (code, reason) = match planned.act {
                Act::Wait(reason @ WaitCause::NoActiveCluster) => (Code::Undecided, reason),
                Act::Wait(reason @ WaitCause::Conflict) => (Code::Conflict, reason),
                _ => continue,
            };
            if matcher.matches(&name) && source.topics.contains_key(&name) {
                let reason = pairing.reason(reason, from_ref(&name));
                let reason = Reason::new(code, format!("topic {name}: {reason}"));
                return Err(Event::Blocker(reason));
            }
        }
        Ok(())
    }

    fn add_partitions_of(
        &self,
        topic: &Arc<str>,
        source: &Metadata,
        partitions: &mut SwitchPartitions,
    ) -> Result<(), Event> {
        let context = self.context();
        let record = context.record(topic);
        let topic_id = record.as_ref().map(|record| record.source_topic_id);
        let topic_id = topic_id.unwrap_or_default();

        let metadata = source.topics.get(topic);
        let Some(metadata) = metadata.filter(|metadata| is_same(topic_id, metadata)) else {
            // The topic is missing on the source, or was recreated. If other known topics still
            // exist, the source has not been wiped, and the deletion will soon be stored in the
            // state topic. The switch waits for that, and then drops the topic.
            let pairing = context.states.pairing(&context.mirror);
            let pair = pairing.as_ref().map(|pairing| pairing.records());
            if record.is_some()
                && context
                    .states
                    .model()
                    .survivor(&context.mirror, pair, source)
                    > Survivor::None
            {
                partitions.not_begun.push(TopicPartition::of(topic, 0));
                return Ok(());
            }

            // A broker that has just started may not know the topic yet.
            return Err(Event::Unresponsive(format!(
                "{} does not list topic {topic}, or the topic was recreated",
                self.source_name()
            )));
        };

        for index in metadata.partitions.keys() {
            let key = MirrorPartition::new(&context.mirror, topic, *index);
            let value = context.states.model().partition(&key).unwrap_or_default();
            match check_partition(&key.partition, &value, record.as_ref())? {
                CopyState::NotBegun => partitions.not_begun.push(key.partition),
                CopyState::Mirroring => partitions.mirroring.push(key.partition),
            }
        }
        Ok(())
    }
}
