//! Tests transactions that are still open on a cluster when it becomes a mirror's destination. A
//! repair that recreates the topic must wait for their commit or abort markers, which would
//! otherwise land in the new copy and shift its offsets.

use kafka_protocol::messages::ListTransactionsResponse;

use super::removal::{BLOCKED_MESSAGE, recreating, topic_id};
use super::rescue::{rescue_topics, restored};
use crate::support::daemon::Daemon;
use crate::support::kafka::{KafkaCluster, shared_pair, unique};
use crate::support::operate::planned;
use crate::support::pairs::proxied_pair;
use crate::support::producer::{Producer, ProducerOptions, records};
use crate::support::proxy::{Action, Rule};
use crate::support::raw::on_answer;
use crate::support::status::{reason, wait_failed, wait_mirrored};
use crate::support::steps::{arrives, end, end_of, produce, start, stop_and_time};
use crate::support::transactions::EmptyTransaction;

const OPEN: &str = "has an open transaction in topic";

/// A topic with five records at the source, and two others at the destination.
async fn diverged(source: &KafkaCluster, destination: &KafkaCluster) -> String {
    let topic = unique("open-at-repair");
    for (cluster, seed, count) in [(source, 1, 5), (destination, 2, 2)] {
        cluster.create_topic(&topic, 1, 1, &[]).await;
        produce(cluster, &topic, 0, &records(seed, count)).await;
    }
    topic
}

/// A producer that has written three records in a transaction, which stays open for longer than the
/// test takes.
async fn undecided(cluster: &KafkaCluster, topic: &str) -> Producer {
    let mut options = ProducerOptions::default().transactional(topic);
    options
        .extra
        .push(("transaction.timeout.ms".into(), "600000".into()));

    let producer = Producer::new(&cluster.direct_bootstrap(), &options).await;
    producer.begin().await;
    producer.produce(topic, 0, &records(3, 3)).await;
    producer
}

/// Waits for an equal copy, and returns the number of rescued records.
async fn repaired(
    daemon: &mut Daemon,
    source: &KafkaCluster,
    destination: &KafkaCluster,
    topic: &str,
) -> usize {
    wait_mirrored(daemon, topic, 0).await;
    arrives(source, destination, &[topic]).await;

    let mut rescued = 0;
    for name in rescue_topics(destination, topic).await {
        rescued += restored(destination, &name).await.len();
    }
    rescued
}

#[tokio::test(flavor = "multi_thread")]
async fn a_diverged_topic_is_recreated_automatically_once_its_open_transaction_ends() {
    let (source, destination) = shared_pair().await;
    let topic = diverged(source, destination).await;
    let producer = undecided(destination, &topic).await;

    let configuration = recreating(source, destination, &topic);
    let plan = format!("{:?}", planned(&configuration).await);
    assert!(plan.contains("recreate"), "{plan}");

    let mut daemon = Daemon::start(&configuration);
    wait_failed(&mut daemon, &topic, 0, &[BLOCKED_MESSAGE, OPEN]).await;

    producer.commit().await;
    assert_eq!(repaired(&mut daemon, source, destination, &topic).await, 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn recreating_a_diverged_topic_waits_for_the_marker_of_a_transaction_without_records() {
    let (source, destination) = shared_pair().await;
    let topic = diverged(source, destination).await;
    let before = topic_id(destination, &topic).await;
    let transaction = EmptyTransaction::begin(destination, &topic).await;

    let mut daemon = Daemon::start(&recreating(source, destination, &topic));
    wait_failed(&mut daemon, &topic, 0, &[BLOCKED_MESSAGE, OPEN]).await;
    assert_eq!(topic_id(destination, &topic).await, before);

    transaction.abort().await;
    assert_eq!(repaired(&mut daemon, source, destination, &topic).await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn failback_does_not_continue_a_matching_log_that_awaits_a_transaction_marker() {
    let (old, new) = shared_pair().await;
    let topic = unique("marker-on-way-back");
    old.create_topic(&topic, 1, 1, &[]).await;
    produce(old, &topic, 0, &records(1, 5)).await;
    let mut forth = start(old, new, &[&topic]);
    wait_mirrored(&mut forth, &topic, 0).await;
    stop_and_time(&mut forth, &topic, 1).await;
    end(&mut forth).await;

    let transaction = EmptyTransaction::begin(old, &topic).await;
    produce(new, &topic, 0, &records(2, 5)).await;
    let mut back = Daemon::start(&recreating(new, old, &topic));
    let waits = |status: &_| reason(status, &topic, 0).contains(OPEN);
    back.wait_until("the copy waits for the marker", waits)
        .await;
    assert_eq!(end_of(old, &topic).await, 5);

    transaction.abort().await;
    assert_eq!(repaired(&mut back, new, old, &topic).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_printed_command_aborts_a_hanging_transaction() {
    const LIST_TRANSACTIONS: i16 = 66;
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = diverged(source, destination).await;
    let _producer = undecided(destination, &topic).await;

    // Brokers reject the records of an unknown transaction, so the proxy hides a real one from the
    // coordinator's response instead.
    let forgotten = on_answer(|answer: &mut ListTransactionsResponse| {
        answer.transaction_states.clear();
    });
    destination.proxy().add(Rule::on(
        LIST_TRANSACTIONS,
        Action::ReplaceAnswer(forgotten),
    ));

    let mut daemon = Daemon::start(&recreating(source, destination, &topic));
    let shown = wait_failed(&mut daemon, &topic, 0, &[BLOCKED_MESSAGE, "it is hanging"]).await;
    let (_, command) = shown.split_once("kafka-transactions.sh ").unwrap();
    let arguments: Vec<&str> = command.split(' ').collect();
    destination
        .tool("org.apache.kafka.tools.TransactionsCommand", &arguments)
        .await;

    assert_eq!(repaired(&mut daemon, source, destination, &topic).await, 2);
}
