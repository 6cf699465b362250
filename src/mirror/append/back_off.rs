//! Watches a destination broker while it takes a backlog: how quickly it responds, and whether other producers write to it. Must not
//! decide how much the lane may send: `domain::throughput::back_off` does.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tracing::info;

use crate::domain::throughput::back_off::BackOff;
use crate::kafka::cluster::Lane;
use crate::kafka::connection::Connection;
use crate::kafka::offsets::OffsetKind;
use crate::mirror::context::Context;
use crate::mirror::effects::{Effects, Timer};
use crate::mirror::keys::LaneKey;
use crate::mirror::offsets::read_offsets;
use crate::mirror::response::{Produced, Response};

/// The pause before a ping. The ping then meets the broker at a random point of its work.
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

    /// The bytes of backlogs that the next request may have.
    pub(super) fn request_bytes(&self, cx: &Context) -> usize {
        self.back_off.request_bytes(cx.started_at.elapsed())
    }

    pub(super) fn connected(&mut self, connection: &Connection) {
        self.back_off.connected(connection.round_trip());
    }

    pub(super) fn sent(&mut self, backlog_bytes: usize) {
        self.back_off.sent(backlog_bytes);
    }

    pub(super) fn ended(&mut self, produced: &Produced, cx: &Context, effects: &mut Effects) {
        let (key, now) = (produced.lane, cx.started_at.elapsed());
        if let Some(pause) = self
            .back_off
            .answered(produced.backlog_bytes, produced.took, now)
        {
            effects.wake_in(pause, Timer::Append(key));
        }
        if produced.backlog_bytes > 0 && cx.parts.config.append.back_off && !self.is_pinging {
            self.ping(key, cx, effects);
            if self.back_off.begin_look(now) {
                self.read_other_ends(key, cx, effects);
            }
        }
    }

    fn ping(&mut self, key: LaneKey, cx: &Context, effects: &mut Effects) {
        self.is_pinging = true;
        let (cluster, timeout) = cx.destination();
        // In the mirror's task, the time for joining batches would count as the broker's.
        let mut task = JoinSet::new();
        task.spawn(async move {
            sleep(PAUSE).await;
            let connection = cluster.broker(key.broker, Lane::Probe).await.ok()?;
            let sent_at = Instant::now();
            connection.ping(timeout).await.ok()?;
            Some(sent_at.elapsed())
        });
        effects.send(async move {
            Response::Pinged(key, task.join_next().await.and_then(Result::ok).flatten())
        });
    }

    pub(super) fn pinged(&mut self, took: Option<Duration>) {
        self.is_pinging = false;
        if let Some(took) = took {
            self.back_off.probed(took);
        }
    }

    fn read_other_ends(&mut self, key: LaneKey, cx: &Context, effects: &mut Effects) {
        let Some(others) = cx.topics.others.get(&key.broker) else {
            return self.other_ends_read(key, 0, cx);
        };
        let others = others.iter().map(|name| ((), name.clone())).collect();
        let (cluster, timeout) = cx.destination();
        effects.send(async move {
            let ends = read_offsets(
                &cluster,
                key.broker,
                OffsetKind::HighWatermark,
                others,
                timeout,
            )
            .await;
            Response::OtherEnds(
                key,
                ends.iter().fold(0, |sum, ((), end)| end.wrapping_add(sum)),
            )
        });
    }

    pub(super) fn other_ends_read(&mut self, key: LaneKey, sum: i64, cx: &Context) {
        let was_shared = self.back_off.is_shared();
        self.back_off.looked(sum, cx.started_at.elapsed());
        if self.back_off.is_shared() && !was_shared {
            info!(
                mirror = %cx.name, broker = %key.broker,
                "other producers write to the destination broker; backlogs slow down while it answers late; mirror.append.back_off = false copies at full speed"
            );
        }
    }
}
