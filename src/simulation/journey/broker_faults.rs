//! Injects leader elections, single broker outages and failed disks into simulated clusters with
//! several brokers. About half of the takeovers are hit by such a fault. The faults never lose a
//! record or stop the last broker.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep};
use tracing::info;

use super::world::{Events, World};
use crate::chance::{chance, millis_below, one_of};
use crate::kafka::{Kafka, State};

/// Injects faults into every cluster that has several brokers. Never returns.
pub(super) async fn cause(world: &World) {
    let with_several_brokers = world
        .clusters
        .iter()
        .filter(|cluster| cluster.bootstrap_servers().len() > 1);
    join_all(with_several_brokers.map(|cluster| disturb(world, cluster))).await;
    std::future::pending().await
}

async fn disturb(world: &World, cluster: &Kafka) {
    let name = cluster.state().name;
    let is_allowed = || world.events.get() >= Events::Kills;

    loop {
        let has_guest = |state: &mut State| state.has_guest_replica().then_some(());
        let in_takeover = cluster
            .wait_for(millis_below(30_000), has_guest)
            .await
            .is_some();
        sleep(millis_below(one_of(&[30, 150, 600]))).await;

        if !is_allowed() || chance(50) {
            sleep(Duration::from_secs(3)).await;
        } else if chance(30) {
            info!(cluster = name, in_takeover, "other brokers lead");
            cluster.change(State::elect_others);
        } else if chance(25) {
            let broker = one_of(&cluster.state().live_brokers());
            let replica_lag_time = millis_below(one_of(&[1_000, 30_000]));
            info!(
                cluster = name,
                broker,
                in_takeover,
                ?replica_lag_time,
                "a disk fails"
            );
            cluster.change(|state| state.fail_disk(broker, replica_lag_time));

            sleep_while(is_allowed, millis_below(80_000)).await;

            info!(cluster = name, broker, "the disk is replaced");
            cluster.change(State::replace_disks);
        } else {
            let broker = one_of(&cluster.state().live_brokers());
            let downtime = millis_below(one_of(&[1_000, 10_000, 80_000]));
            info!(
                cluster = name,
                broker,
                in_takeover,
                ?downtime,
                "a broker goes down"
            );
            cluster.change(|state| state.stop_broker(broker));

            sleep_while(is_allowed, downtime).await;

            info!(cluster = name, broker, "the broker is back");
            cluster.change(State::start_brokers);
        }
    }
}

async fn sleep_while(condition: impl Fn() -> bool, limit: Duration) {
    let begun = Instant::now();
    while condition() && begun.elapsed() < limit {
        sleep(Duration::from_millis(100)).await;
    }
}
