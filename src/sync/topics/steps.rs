//! Queues the *steps* of all topics, and limits how many run at once. A step creates a topic or
//! adds partitions, applies its config overrides (a *hold*), restores its configs after a switch or
//! failover has stopped its mirroring, or repairs it. Each kind has its own limit, so that slow
//! creations do not delay the others. `topic` decides which step a topic needs.

use std::collections::VecDeque;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::Semaphore;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::topics::desired::{TopicAction, TopicEntry, TopicGate};
use truemirror_domain::types::TopicId;

use super::context::Context;
use super::create::prepare;
use super::events::{Event, StepResult, TopicWork};
use super::hold::hold_or_wait;
use super::recreate::recreate;
use super::restore::{restore, restore_together};

/// How many holds run at the same time. The steps without a queue of their own have a separate
/// limit of the same size. Concurrent steps combine their requests.
const AT_ONCE: usize = 100;

/// How many topics are created or expanded at the same time. If their combined request is rejected,
/// each topic sends its own, and a connection allows only 256 requests at a time.
const MUTATED_AT_ONCE: usize = 200;

/// A repair reads logs, so it starts only while fewer than this many steps of the general queue
/// run.
const RECREATED_AT_ONCE: usize = 8;

/// How many stopped topics are restored as one set, with combined requests. Sets are large, because
/// each one syncs the consumer offsets a last time, which reads all groups. The upper bound is the
/// write queue of a state topic partition, which must have room for one entry for each topic.
const RESTORED_TOGETHER: usize = 2_500;

/// Steps that start in sets, whenever half of the slots are free. The steps of a set then share
/// every request. If each step started as soon as a slot was free, they would drift apart, and most
/// requests would have a single topic.
struct StepBatches<const SLOTS: usize> {
    waiting: VecDeque<(Arc<str>, TopicWork)>,
    running: usize,
}

impl<const SLOTS: usize> Default for StepBatches<SLOTS> {
    fn default() -> Self {
        Self {
            waiting: VecDeque::new(),
            running: 0,
        }
    }
}

impl<const SLOTS: usize> StepBatches<SLOTS> {
    fn pop_set(&mut self) -> Vec<(Arc<str>, TopicWork)> {
        if self.running > SLOTS / 2 {
            return Vec::new();
        }
        let count = self.waiting.len().min(SLOTS - self.running);
        self.running += count;
        self.waiting.drain(..count).collect()
    }
}

/// The steps that wait, and the number of steps that run.
#[derive(Default)]
pub(super) struct StepQueue {
    waiting: VecDeque<(Arc<str>, TopicWork)>,
    running: usize,
    /// A controller mutation quota can delay creations and expansions for minutes, so they do not
    /// take the slots of other steps.
    mutations: StepBatches<MUTATED_AT_ONCE>,
    /// Mirroring starts as soon as a topic has its config overrides, so this step does not wait
    /// until all other topics are created.
    holds: StepBatches<AT_ONCE>,
    /// The topics whose configs are to be restored. Clients wait for these steps, so they have a
    /// queue of their own.
    restores: VecDeque<Arc<str>>,
    restoring: usize,
}

impl StepQueue {
    pub(super) fn push(&mut self, topic: Arc<str>, work: TopicWork) {
        match work {
            TopicWork::Restore => self.restores.push_back(topic),
            TopicWork::Hold => self.holds.waiting.push_back((topic, work)),
            TopicWork::Prepare { ref step, .. } if is_mutation(step) => {
                self.mutations.waiting.push_back((topic, work));
            }
            work => self.waiting.push_back((topic, work)),
        }
    }

    /// True if topics wait to be prepared or recreated.
    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty() || !self.mutations.waiting.is_empty()
    }

    /// The steps that may start now, other than restores.
    pub(super) fn pop_steps(&mut self) -> Vec<(Arc<str>, TopicWork)> {
        let mut steps = self.holds.pop_set();
        steps.extend(self.mutations.pop_set());

        while let Some(next) = self.waiting.pop_front_if(|(_, work)| match work {
            TopicWork::Recreate => self.running < RECREATED_AT_ONCE,
            _ => self.running < AT_ONCE,
        }) {
            self.running = self.running.saturating_add(1);
            steps.push(next);
        }
        steps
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
            StepResult::Held(_) => &mut self.holds.running,
            StepResult::Prepared {
                is_mutation: true, ..
            } => &mut self.mutations.running,
            StepResult::Prepared { .. } | StepResult::Recreated(_) => &mut self.running,
        };
        *count = count.saturating_sub(1);
    }
}

const fn is_mutation(step: &TopicAction) -> bool {
    matches!(step, TopicAction::Create | TopicAction::Grow { .. })
}

/// Returns one future for each topic to restore. Several topics are first restored together, with
/// combined requests. Each topic's own step then does what is left, and reports the result.
pub(super) fn start_restores(
    context: &Arc<Context>,
    topics: Vec<Arc<str>>,
) -> Vec<BoxFuture<'static, Event>> {
    let step = |topic| start(Arc::clone(context), topic, TopicWork::Restore, None);
    if topics.len() < 2 {
        return topics.into_iter().map(step).collect();
    }

    let together = {
        let context = Arc::clone(context);
        let topics = topics.clone();
        async move { drop(restore_together(&context, &topics).await) }
    };
    let together = together.boxed().shared();

    // If the combined attempt fails, each topic sends its own requests. Limit those, because a
    // connection allows only so many at a time.
    let permits = Arc::new(Semaphore::new(AT_ONCE));
    let steps = topics.into_iter().map(step).map(|step| {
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

/// The ids of the source topic and of the destination topic.
fn ids_of(entry: &TopicEntry) -> BySide<TopicId> {
    BySide {
        source: entry.source_topic_id,
        destination: entry.destination_topic_id,
    }
}

/// Returns the future that runs a step. `entry` is absent if an operator recovered the topic while
/// the step was queued, which removes it from the table of topics.
pub(super) fn start(
    context: Arc<Context>,
    topic: Arc<str>,
    work: TopicWork,
    entry: Option<&TopicEntry>,
) -> BoxFuture<'static, Event> {
    let ids = entry.map(ids_of).unwrap_or_default();
    let known_partitions = entry.map_or(0, |entry| entry.partitions);
    let was_refused = entry.is_some_and(|entry| matches!(entry.gate, TopicGate::Failed { .. }));
    let is_wanted = context.prepared_for(&topic) == DesiredState::Mirroring;

    Box::pin(async move {
        let result = match work {
            TopicWork::Prepare { partitions, step } => {
                let is_mutation = is_mutation(&step);
                let result =
                    prepare(&context, &topic, partitions, step, ids.source, was_refused).await;
                StepResult::Prepared {
                    partitions,
                    is_mutation,
                    result,
                }
            }
            TopicWork::Hold => {
                let result = hold_or_wait(&context, &topic, ids, known_partitions, is_wanted);
                StepResult::Held(Box::pin(result).await)
            }
            TopicWork::Restore => StepResult::Restored(restore(&context, &topic).await),
            TopicWork::Recreate => {
                let result = recreate(&context, &topic, ids.source);
                StepResult::Recreated(Box::pin(result).await)
            }
        };
        Event::StepEnded(topic, result)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_batch_of_topic_operations_starts_when_half_of_the_slots_are_free() {
        for (running, waiting, started) in [(0, 9, 4), (3, 9, 0), (2, 9, 2), (2, 1, 1), (0, 0, 0)] {
            let mut sets = StepBatches::<4> {
                waiting: (0..waiting)
                    .map(|_| ("t".into(), TopicWork::Hold))
                    .collect(),
                running,
            };

            assert_eq!(sets.pop_set().len(), started, "{running} {waiting}");
            assert_eq!(sets.running, running + started);
        }
    }
}
