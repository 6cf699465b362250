//! Queues the steps of all topics, and limits how many run at once. A step creates a topic or adds
//! partitions, holds it, restores its configs after a stop, or repairs it. Each kind has its own
//! limit, so that slow creations do not delay the others. `topic` decides which step a topic needs.

use std::collections::VecDeque;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::topics::desired::{TopicAction, TopicEntry, TopicGate};
use truemirror_domain::types::TopicId;

use super::context::Context;
use super::events::{Event, StepResult, StopPhase, TopicWork};
use super::prepare::create::prepare;
use super::prepare::hold::hold_or_wait;
use super::repair::recreate::recreate;
use super::stop::restore::{StoppedTopics, restore};
use super::stop::writable::make_writable;

/// How many holds run at the same time. The steps without a queue of their own have a separate
/// limit of the same size. Concurrent steps combine their requests.
const AT_ONCE: usize = 100;

/// How many topics are created or expanded at the same time. If their combined request is rejected,
/// each topic sends its own, and a connection allows only 256 requests at a time.
const MUTATED_AT_ONCE: usize = 200;

/// A repair reads logs, so it starts only while fewer than this many steps of the general queue
/// run.
const RECREATED_AT_ONCE: usize = 8;

/// How long stopped topics wait for the other topics of their stop. One set costs far less than two:
/// each reads all groups in a failover, and a part of the fence needs a filter for each of its ACLs.
const GATHER_TIME: Duration = Duration::from_secs(1);

/// How many sets are made writable at the same time. A set can wait for the source, which must not
/// hold up all later ones.
const SETS_AT_ONCE: usize = 4;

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
    /// The stopped topics that wait to be made writable, and since when the first of them has.
    stopped: Vec<Arc<str>>,
    stopped_since: Option<Instant>,
    /// How many topics of the mirror are not writable yet, although their stop has begun.
    expected: usize,
    writable_sets: usize,
    restores: Vec<Arc<str>>,
    is_restoring: bool,
}

impl StepQueue {
    pub(super) fn push(&mut self, topic: Arc<str>, work: TopicWork) {
        match work {
            TopicWork::GiveBack(StopPhase::MakeWritable) => {
                self.stopped.push(topic);
                self.stopped_since.get_or_insert_with(Instant::now);
            }
            TopicWork::GiveBack(StopPhase::Restore) => self.restores.push(topic),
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

    /// The steps that may start now, other than those of stopped topics.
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

    pub(super) fn expect_stopped(&mut self, count: usize) {
        self.expected = count;
    }

    pub(super) fn is_gathering(&self) -> bool {
        self.stopped_since.is_some()
    }

    /// A set of stopped topics whose step may start now.
    pub(super) fn pop_stopped(&mut self) -> Option<(StopPhase, Vec<Arc<str>>)> {
        let is_gathered = self.stopped_since.is_some_and(|since| {
            self.stopped.len() >= self.expected || since.elapsed() >= GATHER_TIME
        });
        if is_gathered && self.writable_sets < SETS_AT_ONCE {
            self.writable_sets += 1;
            self.stopped_since = None;
            return Some((StopPhase::MakeWritable, take(&mut self.stopped)));
        }

        if !self.restores.is_empty() && !self.is_restoring {
            self.is_restoring = true;
            return Some((StopPhase::Restore, take(&mut self.restores)));
        }
        None
    }

    pub(super) fn set_ended(&mut self, phase: StopPhase) {
        match phase {
            StopPhase::MakeWritable => self.writable_sets = self.writable_sets.saturating_sub(1),
            StopPhase::Restore => self.is_restoring = false,
        }
    }

    pub(super) fn ended(&mut self, result: &StepResult) {
        let count = match result {
            StepResult::Restored(_) => return,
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

/// Returns the future that runs a step for a set of stopped topics. After an error of the whole set,
/// the next check queues all of its topics again, so that they still share their requests.
pub(super) fn start_set(
    context: Arc<Context>,
    phase: StopPhase,
    topics: StoppedTopics,
) -> BoxFuture<'static, Event> {
    Box::pin(async move {
        let outcome = match phase {
            StopPhase::MakeWritable => make_writable(&context, &topics).await,
            StopPhase::Restore => restore(&context, &topics).await,
        };

        let results = topics.into_keys().map(|topic| {
            let error = outcome
                .as_ref()
                .map_or_else(Some, |failures| failures.get(&topic));
            (topic, error.cloned().map_or(Ok(()), Err))
        });
        Event::SetEnded(phase, results.collect())
    })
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
            TopicWork::GiveBack(phase) => {
                return start_set(context, phase, [(topic, None)].into()).await;
            }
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
