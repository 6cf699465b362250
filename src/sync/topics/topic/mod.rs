//! The reconciler's state machine for one mirrored topic. Its *gate* tells the data path whether
//! records may be mirrored: only once the topic is held, and not while it has failed.
//!
//! Only [`Topic::on`] changes the state: through `listing` after the metadata of both clusters was
//! fetched, `records` after a change in the state topic, and `results` after a step. This file has
//! the transitions that they share. It only queues steps, and sends no requests.

mod absence;
mod event;
mod listing;
mod phase;
mod records;
mod results;

use std::sync::Arc;

use tracing::{error, warn};
use truemirror_domain::reasons::Reason;
use truemirror_domain::shard::PartitionWrite;
use truemirror_domain::standing::TopicBlocker;
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::values::{MirrorPartition, PartitionValue, TopicValue};
use truemirror_domain::topics::desired::{TopicEntry, TopicGate};
use truemirror_domain::types::TopicId;

pub(super) use self::absence::Absence;
pub(super) use self::event::{FollowUp, TopicEvent};
use self::phase::{Change, CopySighting, SeenRecords, TopicPhase};
use super::context::Context;
use super::events::{Effect, Effects, Event, Ready, TopicWork};

/// How long a topic stays FAILED.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Failure {
    /// Until an operator recovers it, or a source topic that was missing is accepted again.
    Permanent,
    /// Until a later listing of both clusters shows that the cause is gone.
    Temporary,
}

/// A topic of the mirror.
#[derive(Debug)]
pub(super) struct Topic {
    name: Arc<str>,
    /// What is published to the data path, including the gate.
    entry: TopicEntry,
    phase: TopicPhase,
    seen: SeenRecords,
    /// True if the data path has requested the config overrides.
    hold_wanted: bool,
    /// True while the mirror is starting on this topic, when another mirror may want it at the same
    /// time.
    may_have_rival: bool,
    /// How many listings of the source in a row have lacked the topic.
    missed_at_source: u32,
    /// Set if the topic has failed because the source's listings do not have it any more.
    absence: Option<Absence>,
    last_copy: CopySighting,
    /// The epoch of the state record for which the topic's configs were last restored. The same
    /// state record must not cause a second restore.
    restored_by: Option<i32>,
    /// The last reason that was logged.
    logged: Option<String>,
}

impl Topic {
    pub(super) fn new(name: &Arc<str>) -> Self {
        Self {
            name: Arc::clone(name),
            entry: TopicEntry {
                partitions: 0,
                source_topic_id: TopicId::default(),
                destination_topic_id: TopicId::default(),
                gate: TopicGate::Unheld,
                shared: Vec::new(),
                refused: None,
                failed_at: Vec::new(),
            },

            phase: TopicPhase::Listed,
            seen: SeenRecords::default(),
            hold_wanted: false,
            may_have_rival: false,
            missed_at_source: 0,
            absence: None,
            last_copy: CopySighting::Same,
            restored_by: None,
            logged: None,
        }
    }

    /// Builds a topic from its state record. `failed` is its partition count if all of its
    /// partitions have failed permanently, otherwise 0.
    pub(super) fn recorded(name: &Arc<str>, record: &TopicValue, failed: i32) -> Self {
        let mut topic = Self::new(name);
        topic.entry.partitions = failed;
        topic.entry.source_topic_id = record.source_topic_id;
        topic.entry.destination_topic_id = record.destination_topic_id;
        // A permanently failed topic is not restarted, even if the destination now has a different
        // topic with its name.
        if failed > 0 && !record.destination_topic_id.is_zero() {
            topic.phase = TopicPhase::Ready;
        }
        topic
    }

    pub(super) fn entry(&self) -> &TopicEntry {
        &self.entry
    }

    pub(super) fn is_ready(&self) -> bool {
        matches!(self.phase, TopicPhase::Ready | TopicPhase::Working)
    }

    pub(super) fn is_busy(&self) -> bool {
        matches!(self.phase, TopicPhase::Preparing | TopicPhase::Working)
    }

    /// True while nothing has called for the config overrides yet. That happens when the logs of
    /// one partition have been compared, or when the data path requests them.
    pub(super) fn awaits_comparison(&self) -> bool {
        !self.hold_wanted && !self.is_held()
    }

    pub(super) fn is_outdated(&self) -> bool {
        self.seen.stop
    }

    pub(super) fn may_be_at_source(&self) -> bool {
        self.missed_at_source < 2
    }

    pub(super) fn is_held(&self) -> bool {
        matches!(self.entry.gate, TopicGate::Held(_))
    }

    fn has_permanent_failure(&self) -> bool {
        matches!(self.entry.gate, TopicGate::Failed { permanent, .. } if permanent)
    }

    /// The states of the partitions, in order.
    pub(super) fn states(&self, context: &Context) -> impl Iterator<Item = PartitionValue> {
        (0..self.entry.partitions)
            .map(|index| context.partition(&self.name, index).unwrap_or_default())
    }

    /// True if both logs of every partition are known to be equal. A partition becomes MIRRORING
    /// after a successful comparison. But one that is resumed after a pause is MIRRORING before its
    /// comparison, so it does not count.
    pub(super) fn is_found_equal(&self, context: &Context) -> bool {
        self.is_found_equal_in(context, |_| true)
    }

    /// Like [`Self::is_found_equal`], but a resumed partition counts as equal if `needs_proof`
    /// returns false for it.
    pub(super) fn is_found_equal_in(
        &self,
        context: &Context,
        needs_proof: impl Fn(i32) -> bool,
    ) -> bool {
        let is_equal = |(index, value): (i32, PartitionValue)| {
            value.state == PartitionState::Mirroring
                && (value.previous_state != PartitionState::Paused || !needs_proof(index))
        };
        self.is_ready() && (0..).zip(self.states(context)).all(is_equal)
    }

    /// Queues a step. No other step of the topic may wait or run.
    fn queue(&mut self, work: TopicWork, effects: &mut Effects) {
        self.phase.apply(Change::StepQueued);
        effects.push(Effect::Queue(Arc::clone(&self.name), work));
    }

    /// Accepts the destination topic, and applies its overrides if the data path is waiting for
    /// them.
    fn on_prepared(&mut self, ready: Ready, effects: &mut Effects) {
        self.phase.apply(Change::StepEnded);
        if self.has_permanent_failure() {
            return;
        }

        self.entry.destination_topic_id = ready.destination_topic_id;
        self.entry.partitions = ready.partitions;
        if !self.is_ready() {
            self.phase.apply(Change::CopyAccepted);
            self.entry.gate = TopicGate::Unheld;
        }
        self.logged = None;

        if self.hold_wanted && !self.is_held() {
            self.queue(TopicWork::Hold, effects);
        }
    }

    /// Accepts a recreated destination topic. It will contain only mirrored records, so its
    /// overrides are applied immediately.
    fn on_renewed(&mut self, context: &Context, topic_id: TopicId, effects: &mut Effects) {
        self.entry.destination_topic_id = topic_id;
        self.entry.gate = TopicGate::Unheld;
        self.entry.shared = Vec::new();
        self.phase.apply(Change::CopyAccepted);
        self.seen.recreation = false;
        self.last_copy = CopySighting::Same;
        self.logged = None;
        self.hold_wanted = true;

        if context.desired(&self.name) == DesiredState::Mirroring && !self.is_busy() {
            self.queue(TopicWork::Hold, effects);
        }
    }

    /// Rejects a topic that belongs to another mirror or to clients. If another mirror copies it,
    /// this mirror's state record of it is removed too. Otherwise this mirror could later act on
    /// that state record, and make the other mirror's topic writable or restore its configs.
    fn refuse(&mut self, context: &Arc<Context>, blocker: &TopicBlocker, effects: &mut Effects) {
        let has_rival = matches!(blocker, TopicBlocker::CopiedBy(_));
        if has_rival && context.record(&self.name).is_some() && context.coordinates() {
            let context = Arc::clone(context);
            let name = Arc::clone(&self.name);
            effects.push(Effect::run(async move {
                Event::Written {
                    succeeded: context.remove_record(&name).await.is_ok(),
                }
            }));
        }
        self.block_temporarily(context, &blocker.reason(&context.mirror, &self.name));
    }

    /// Blocks the topic temporarily. Once the cause is gone, the data path compares both logs and
    /// requests the config overrides again.
    fn block_temporarily(&mut self, context: &Context, reason: &Reason) {
        self.phase.apply(Change::CopyGivenUp);
        self.hold_wanted = false;
        self.fail_if_wanted(context, reason, Failure::Temporary);
    }

    /// Fails the topic because the source is a different cluster. The reason has already been
    /// logged, once for all topics.
    fn halt(&mut self, context: &Context, reason: &Reason) {
        self.logged = Some(reason.to_string());
        self.fail(context, reason, Failure::Permanent);
    }

    fn fail(&mut self, context: &Context, reason: &Reason, failure: Failure) {
        self.log_failure(context, reason, failure);
        self.close_gate(context, reason, failure);
    }

    /// Like `fail`, but logs nothing if mirroring of the topic is being stopped by a switch or
    /// failover. It does not need its source any more, and may be mirrored in the other direction
    /// already.
    fn fail_if_wanted(&mut self, context: &Context, reason: &Reason, failure: Failure) {
        if context.desired(&self.name) != DesiredState::Stopped {
            self.log_failure(context, reason, failure);
        }
        self.close_gate(context, reason, failure);
    }

    fn close_gate(&mut self, context: &Context, reason: &Reason, failure: Failure) {
        let permanent = failure == Failure::Permanent;
        if permanent && !self.has_permanent_failure() {
            self.entry.failed_at = self
                .states(context)
                .map(|value| value.state_epoch)
                .collect();
        }
        self.entry.gate = TopicGate::Failed {
            reason: reason.clone(),
            permanent,
        };
    }

    /// True if this text has not been logged yet. The caller logs it.
    fn is_new_text(&mut self, text: &str) -> bool {
        self.logged.replace(text.to_owned()).as_deref() != Some(text)
    }

    fn log_failure(&mut self, context: &Context, reason: &Reason, failure: Failure) {
        if !self.is_new_text(&reason.to_string()) {
            return;
        }

        let mirror = &context.mirror;
        let topic = &self.name;
        let code = reason.code_name();
        let reason = reason.message();
        if failure == Failure::Permanent {
            error!(%mirror, %topic, code, %reason, "topic is not mirrored any more");
        } else {
            warn!(
                %mirror, %topic, code, %reason,
                "topic cannot be mirrored now, retrying"
            );
        }
    }
}

fn write_states(context: &Context, writes: Vec<(MirrorPartition, PartitionWrite)>) -> Effect {
    let states = context.states.clone();
    let mirror = Arc::clone(&context.mirror);
    Effect::run(async move {
        let responses = states.write(&mirror, writes).await;
        Event::Written {
            succeeded: responses.iter().all(Result::is_ok),
        }
    })
}
