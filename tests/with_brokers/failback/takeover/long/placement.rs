//! Somebody creates topics while truemirror is a broker. None of their replicas may stay on
//! truemirror.

use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{CreateTopicsRequest, TopicName};
use kafka_protocol::protocol::StrBytes;

use super::*;
use crate::eventually;

/// The replicas of each partition.
async fn replicas(brokers: &KafkaCluster, topic: &str) -> Vec<Vec<i32>> {
    let shown = poll_until("the topic is shown", async || {
        brokers.partitions(topic).await
    })
    .await;
    shown.into_values().map(|view| view.replicas).collect()
}

/// Lets the controller place a new topic. Does not wait for its leaders, because a request of the
/// takeover is held meanwhile. Returns the name, and whether truemirror has got a replica.
async fn place(brokers: &KafkaCluster, partitions: i32, factor: i16) -> (String, bool) {
    let name = unique("placed");
    let topic = CreatableTopic::default()
        .with_name(TopicName(StrBytes::from_string(name.clone())))
        .with_num_partitions(partitions)
        .with_replication_factor(factor);
    let request = CreateTopicsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(10_000);
    let response = brokers.admin(7, &request).await;
    assert_eq!(response.topics[0].error_code, 0, "{response:?}");
    let is_on_us = replicas(brokers, &name).await.concat().contains(&US);
    (name, is_on_us)
}

/// Each partition has a leader, and a replica on each real broker and on no other.
async fn assert_on_real_brokers(brokers: &KafkaCluster, topic: &str) {
    // A broker can show the end of a move later than the broker that truemirror has asked. Brokers
    // show changes in order.
    brokers.wait_unfenced().await;
    for mut found in replicas(brokers, topic).await {
        found.sort_unstable();
        assert_eq!(found, brokers.broker_ids(), "{topic}");
    }
    brokers.wait_in_sync(topic).await;
}

/// The controller accepts a heartbeat with cordoned directories, and ignores them.
#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_that_is_not_finalized_cannot_cordon() {
    let options = KafkaOptions {
        release_version: Some("4.2"),
        ..KafkaOptions::version("takeover-unfinalized", "4.4.0").proxied()
    };
    let brokers = &KafkaCluster::start(options).await;
    let (cluster, takeover) = takeover(brokers);
    let (topic, cuts) = five_records(brokers, &cluster).await;
    let mut cut = Box::pin(takeover.cut(&cuts, ALWAYS_PERMITTED));
    let held = hold_at(brokers, ELECT_LEADERS, &mut cut).await;
    // truemirror is the only replica of some partitions, so they have no leader afterwards.
    let (other, is_on_us) = place(brokers, 4, 1).await;
    assert!(is_on_us);
    drop(held);
    cut.await.unwrap();
    assert_on_real_brokers(brokers, &other).await;
    produce(brokers, &other, 0, &records(1, 1)).await;
    assert_replicas_end_at(brokers, &topic, 0, 0).await;
}

/// The controller takes the fenced broker of a rack before the second broker of another rack.
#[tokio::test(flavor = "multi_thread")]
async fn a_fenced_broker_gets_replicas_too() {
    let options = KafkaOptions {
        brokers: 3,
        racks: &["small", "large", "large"],
        ..KafkaOptions::new("takeover-racks").proxied()
    };
    let options = options.with("broker.session.timeout.ms", "60000");
    let brokers = &KafkaCluster::start(options).await;
    let (cluster, takeover) = takeover(brokers);

    let (topic, cuts) = five_records(brokers, &cluster).await;
    let mut cut = Box::pin(takeover.cut(&cuts, ALWAYS_PERMITTED));
    let held = hold_at(brokers, ALTER_PARTITION_REASSIGNMENTS, &mut cut).await;
    let (_, is_on_us) = place(brokers, 3, 3).await;
    assert!(!is_on_us, "the rack of truemirror attracts replicas");
    // No rack helps if a topic has more replicas than the cluster has brokers.
    let (wide, is_on_us) = place(brokers, 1, 4).await;
    assert!(is_on_us);
    drop(held);
    cut.await.unwrap();
    assert_on_real_brokers(brokers, &wide).await;
    assert_replicas_end_at(brokers, &topic, 0, 0).await;

    // A process that dies stays registered. The next takeover moves the replicas that it has got
    // since.
    let (topic, cuts) = five_records(brokers, &cluster).await;
    let dying = Box::pin(takeover.cut(&cuts, ALWAYS_PERMITTED));
    drop(hold_at(brokers, ALTER_PARTITION_REASSIGNMENTS, dying).await);
    let (wide, is_on_us) = place(brokers, 1, 4).await;
    assert!(is_on_us);
    eventually!(
        "the held request has its effect",
        [shown = brokers.partitions(&topic).await?],
        shown[&0].replicas.contains(&US)
    );
    brokers.wait_unfenced().await;
    takeover.heal(&[topic.as_str().into()]).await.unwrap();
    takeover.cut(&cuts, ALWAYS_PERMITTED).await.unwrap();
    assert_on_real_brokers(brokers, &wide).await;
    assert_replicas_end_at(brokers, &topic, 0, 0).await;
}
