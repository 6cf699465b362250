//! Watches a destination broker while it takes a backlog: how quickly it answers, and whether other producers write to it. Must not decide
//! what follows: `domain::throughput::back_off` does.

use std::time::Duration;

use futures::FutureExt;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tracing::info;

use super::appender::LaneKey;
use super::partition::Partition;
use super::reads::read_offsets;
use super::{Event, Mirror};
use crate::domain::status::PartitionStatus;
use crate::kafka::cluster::Lane;
use crate::kafka::offsets::OffsetKind;

/// The pause before a probe. The probe then meets the broker at a random point of its work.
const PAUSE: Duration = Duration::from_millis(10);

/// A shorter lag needs no explanation.
const EXPLAINED_LAG_SECONDS: f64 = 60.0;

impl Mirror {
    /// Sends a probe, unless the lane has a probe in flight.
    pub(super) fn probe(&mut self, key: LaneKey) {
        let lane = self.lanes.get_mut(&key);
        let Some(lane) = lane.filter(|lane| !lane.probing && self.parts.config.append.back_off)
        else {
            return;
        };
        lane.probing = true;
        let (cluster, timeout) = (self.parts.destination.clone(), self.parts.request_timeout);
        // In the mirror's task, the time for joining batches would count as the broker's.
        let mut task = JoinSet::new();
        task.spawn(async move {
            sleep(PAUSE).await;
            let connection = cluster.broker(key.broker, Lane::Probe).await.ok()?;
            let asked_at = Instant::now();
            connection.ping(timeout).await.ok()?;
            Some(asked_at.elapsed())
        });
        let took = async move { task.join_next().await?.ok()? };
        self.asked
            .push(took.map(move |took| Event::Timed(key, took)).boxed());
        self.look_for_producers(key);
    }

    /// Reads the ends of the broker's other partitions, if a look is due.
    fn look_for_producers(&mut self, key: LaneKey) {
        let (now, lane) = (self.begun.elapsed(), self.lanes.get_mut(&key));
        if !lane.is_some_and(|lane| lane.back_off.begin_look(now)) {
            return;
        }
        let Some(others) = self.topics.others.get(&key.broker) else {
            self.looked(key, 0);
            return;
        };
        let others = others.iter().map(|name| ((), name.clone())).collect();
        let (cluster, timeout) = (self.parts.destination.clone(), self.parts.request_timeout);
        let look = async move {
            let kind = OffsetKind::HighWatermark;
            let ends = read_offsets(&cluster, key.broker, kind, others, timeout).await;
            let sum = ends.iter().fold(0, |sum, ((), end)| end.wrapping_add(sum));
            Event::Looked(key, sum)
        };
        self.asked.push(look.boxed());
    }

    pub(super) fn looked(&mut self, key: LaneKey, others_end: i64) {
        let Some(lane) = self.lanes.get_mut(&key) else {
            return;
        };
        let was_shared = lane.back_off.is_shared();
        lane.back_off.looked(others_end, self.begun.elapsed());
        if lane.back_off.is_shared() && !was_shared {
            info!(
                mirror = %self.name, broker = %key.broker,
                "other producers write to the destination broker; backlogs slow down while it answers late; mirror.append.back_off = false copies at full speed"
            );
        }
    }

    /// Explains a long lag of a partition whose lane backs off.
    pub(super) fn backs_off(
        &self,
        partition: &Partition,
        status: &PartitionStatus,
    ) -> Option<String> {
        let is_behind = partition.is_copied()
            && !partition.queue.is_empty()
            && status.lag_seconds > Some(EXPLAINED_LAG_SECONDS);
        let key = self.lane_of(*self.keys.get(&partition.name).filter(|_| is_behind)?)?;
        self.lanes.get(&key)?.back_off.is_active().then(|| {
            format!(
                "catches up slowly because destination broker {} answers late; mirror.append.back_off = false copies at full speed",
                key.broker
            )
        })
    }

    /// Takes the time of a probe; `None` if the broker did not answer.
    pub(super) fn timed(&mut self, key: LaneKey, took: Option<Duration>) {
        if let Some(lane) = self.lanes.get_mut(&key) {
            lane.probing = false;
            if let Some(took) = took {
                lane.back_off.probed(took);
            }
        }
    }
}
