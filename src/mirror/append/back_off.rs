//! Measures how quickly a destination broker responds while the mirror is catching up on a backlog,
//! so that catch-up can slow down before it hurts other producers. It times the Produce requests of
//! one lane and sends pings. `domain::throughput::back_off` computes the limit.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use truemirror_domain::throughput::back_off::BackOff;
use truemirror_domain::throughput::other_producers::Producers;
use truemirror_kafka::cluster::Lane;
use truemirror_kafka::network::connection::Connection;

use crate::context::Context;
use crate::effects::{Effects, Timer, spawn};
use crate::keys::LaneKey;
use crate::response::{Produced, Response};
use crate::timed_cluster::TimedCluster;

/// The pause before a ping, so that it reaches the broker at a random point in its work.
const PAUSE: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(super) struct LaneBackOff {
    back_off: BackOff,
    is_pinging: bool,
}

impl LaneBackOff {
    pub(super) fn is_active(&self) -> bool {
        self.back_off.is_active()
    }

    /// How many bytes of backlog the next request may carry.
    pub(super) fn request_bytes(&self, cx: &Context) -> usize {
        self.back_off.request_bytes(cx.started_at.elapsed())
    }

    pub(super) fn connected(&mut self, connection: &Connection) {
        self.back_off.connected(connection.round_trip());
    }

    pub(super) fn sent(&mut self, backlog_bytes: usize) {
        self.back_off.sent(backlog_bytes);
    }

    /// Called when a request with backlog records has completed. `producers` says whether other
    /// producers are affected by this broker's load.
    pub(super) fn ended(
        &mut self,
        produced: &Produced,
        producers: Producers,
        cx: &Context,
        effects: &mut Effects,
    ) {
        let key = produced.lane;
        let now = cx.started_at.elapsed();
        self.back_off.beside(producers);

        let pause = self
            .back_off
            .answered(produced.backlog_bytes, produced.took, now);
        if let Some(pause) = pause {
            effects.wake_in(pause, Timer::Append(key));
        }
        if producers != Producers::Absent && !self.is_pinging {
            self.ping(key, cx, effects);
        }
    }

    fn ping(&mut self, key: LaneKey, cx: &Context, effects: &mut Effects) {
        self.is_pinging = true;
        let TimedCluster { cluster, timeout } = cx.destination();

        // The ping runs on a separate task. The mirror's own task also merges batches, and that
        // time would be counted as broker latency.
        let task = spawn(async move {
            sleep(PAUSE).await;
            let connection = cluster.broker(key.broker, Lane::Probe).await.ok()?;
            let sent_at = Instant::now();
            connection.ping(timeout).await.ok()?;
            Some(sent_at.elapsed())
        });

        effects.send(async move { Response::Pinged(key, task.await.flatten()) });
    }

    pub(super) fn pinged(&mut self, took: Option<Duration>) {
        self.is_pinging = false;
        if let Some(took) = took {
            self.back_off.probed(took);
        }
    }
}
