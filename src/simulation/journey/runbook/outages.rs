//! A simulated planned `truemirror stop`, which waits for the last records and then makes the
//! mirrored topics writable. The mirror has a backlog, and the source's listeners are down for a
//! few seconds during the command, as when a load balancer restarts. Every record must still be
//! mirrored.

use std::time::Duration;

use futures::future::join;
use tokio::time::sleep;
use tracing::info;

use super::{Mirror, Operator};
use crate::chance::{chance, millis_below};
use crate::journey::world::Events;
use crate::kafka::Kafka;

/// Each fetch gets one batch of the backlog, after [`FETCH_TIME`].
const BACKLOG_BATCHES: usize = 40;

const FETCH_TIME: Duration = Duration::from_millis(200);

/// By this time the stop has begun and the source has responded, and most of the backlog is left.
const OUTAGE_BEGINS: Duration = Duration::from_secs(3);

impl<'w> Operator<'w> {
    /// Builds up a backlog, stops the applications, and then stops the mirror during a short outage
    /// of its source.
    pub(super) async fn stop_through_outage(&self, mirror: &'w Mirror) {
        // A `stop` that begins only during the outage may conclude that the source is dead. To let
        // it begin on time, suspend the random kills and wait for killed processes to restart.
        let events = self.world.events.replace(Events::None);
        sleep(Duration::from_secs(5)).await;
        self.await_equal_copies().await;

        let source = mirror.borrow().source.clone();
        source.state().short_fetches = 100;
        source.state().faults.fetch_time = FETCH_TIME;
        for _ in 0..BACKLOG_BATCHES {
            let mut applications = self.world.applications.borrow_mut();
            applications.write_to_first_partition();
        }
        self.world.applications.borrow_mut().stop();

        let judge = self.judge(mirror, "through an outage of the listeners");
        join(self.stop_and_wait(&judge), lose_listeners(&source)).await;

        let lost = self.check(mirror, |clusters| clusters.missing());
        assert!(
            lost.is_empty(),
            "a short outage of the source ends a stop without {} records",
            lost.len()
        );

        source.state().short_fetches = 0;
        source.state().faults.fetch_time = Duration::ZERO;
        self.world.events.set(events);
    }
}

async fn lose_listeners(source: &Kafka) {
    sleep(OUTAGE_BEGINS).await;

    let is_silent = chance(40);
    let downtime = Duration::from_secs(1) + millis_below(if is_silent { 20_000 } else { 5_000 });
    info!(is_silent, ?downtime, "each listener goes down");
    if is_silent {
        source.state().is_silent = true;
    } else {
        source.kill().await;
    }
    sleep(downtime).await;

    info!("the listeners are back");
    source.kill().await;
    source.listen();
}
