//! Measures how quickly a destination broker answers while it takes a backlog. Must not decide what follows: `domain::back_off` does.

use std::time::Duration;

use futures::FutureExt;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::appender::LaneKey;
use super::partition::Partition;
use super::{Event, Mirror};
use crate::domain::status::PartitionStatus;
use crate::kafka::cluster::Lane;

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
