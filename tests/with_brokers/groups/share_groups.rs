//! A broker locks a whole batch for one member of a share group, so such topics keep their batches.

use crate::support::daemon::{Daemon, config};
use crate::support::groups::{set_share_offset, share_group};
use crate::support::kafka::{shared_pair, unique};
use crate::support::process::signal;
use crate::support::producer::{Producer, ProducerOptions, records};
use crate::support::segments::batch_count;
use crate::support::steps::arrives;

#[tokio::test(flavor = "multi_thread")]
async fn batches_are_not_joined_for_a_share_group_nor_in_an_excluded_topic() {
    let (source, destination) = shared_pair().await;
    let names = ["shared-jobs", "unjoined", "joined"].map(unique);
    let topics @ [shared, excluded, other] = names.each_ref().map(String::as_str);
    let producer = Producer::new(
        &source.direct_bootstrap(),
        &ProducerOptions::default().batches_of(1),
    )
    .await;
    for topic in topics {
        source.create_topic(topic, 1, 1, &[]).await;
        producer.produce(topic, 0, &records(1, 60)).await;
    }
    share_group(source, shared, shared).await;
    set_share_offset(source, shared, shared, 0).await;
    let text = config(&source.bootstrap(), &destination.bootstrap(), &topics, "");
    let daemon = Daemon::start(&text.replace(
        "[mirror.topics]",
        &format!("[mirror.topics]\njoin_exclude = [{excluded:?}]"),
    ));
    arrives(source, destination, &topics).await;
    // No batch is joined before the first search for share groups ends. So a second backlog follows
    // it.
    daemon.wait_logged(&["a share group reads", shared]).await;
    let before = batch_count(destination, other).await[0];
    signal(daemon.pid().unwrap(), "STOP");
    for topic in topics {
        producer.produce(topic, 0, &records(2, 60)).await;
    }
    signal(daemon.pid().unwrap(), "CONT");
    arrives(source, destination, &topics).await;
    assert_eq!(batch_count(destination, shared).await, [120]);
    assert_eq!(batch_count(destination, excluded).await, [120]);
    assert!(batch_count(destination, other).await[0] - before < 60);
}
