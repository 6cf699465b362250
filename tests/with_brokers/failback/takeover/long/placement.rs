//! Tests topics that are created during a takeover. The controller may place replicas on
//! truemirror, and none of them may stay there.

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

/// Creates a topic and lets the controller place its replicas. Does not wait for leaders, because
/// the proxy is blocking a takeover request. Returns the name, and whether truemirror received a
/// replica.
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
    let is_on_truemirror = replicas(brokers, &name).await.concat().contains(&US);
    (name, is_on_truemirror)
}

/// Each partition has a leader, and a replica on each real broker and on no other.
async fn assert_on_real_brokers(brokers: &KafkaCluster, topic: &str) {
    // A broker can show a completed reassignment later than the broker that truemirror asked.
    // Brokers apply metadata changes in order.
    brokers.wait_unfenced().await;
    for mut found in replicas(brokers, topic).await {
        found.sort_unstable();
        assert_eq!(found, brokers.broker_ids(), "{topic}");
    }
    brokers.wait_in_sync(topic).await;
}

/// The controller accepts a heartbeat with cordoned directories, and ignores them.
#[tokio::test(flavor = "multi_thread")]
async fn replicas_are_moved_off_truemirrors_temporary_broker_if_it_cannot_be_cordoned() {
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
    let (other, is_on_truemirror) = place(brokers, 4, 1).await;
    assert!(is_on_truemirror);
    drop(held);
    cut.await.unwrap();
    assert_on_real_brokers(brokers, &other).await;
    produce(brokers, &other, 0, &records(1, 1)).await;
    assert_replicas_end_at(brokers, &topic, 0, 0).await;
}

/// The controller prefers a rack's only broker, even if it is fenced, to the second broker of
/// another rack.
#[tokio::test(flavor = "multi_thread")]
async fn replicas_placed_on_truemirrors_fenced_temporary_broker_are_moved_to_real_brokers() {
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
    let (_, is_on_truemirror) = place(brokers, 3, 3).await;
    assert!(
        !is_on_truemirror,
        "the rack of truemirror attracts replicas"
    );
    // No rack helps if a topic has more replicas than the cluster has brokers.
    let (wide, is_on_truemirror) = place(brokers, 1, 4).await;
    assert!(is_on_truemirror);
    drop(held);
    cut.await.unwrap();
    assert_on_real_brokers(brokers, &wide).await;
    assert_replicas_end_at(brokers, &topic, 0, 0).await;

    // A process that dies stays registered. The next takeover moves the replicas that it has
    // received since.
    let (topic, cuts) = five_records(brokers, &cluster).await;
    let dying = Box::pin(takeover.cut(&cuts, ALWAYS_PERMITTED));
    drop(hold_at(brokers, ALTER_PARTITION_REASSIGNMENTS, dying).await);
    let (wide, is_on_truemirror) = place(brokers, 1, 4).await;
    assert!(is_on_truemirror);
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
