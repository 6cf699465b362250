//! An in-memory state topic with one partition, for tests without brokers. Each simulated process
//! can send requests and sees all records. A test can delay a request, or drop it or its response.

#![allow(clippy::unwrap_used, reason = "only tests call this code")]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use tokio_util::task::TaskTracker;
use truemirror_domain::shard::{Draft, Shard};
use truemirror_domain::state_topic::values::StateRecord;
use truemirror_kafka::membership::Membership;
use truemirror_metrics::Metrics;

use super::actor::{Decision, Request};
use super::handle::{Handle, ShardHandle};
use super::model::ReadModel;

#[derive(Debug, Default)]
struct Inner {
    shard: Shard,
    log: Vec<StateRecord>,
    readers: Vec<ReadModel>,
    /// The membership of the processes' Kafka group, as the writer of the state topic sees it.
    membership: watch::Sender<Arc<Membership>>,
    tasks: TaskTracker,
}

/// What happens to one request to the state topic.
#[derive(Clone, Copy, Debug)]
pub struct RequestScript {
    pub delay: Duration,
    /// False if the request is lost before it is executed.
    pub is_carried_out: bool,
    /// Whether the caller receives the response to a request that was executed.
    pub is_answered: bool,
}

/// The state topic.
#[derive(Clone, Debug, Default)]
pub struct InMemory(Arc<Mutex<Inner>>);

impl InMemory {
    /// Returns the handle of one more simulated process. `next_fate` is called once for each of its
    /// requests, and decides what happens to it.
    pub fn handle(
        &self,
        metrics: Metrics,
        mut next_fate: impl FnMut() -> RequestScript + Send + 'static,
    ) -> Handle {
        let (requests, mut queue) = mpsc::channel(64);
        let shards = BTreeMap::from([(
            0,
            ShardHandle {
                requests,
                missed_generations: 0,
            },
        )]);
        let handle = Handle {
            shards: watch::Sender::new(Arc::new(shards)).subscribe(),
            loaded: watch::Sender::new(BTreeSet::from([0])).subscribe(),
            membership: self.0.lock().unwrap().membership.subscribe(),
            ..Handle::without_states(metrics)
        };

        handle.model.begin(1);
        let mut inner = self.0.lock().unwrap();
        let known: Vec<_> = (0..).zip(inner.log.iter().cloned()).collect();
        let end = i64::try_from(known.len()).unwrap();
        handle.model.apply_records(0, known, end, true);
        inner.readers.push(handle.model.clone());

        let states = self.clone();
        inner.tasks.spawn(async move {
            while let Some(request) = queue.recv().await {
                // There is no broker, so its time is unknown.
                let Request::Decide(decision) = request else {
                    continue;
                };

                let fate = next_fate();
                sleep(fate.delay).await;
                if fate.is_carried_out {
                    let reply = states.carry_out(decision);
                    if fate.is_answered {
                        reply();
                    }
                }
            }
        });
        handle
    }

    /// Simulates a rebalance: the group begins its next generation.
    pub fn rebalance(&self) {
        let inner = self.0.lock().unwrap();
        inner
            .membership
            .send_modify(|now| Arc::make_mut(now).generation += 1);
    }

    pub fn generation(&self) -> i32 {
        self.0.lock().unwrap().membership.borrow().generation
    }

    fn carry_out(&self, decision: Decision) -> super::actor::Reply {
        let mut inner = self.0.lock().unwrap();
        let mut draft = Draft::new(&inner.shard);
        let reply = (decision.0)(&mut draft);

        for record in draft.finish() {
            let offset = i64::try_from(inner.log.len()).unwrap();
            inner.shard.apply(offset, record.clone());
            for reader in &inner.readers {
                reader.apply_records(0, vec![(offset, record.clone())], offset + 1, true);
            }
            inner.log.push(record);
        }
        reply
    }
}
