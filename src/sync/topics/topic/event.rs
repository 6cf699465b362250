//! The events of one mirrored topic's state machine, and `Topic::on`, the only function through
//! which they change it. It only dispatches to the handlers in this folder. To *hold* a topic means
//! to apply the config overrides that mirroring needs, and a *step* is asynchronous work for the
//! topic, such as creating it.

use std::sync::Arc;

use truemirror_domain::reasons::Reason;
use truemirror_domain::records::align::CommonRecords;
use truemirror_domain::standing::TopicClaims;
use truemirror_domain::state_topic::values::{PartitionValue, TopicValue};
use truemirror_domain::topics::desired::Hold;
use truemirror_kafka::cluster::{Metadata, TopicMetadata};

use super::Topic;
use super::listing::ListedIdentity;
use crate::topics::context::Context;
use crate::topics::describe::count;
use crate::topics::events::{Effects, StepResult, TopicWork};

pub(in crate::topics) enum TopicEvent<'e> {
    /// The source has listed the topic. `history` is that of both logs.
    SourceListed {
        original: &'e TopicMetadata,
        history: Vec<CommonRecords>,
    },
    /// Follows `SourceListed` if no step of the topic is queued or running. `claims` says whether
    /// this mirror may take the topic.
    BothListed {
        original: &'e TopicMetadata,
        copy: Option<&'e TopicMetadata>,
        claims: TopicClaims,
    },
    /// A listing of the source does not have the topic.
    SourceMissed,
    /// The destination has listed its topics. `source` is `None` if that cluster has not.
    DestinationListed {
        source: Option<&'e Metadata>,
        destination: &'e Metadata,
    },
    /// The source is another cluster.
    SourceReplaced(&'e Reason),

    /// The state topic has changed, so an operator may have recovered the topic.
    StatesChanged,
    RecordRead(&'e TopicValue),
    /// For the mirror's coordinator: the partitions that differ from their source.
    DivergencesRead {
        is_recreating: bool,
        diverged: Vec<&'e PartitionValue>,
    },
    /// For the mirror's coordinator: all partitions of a topic that awaits its first comparison.
    PartitionsRead(Vec<&'e PartitionValue>),
    /// For the mirror's coordinator: the record of a stop.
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
    /// Another mirror that wants the held topic has had the time to record it.
    ClaimPauseEnded(Hold),
}

/// The step that the table of topics must take at once after an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::topics) enum FollowUp {
    None,
    Publish,
    /// The topic starts over as a new one.
    Forget,
}

impl Topic {
    /// No other function outside of this folder changes a topic.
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
                claims,
            } => match self.identify(context, original, copy, effects) {
                ListedIdentity::Same => {
                    self.reconcile(context, count(original), copy, claims, effects)
                }
                ListedIdentity::Other => {}
                ListedIdentity::Recovered => return FollowUp::Forget,
            },
            TopicEvent::SourceMissed => self.on_missed(context, effects),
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
                if is_stopped || is_recreated || is_restored {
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
            TopicEvent::ClaimPauseEnded(hold) => self.on_claimed(context, hold, effects),
        }
        FollowUp::None
    }
}
