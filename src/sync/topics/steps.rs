//! Queues the steps of all topics, and starts a few at a time. Must not decide which step a topic needs.

use std::collections::VecDeque;
use std::sync::Arc;

use futures::future::BoxFuture;

use super::context::Context;
use super::create::prepare;
use super::events::{Event, StepResult, Work};
use super::hold::hold_or_wait;
use super::recreate::recreate;
use super::restore::restore;
use crate::domain::records::align::Shared;
use crate::domain::state_topic::state::DesiredState;
use crate::domain::topics::desired::{TopicEntry, TopicGate};

/// Steps of different topics that run at the same time.
const AT_ONCE: usize = 8;

/// The steps that wait, and the number of steps that run.
#[derive(Default)]
pub(super) struct Steps {
    waiting: VecDeque<(Arc<str>, Work)>,
    running: usize,
}

impl Steps {
    pub(super) fn push(&mut self, topic: Arc<str>, work: Work) {
        self.waiting.push_back((topic, work));
    }

    /// The next step, if it may start now.
    pub(super) fn pop(&mut self) -> Option<(Arc<str>, Work)> {
        let next = self.waiting.pop_front_if(|_| self.running < AT_ONCE)?;
        self.running = self.running.saturating_add(1);
        Some(next)
    }

    pub(super) fn ended(&mut self) {
        self.running = self.running.saturating_sub(1);
    }
}

/// The future of a step. `entry` is absent if the topic was recovered while the step waited. Only a recreation needs `shared`.
pub(super) fn start(
    context: Arc<Context>,
    topic: Arc<str>,
    work: Work,
    entry: Option<&TopicEntry>,
    shared: Vec<Shared>,
) -> BoxFuture<'static, Event> {
    let ids = entry.map(|entry| (entry.source_topic_id, entry.destination_topic_id));
    let ids = ids.unwrap_or_default();
    let known_partitions = entry.map_or(0, |entry| entry.partitions);
    let was_refused = entry.is_some_and(|entry| matches!(entry.gate, TopicGate::Failed { .. }));
    let is_wanted = context.prepared_for(&topic) == DesiredState::Mirroring;
    Box::pin(async move {
        let result = match work {
            Work::Prepare(partitions, step) => {
                let result = prepare(&context, &topic, partitions, step, ids.0, was_refused);
                StepResult::Prepared(partitions, result.await)
            }
            Work::Hold => {
                let result = hold_or_wait(&context, &topic, ids, known_partitions, is_wanted);
                StepResult::Held(Box::pin(result).await)
            }
            Work::Restore => StepResult::Restored(restore(&context, &topic).await),
            Work::Recreate => {
                StepResult::Recreated(Box::pin(recreate(&context, &topic, ids.0, shared)).await)
            }
        };
        Event::StepEnded(topic, result)
    })
}
