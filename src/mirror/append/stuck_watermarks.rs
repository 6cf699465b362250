//! Hands the partitions that wait for the destination to a `WatermarkWatch`, which moves a high
//! watermark that is stuck. So no wait of the data path needs its own way out.

use tokio::time::Instant;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_takeover::Takeover;
use truemirror_takeover::stuck_watermarks::{CHECK_PAUSE, WatermarkWatch};

use crate::context::Context;
use crate::effects::Effects;
use crate::keys::PartitionKey;
use crate::partition::{Partition, Partitions};
use crate::response::Response;

#[derive(Debug)]
pub(crate) struct StuckWatermarks {
    /// `None` while a check is in flight.
    watch: Option<Box<WatermarkWatch>>,
    next_check_at: Instant,
}

impl StuckWatermarks {
    pub(crate) fn new(cx: &Context) -> Self {
        let watch = WatermarkWatch::new(cx.parts.destination.clone());
        Self {
            watch: Some(Box::new(watch)),
            next_check_at: cx.started_at + CHECK_PAUSE,
        }
    }

    /// Starts a check of the `busy` partitions, if one is due.
    pub(crate) fn check(
        &mut self,
        partitions: &Partitions,
        busy: &[PartitionKey],
        now: Instant,
        cx: &Context,
        effects: &mut Effects,
    ) {
        if now < self.next_check_at || cx.is_ending {
            return;
        }
        self.next_check_at = now + CHECK_PAUSE;

        let waiting: Vec<_> = partitions
            .among(busy)
            .filter(|partition| {
                !partition.is_settled_on_destination() && may_reorder(partition, cx)
            })
            .map(|partition| partition.name().clone())
            .collect();
        let has_work = |watch: &mut Box<WatermarkWatch>| !waiting.is_empty() || !watch.is_idle();
        if let Some(mut watch) = self.watch.take_if(has_work) {
            effects.send(async move {
                watch.check(&waiting).await;
                Response::WatermarksChecked(watch)
            });
        }
    }

    pub(crate) fn checked(&mut self, watch: Box<WatermarkWatch>, partitions: &mut Partitions) {
        for partition in partitions.iter_mut() {
            let cause = watch.cause(partition.name()).cloned();
            partition.destination.set_stuck_watermark(cause);
        }
        self.watch = Some(watch);
    }
}

/// A STOPPED partition belongs to its applications, whose appends move the high watermark. A
/// takeover relies on the order of the replicas.
fn may_reorder(partition: &Partition, cx: &Context) -> bool {
    let name = partition.name();
    let leaders = cx.parts.destination.leaders();
    let takeover_broker = cx.parts.takeover.as_ref().map(Takeover::broker_id);
    let has_takeover_replica = takeover_broker
        .zip(leaders.partition(name))
        .is_some_and(|(broker, shown)| shown.replicas.contains(&broker));

    cx.ownership.owns(name)
        && partition.recorded.value().state != PartitionState::Stopped
        && !partition.takeover().is_led()
        && !has_takeover_replica
}
