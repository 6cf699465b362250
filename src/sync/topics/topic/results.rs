//! Updates a mirrored topic's state when one of its steps starts or ends. `steps` runs them.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tracing::{debug, info, warn};
use truemirror_domain::reasons::Code;
use truemirror_domain::standing::TopicBlocker;
use truemirror_domain::topics::desired::{Hold, RefusedPartitions, TopicGate};

use super::phase::Change;
use super::{Failure, Topic};
use crate::topics::context::Context;
use crate::topics::events::{Effect, Effects, Event, StepResult, TopicWork};
use crate::topics::step_error::StepError;

/// Two mirrors can start on the same topic at the same time. They write to different partitions of
/// the state topic, so neither write rejects the other. Each therefore waits this long for the
/// other's state record before it mirrors.
const RIVAL_PAUSE: Duration = Duration::from_secs(1);

impl Topic {
    /// Called when a step starts. Remembers if the step can write the topic's first state record,
    /// because another mirror may be starting on the topic at the same time.
    pub(super) fn step_started(&mut self, context: &Context, work: &TopicWork) {
        let may_write_first_record = matches!(work, TopicWork::Prepare { .. } | TopicWork::Hold);
        self.may_have_rival |= may_write_first_record && context.record(&self.name).is_none();
    }

    /// Handles the result of a step. The reconciler itself retries a restore or a recreation.
    pub(super) fn step_ended(
        &mut self,
        context: &Arc<Context>,
        result: StepResult,
        effects: &mut Effects,
    ) {
        self.phase.apply(Change::StepEnded);

        match result {
            StepResult::Prepared { .. } | StepResult::Held(_) if self.has_permanent_failure() => {}
            StepResult::Prepared {
                result: Ok(ready), ..
            } => self.on_prepared(ready, effects),
            // Partitions cannot be added, so keep mirroring the existing ones.
            StepResult::Prepared {
                partitions,
                result: Err(StepError::Refused(reason)),
                ..
            } if self.is_ready() => {
                effects.push(Effect::Retry);
                let reason = reason.or_code(Code::TopicRequestRefused);
                self.log_failure(context, &reason, Failure::Temporary);
                let partitions = self.entry.partitions..partitions;
                self.entry.refused = Some(RefusedPartitions { partitions, reason });
            }
            StepResult::Held(Ok(hold)) => self.on_held(context, hold, effects),
            // The topic already had overrides, so keep mirroring with the configs that are in
            // force.
            StepResult::Held(Err(StepError::Refused(reason))) if self.is_held() => {
                let reason = reason.or_code(Code::TopicRequestRefused);
                self.log_failure(context, &reason, Failure::Temporary);
            }
            StepResult::Prepared {
                result: Err(error), ..
            }
            | StepResult::Held(Err(error)) => {
                effects.push(Effect::Retry);
                self.step_failed(context, error);
            }
            StepResult::Restored(result) => self.on_restored(context, result),
            StepResult::Recreated(Ok(None)) => {}
            StepResult::Recreated(Ok(Some(ready))) => {
                self.entry.partitions = ready.partitions;
                self.on_renewed(context, ready.destination_topic_id, effects);
            }
            // Only log the error. The repair has already written it into the reasons of the
            // partitions.
            StepResult::Recreated(Err(StepError::Refused(reason))) => {
                self.log_failure(context, &reason, Failure::Temporary);
            }
            StepResult::Recreated(Err(error)) => self.step_failed(context, error),
        }
    }

    fn step_failed(&mut self, context: &Context, error: StepError) {
        match error {
            StepError::Refused(reason) => self.fail(
                context,
                &reason.or_code(Code::TopicRequestRefused),
                Failure::Temporary,
            ),
            // An unreachable cluster is reported elsewhere, once for all topics.
            StepError::Unreached(reason) => {
                debug!(mirror = %context.mirror, topic = %self.name, %reason, "topic is waiting");
            }
            StepError::Waiting(reason) => {
                if self.is_new_text(&reason) {
                    info!(mirror = %context.mirror, topic = %self.name, %reason, "topic is waiting");
                }
            }
        }
    }

    fn on_held(&mut self, context: &Arc<Context>, hold: Hold, effects: &mut Effects) {
        if context.record(&self.name).is_none() {
            // The hold has written the topic's state record, but this process has not read it back
            // yet. Repeat the step until it has.
            self.queue(TopicWork::Hold, effects);
        } else if self.may_have_rival && context.states.model().mirrors().len() > 1 {
            self.phase.apply(Change::StepQueued);
            let name = Arc::clone(&self.name);
            effects.push(Effect::run(async move {
                sleep(RIVAL_PAUSE).await;
                Event::RivalPauseEnded(name, hold)
            }));
        } else {
            self.mirror_unless_rival(context, hold, effects);
        }
    }

    /// Lets the data path mirror a held topic, unless another mirror copies it: only one mirror may
    /// write to a topic.
    pub(super) fn mirror_unless_rival(
        &mut self,
        context: &Arc<Context>,
        hold: Hold,
        effects: &mut Effects,
    ) {
        self.phase.apply(Change::StepEnded);
        if self.has_permanent_failure() {
            return;
        }

        self.may_have_rival = false;
        if let Some(mirror) = context.rival(&self.name) {
            self.refuse(context, &TopicBlocker::CopiedBy(mirror), effects);
        } else {
            self.entry.gate = TopicGate::Held(hold);
            if context.must_note_hold(&self.name) {
                effects.push(Effect::Retry);
            }
            self.logged = None;
        }
    }

    fn on_restored(&mut self, context: &Context, result: Result<(), StepError>) {
        self.hold_wanted = false;
        self.entry.gate = TopicGate::Unheld;

        let Err(error) = result else { return };
        self.restored_by = None;
        let StepError::Refused(reason) = error else {
            return self.step_failed(context, error);
        };

        let reason = reason.to_string();
        if self.is_new_text(&reason) {
            warn!(
                mirror = %context.mirror, topic = %self.name, %reason,
                "cannot restore the configs or the write access of a stopped topic, retrying"
            );
        }
    }
}
