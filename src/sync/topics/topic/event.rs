//! The events of one mirrored topic's state machine, and `Topic::on`, the only function through
//! which they change it. It only dispatches to the handlers in this folder.

use std::sync::Arc;

use truemirror_domain::reasons::Reason;
use truemirror_domain::records::align::CommonRecords;
use truemirror_domain::standing::TopicUsage;
use truemirror_domain::state_topic::values::{PartitionValue, TopicValue};
use truemirror_domain::topics::desired::Hold;
use truemirror_kafka::cluster::{Metadata, TopicMetadata};

use super::listing::ListedIdentity;
use super::{Absence, Topic};
use crate::topics::context::Context;
use crate::topics::describe::count;
use crate::topics::events::{Effects, StepResult, TopicWork};

pub(in crate::topics) enum TopicEvent<'e> {
    /// The source's metadata contains the topic, as `original`. `history` says, for each partition,
    /// which records both logs share from earlier mirroring.
    SourceListed {
        original: &'e TopicMetadata,
        history: Vec<CommonRecords>,
    },
    /// Follows `SourceListed` if no step of the topic is queued or running. `copy` is the
    /// destination topic, if it exists. `usage` says which other mirrors use the topic name, and
    /// so whether this one may mirror it.
    BothListed {
        original: &'e TopicMetadata,
        copy: Option<&'e TopicMetadata>,
        usage: TopicUsage,
    },
    /// The source's metadata does not contain the topic.
    SourceMissed(Absence),
    /// The destination's metadata was fetched. `source` is `None` if the source's is not available.
    DestinationListed {
        source: Option<&'e Metadata>,
        destination: &'e Metadata,
    },
    /// The source is a different cluster than before, or the prefix for topic names has changed.
    SourceReplaced(&'e Reason),

    /// The state topic has changed, so an operator may have recovered the topic.
    StatesChanged,
    /// The topic's current state record.
    RecordRead(&'e TopicValue),
    /// The partitions that differ from their source. `is_recreating` is true if a repair has begun.
    /// Sent only in the process that coordinates the mirror.
    DivergencesRead {
        is_recreating: bool,
        diverged: Vec<&'e PartitionValue>,
    },
    /// The states of all partitions, for a topic whose logs have not been compared yet. Sent only
    /// in the process that coordinates the mirror.
    PartitionsRead(Vec<&'e PartitionValue>),
    /// The state record says that mirroring is stopped, and that the topic must still be handed
    /// over to clients. Sent only in the process that coordinates the mirror.
    StopRead {
        record: &'e TopicValue,
        are_topics_known: bool,
    },

    /// The data path needs the config overrides.
    HoldRequested {
        is_mirror_deleted: bool,
    },
    StepStarted(&'e TopicWork),
    StepEnded(StepResult),
    /// The pause after the topic's first hold has ended. If another mirror started on the same
    /// topic at the same time, its state record is visible by now.
    RivalPauseEnded(Hold),
}

/// What the caller must do at once after an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::topics) enum FollowUp {
    None,
    /// Publish the topics to the data path again.
    Publish,
    /// Remove the topic from the table of topics, so that it starts over as a new one.
    Forget,
}

impl Topic {
    /// Applies an event. No other function that is visible outside of this folder changes a topic.
    pub(in crate::topics) fn on(
        &mut self,
        event: TopicEvent<'_>,
        context: &Arc<Context>,
        effects: &mut Effects,
    ) -> FollowUp {
        match event {
            TopicEvent::SourceListed { original, history } => {
                self.on_listed(context, original, history, effects)
            }
            TopicEvent::BothListed {
                original,
                copy,
                usage,
            } => match self.identify(context, original, copy, effects) {
                ListedIdentity::Same => {
                    effects.extend(self.resume_if_back(context, original));
                    self.reconcile(context, count(original), copy, usage, effects)
                }
                ListedIdentity::Other => {}
                ListedIdentity::Recovered => return FollowUp::Forget,
            },
            TopicEvent::SourceMissed(absence) => self.on_missed(context, absence, effects),
            TopicEvent::DestinationListed {
                source,
                destination,
            } => self.adopt_from_destination(context, source, destination, effects),
            TopicEvent::SourceReplaced(reason) => self.halt(context, reason),

            TopicEvent::StatesChanged => {
                if self.check_recovery(context) {
                    return FollowUp::Forget;
                }
            }
            TopicEvent::RecordRead(record) => {
                let is_stopped = self.follow_start(record, effects);
                let is_recreated = self.follow_recreation(context, record, effects);
                let is_restored = self.follow_restore(record);
                let has_lost = self.follow_lost_partitions(context, record);
                if is_stopped || is_recreated || is_restored || has_lost {
                    return FollowUp::Publish;
                }
            }
            TopicEvent::DivergencesRead {
                is_recreating,
                diverged,
            } => self.recreate_if_diverged(context, is_recreating, diverged, effects),
            TopicEvent::PartitionsRead(states) => self.hold_if_adopted(context, states, effects),
            TopicEvent::StopRead {
                record,
                are_topics_known,
            } => self.restore_if_stopped(context, record, are_topics_known, effects),

            TopicEvent::HoldRequested { is_mirror_deleted } => {
                self.want_hold(context, is_mirror_deleted, effects)
            }
            TopicEvent::StepStarted(work) => self.step_started(context, work),
            TopicEvent::StepEnded(result) => self.step_ended(context, result, effects),
            TopicEvent::RivalPauseEnded(hold) => self.mirror_unless_rival(context, hold, effects),
        }
        FollowUp::None
    }
}
