//! Tests offset sync for groups whose coordinator is on a source broker that is down. Kafka reports
//! no error for such groups, so truemirror has to detect this itself.

use crate::eventually;
use crate::support::daemon::{Daemon, config};
use crate::support::groups::{commit, offset, set_share_offset, share_group, wait_offset};
use crate::support::kafka::{ClusterOptions, KafkaCluster};
use crate::support::operate::{done, operate, refused, text};
use crate::support::producer::records;
use crate::support::settings::Settings;
use crate::support::steps::produce;

const SWITCH: [&str; 5] = ["switch", "--mirror", "test", "--all", "--yes"];

/// The source has two brokers. Broker 1 has `orders`, in which `billing` is at offset 10.
async fn clusters(name: &str) -> (KafkaCluster, KafkaCluster) {
    let options = ClusterOptions {
        brokers: 2,
        ..ClusterOptions::new(&format!("{name}-source"))
    }
    .with("offsets.topic.num.partitions", "1")
    .with("share.coordinator.state.topic.num.partitions", "1");
    let (source, destination) = tokio::join!(
        KafkaCluster::start(options),
        KafkaCluster::start(ClusterOptions::new(&format!("{name}-destination")))
    );

    source.create_topic("orders", 1, 1, &[]).await;
    source.reassign("orders", 0, &[1]).await;
    produce(&source, "orders", 0, &records(1, 100)).await;
    commit(&source, "billing", &[("orders", 0, 10)], "").await;
    (source, destination)
}

fn start(source: &KafkaCluster, destination: &KafkaCluster) -> Daemon {
    let file = config(
        &source.bootstrap(),
        &destination.bootstrap(),
        &["orders"],
        "",
    );
    Daemon::start(&file.set_list("mirror.groups.include", &["billing", "workers"]))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switch_waits_for_a_leaderless_partition_of_consumer_offsets() {
    let (source, destination) = clusters("no-coordinator").await;
    source.reassign("__consumer_offsets", 0, &[2]).await;
    source.stop(2).await;

    let mut daemon = start(&source, &destination);
    daemon.wait_logged(&["WARN", "no coordinator"]).await;
    let hurried = [&SWITCH[..], &["--timeout", "15s"]].concat();
    refused(&mut daemon, &hurried, "no coordinator").await;

    source.start_again(2);
    source.wait_ready().await;
    done(&mut daemon, &SWITCH).await;
    assert_eq!(offset(&destination, "billing", "orders", 0).await, Some(10));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_share_group_without_a_coordinator_is_reported_and_blocks_no_other_group() {
    let (source, destination) = clusters("no-share-coordinator").await;
    share_group(&source, "workers", "orders").await;
    set_share_offset(&source, "workers", "orders", 0).await;
    source.reassign("__consumer_offsets", 0, &[1]).await;
    source.reassign("__share_group_state", 0, &[2]).await;
    source.stop(2).await;

    let mut daemon = start(&source, &destination);
    for position in [20, 30, 40] {
        commit(&source, "billing", &[("orders", 0, position)], "").await;
        wait_offset(&destination, "billing", "orders", position).await;
    }

    eventually!(
        "status names the share group",
        [status = text(&operate(&mut daemon, &["status"]).await.stdout)],
        status.contains("group workers")
    );
}
