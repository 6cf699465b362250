//! Finds out when the configs of a topic must be held, and whether another mirror has the topic: only one mirror may have it. Must not
//! hold the configs itself.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tracing::debug;

use super::step_error::StepError;
use super::{Keeper, Outcome, Work};
use crate::domain::state_topic::state::{DesiredState, PartitionState};
use crate::domain::topics::desired::{Hold, TopicGate};
use crate::domain::types::TopicId;

/// Two mirrors can begin with the same topic at the same time. They write to different partitions of the state topic, so each waits this
/// long for the record of the other.
const CLAIM_PAUSE: Duration = Duration::from_secs(1);

impl Keeper {
    pub(super) fn want_hold(&mut self, name: &Arc<str>) {
        let Some(topic) = self.topics.get_mut(name) else {
            debug!(mirror = %self.stage.mirror, topic = %name, "hold of a topic that is not mirrored");
            return;
        };
        topic.hold_wanted = true;
        let is_copied =
            self.prepared_for(name) == DesiredState::Mirroring || self.is_stopping(name);
        let wanted = !self.deletion.is_seen() && is_copied && !self.is_recreated(name);
        let Some(topic) = self.topics.get_mut(name).filter(|_| wanted) else {
            return;
        };
        if topic.ready && !topic.busy && !topic.failed_for_good() {
            self.queue_hold(name);
        }
    }

    /// Marks a topic as new if the state topic does not list it yet: another mirror may begin with it at the same time. Returns the
    /// topic's ids at the source and at the destination.
    pub(super) fn claim(&mut self, name: &Arc<str>) -> (TopicId, TopicId) {
        let model = self.stage.states.model();
        let is_new = model.topic(&self.stage.mirror, name).is_none();
        let topic = self.topics.get_mut(name);
        topic.map_or_else(Default::default, |topic| {
            topic.new_claim |= is_new;
            (
                topic.entry.source_topic_id,
                topic.entry.destination_topic_id,
            )
        })
    }

    /// True while the last records of a topic may still be copied: its configs are held until all of its partitions are STOPPED.
    pub(super) fn is_stopping(&self, name: &Arc<str>) -> bool {
        let remembered = self.stage.states.model().topic(&self.stage.mirror, name);
        remembered.is_some_and(|topic| topic.is_to_be_given_back())
            && self
                .partitions_of(name)
                .iter()
                .any(|value| value.state != PartitionState::Stopped)
    }

    /// Queues the step that holds a topic's configs. No other step of the topic may wait or run.
    pub(super) fn queue_hold(&mut self, name: &Arc<str>) {
        if let Some(topic) = self.topics.get_mut(name) {
            topic.busy = true;
            self.waiting.push_back(Work::Hold(Arc::clone(name)));
        }
    }

    pub(super) fn held(&mut self, name: &Arc<str>, result: Result<Hold, StepError>) {
        let Some(topic) = self.step_ended(name) else {
            return;
        };
        let new_claim = topic.new_claim;
        match result {
            Ok(hold) => {
                let model = self.stage.states.model();
                if model.topic(&self.stage.mirror, name).is_none() {
                    // The record was written, but this process has not read it yet.
                    self.queue_hold(name);
                } else if new_claim && model.mirrors().len() > 1 {
                    if let Some(topic) = self.topics.get_mut(name) {
                        topic.busy = true;
                    }
                    let name = Arc::clone(name);
                    self.running.push(Box::pin(async move {
                        sleep(CLAIM_PAUSE).await;
                        Outcome::Claimed(name, hold)
                    }));
                } else {
                    self.claimed(name, hold);
                }
            }
            // The topic was held before: mirror on with the configs that are in force.
            Err(StepError::Refused(reason)) if topic.is_held() => {
                self.complain(name, &reason, false)
            }
            Err(error) => self.step_failed(name, error),
        }
    }

    pub(super) fn claimed(&mut self, name: &Arc<str>, hold: Hold) {
        let rival = self.rival(name);
        let Some(topic) = self.step_ended(name) else {
            return;
        };
        topic.new_claim = false;
        if let Some(mirror) = rival {
            self.refuse_rival(name, &mirror);
        } else {
            topic.entry.gate = TopicGate::Held(hold);
            topic.said = None;
        }
    }
}
