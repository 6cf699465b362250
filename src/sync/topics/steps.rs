//! Queues the steps of all topics, and starts a few at a time. Must not decide which step a topic
//! needs.

use std::collections::VecDeque;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::Semaphore;
use truemirror_domain::records::align::Shared;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::topics::desired::{TopicEntry, TopicGate};

use super::context::Context;
use super::create::prepare;
use super::events::{Event, StepResult, Work};
use super::hold::hold_or_wait;
use super::recreate::recreate;
use super::restore::{restore, restore_together};

/// Holds of different topics that run at the same time, and as many creations. They share their
/// requests.
const AT_ONCE: usize = 100;

/// A recreation reads logs, so it starts only while fewer steps run.
const RECREATED_AT_ONCE: usize = 8;

/// Stopped topics that share their requests. The last round of each set reads all groups, so sets
/// are large. The queue of a state partition must have room for a decision of each.
const RESTORED_TOGETHER: usize = 2_500;

/// The steps that wait, and the number of steps that run.
#[derive(Default)]
pub(super) struct Steps {
    waiting: VecDeque<(Arc<str>, Work)>,
    running: usize,
    /// A topic is copied right after its hold, so holds do not wait until all other topics are
    /// created.
    holds: VecDeque<Arc<str>>,
    holding: usize,
    /// Clients wait for these steps, so they have a queue of their own.
    restores: VecDeque<Arc<str>>,
    restoring: usize,
}

impl Steps {
    pub(super) fn push(&mut self, topic: Arc<str>, work: Work) {
        match work {
            Work::Restore => self.restores.push_back(topic),
            Work::Hold => self.holds.push_back(topic),
            work => self.waiting.push_back((topic, work)),
        }
    }

    /// True if topics wait for their turn to be prepared or recreated.
    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// The next step, if it may start now.
    pub(super) fn pop(&mut self) -> Option<(Arc<str>, Work)> {
        if let Some(topic) = self.holds.pop_front_if(|_| self.holding < AT_ONCE) {
            self.holding = self.holding.saturating_add(1);
            return Some((topic, Work::Hold));
        }
        let next = self.waiting.pop_front_if(|(_, work)| {
            self.running
                < if matches!(work, Work::Recreate) {
                    RECREATED_AT_ONCE
                } else {
                    AT_ONCE
                }
        })?;
        self.running = self.running.saturating_add(1);
        Some(next)
    }

    /// The stopped topics whose restore may start now.
    pub(super) fn pop_restores(&mut self) -> Vec<Arc<str>> {
        if self.restoring > AT_ONCE {
            return Vec::new();
        }
        let count = self.restores.len().min(RESTORED_TOGETHER);
        self.restoring = self.restoring.saturating_add(count);
        self.restores.drain(..count).collect()
    }

    pub(super) fn ended(&mut self, result: &StepResult) {
        let count = match result {
            StepResult::Restored(_) => &mut self.restoring,
            StepResult::Held(_) => &mut self.holding,
            StepResult::Prepared(..) | StepResult::Recreated(_) => &mut self.running,
        };
        *count = count.saturating_sub(1);
    }
}

/// The futures of restores. Several topics first share their requests. The step of each topic then
/// does what is left, and reports.
pub(super) fn start_restores(
    context: &Arc<Context>,
    topics: Vec<Arc<str>>,
) -> Vec<BoxFuture<'static, Event>> {
    let step = |topic| start(Arc::clone(context), topic, Work::Restore, None, Vec::new());
    if topics.len() < 2 {
        return topics.into_iter().map(step).collect();
    }
    let shared = Arc::clone(context);
    let all = topics.clone();
    let together = async move { drop(restore_together(&shared, &all).await) };
    let together = together.boxed().shared();
    let steps = topics.into_iter().map(step);
    // After an error each topic sends its own requests, and a connection takes only so many.
    let permits = Arc::new(Semaphore::new(AT_ONCE));
    let steps = steps.map(|step| {
        let together = together.clone();
        let permits = Arc::clone(&permits);
        async move {
            together.await;
            let _permit = permits.acquire().await;
            step.await
        }
        .boxed()
    });
    steps.collect()
}

/// The future of a step. `entry` is absent if the topic was recovered while the step waited. Only a
/// recreation needs `shared`.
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
