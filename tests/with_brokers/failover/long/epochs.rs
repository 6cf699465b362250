//! Tests `--raise-epochs` with consumers that use `assign()` and keep running while their bootstrap
//! address moves from a dead source to the destination. They have read beyond the end of the copy,
//! and only higher leader epochs make them detect that and rewind.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Child;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};

use crate::eventually;
use crate::support::daemon::{Daemon, config};
use crate::support::kafka::{ClusterOptions, KafkaCluster};
use crate::support::operate::{done, operate};
use crate::support::producer::records;
use crate::support::proxy::{Action, Proxy, Rule};
use crate::support::steps::{arrives, produce, wait_in};
use crate::support::{poll_until, process};

const TOPIC: &str = "orders";

const ELECT_LEADERS: i16 = 43;

/// Kafka's console consumer. With `--partition` it has no group.
struct Java {
    child: Child,
    output: PathBuf,
}

impl Java {
    fn start(cluster: &KafkaCluster, address: &str) -> Self {
        let arguments = [
            "--bootstrap-server",
            address,
            "--topic",
            TOPIC,
            "--partition",
            "0",
            "--offset",
            "earliest",
            // The default since Kafka 4.0. Without it the consumer only tries the dead brokers.
            "--consumer-property",
            "metadata.recovery.strategy=rebootstrap",
        ];
        let class = "org.apache.kafka.tools.consumer.ConsoleConsumer";
        let (child, output) = cluster.start_tool(class, &arguments);
        Self { child, output }
    }

    fn seen(&self) -> Vec<String> {
        let printed = std::fs::read_to_string(&self.output).unwrap();
        printed.lines().filter_map(label).collect()
    }
}

impl Drop for Java {
    fn drop(&mut self) {
        process::kill_and_reap(&mut self.child);
    }
}

/// The seed and the number with which the value of a test record begins.
fn label(value: &str) -> Option<String> {
    let mut parts = value.splitn(3, '/');
    let seed: u64 = parts.next()?.parse().ok()?;
    let number: usize = parts.next()?.parse().ok()?;
    parts.next().map(|_| format!("{seed}/{number}"))
}

fn librdkafka(address: &str) -> BaseConsumer {
    let consumer: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", address)
        .set("group.id", "unused")
        .set("enable.auto.commit", "false")
        .set("auto.offset.reset", "earliest")
        .create()
        .unwrap();
    let mut assigned = TopicPartitionList::new();
    assigned
        .add_partition_offset(TOPIC, 0, Offset::Beginning)
        .unwrap();
    consumer.assign(&assigned).unwrap();
    consumer
}

/// Waits until both consumers have the last record of `expected`. They must have exactly these
/// records then.
async fn both_read(
    java: &Java,
    (consumer, seen): &mut (BaseConsumer, Vec<String>),
    expected: &[String],
) {
    poll_until("both consumers have the last record", async || {
        // The errors are those of a broker that is gone.
        while let Some(polled) = consumer.poll(Duration::from_millis(100)) {
            if let Ok(record) = polled {
                seen.extend(label(&String::from_utf8_lossy(record.payload().unwrap())));
            }
        }
        let of_java = java.seen();
        let last = expected.last();
        let have_it = of_java.last() == last && seen.last() == last;
        have_it
            .then_some(())
            .ok_or_else(|| format!("Java: {:?}, librdkafka: {:?}", of_java.last(), seen.last()))
    })
    .await;
    assert_eq!(java.seen(), expected, "Java");
    assert_eq!(seen.as_slice(), expected, "librdkafka");
}

async fn write(cluster: &KafkaCluster, seed: u64, count: usize, expected: &mut Vec<String>) {
    produce(cluster, TOPIC, 0, &records(seed, count)).await;
    expected.extend((0..count).map(|number| format!("{seed}/{number}")));
}

/// The leader and the replicas of each partition.
async fn placement(cluster: &KafkaCluster) -> Vec<(Option<i32>, Vec<i32>)> {
    let partitions = cluster.partitions(TOPIC).await.unwrap().into_values();
    partitions.map(|one| (one.leader, one.replicas)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn running_consumers_that_are_ahead_of_the_copy_skip_and_repeat_nothing() {
    // A broker that is fenced for a moment would change the epochs.
    let options = |name: &str, brokers| {
        ClusterOptions {
            brokers,
            ..ClusterOptions::new(name)
        }
        .with("broker.session.timeout.ms", "60000")
    };
    let (source, destination) = tokio::join!(
        KafkaCluster::start(options("epochs-source", 2)),
        KafkaCluster::start(
            options("epochs-destination", 2)
                .proxied()
                .with("default.replication.factor", "2")
        ),
    );
    source.create_topic(TOPIC, 2, 2, &[]).await;
    for _ in 0..8 {
        let other = 3 - source.leader_of(TOPIC, 0).await;
        source.move_leader(TOPIC, 0, other).await;
    }
    let source_epoch = source.partitions(TOPIC).await.unwrap()[&0].leader_epoch;
    assert!(source_epoch >= 8, "{source_epoch}");
    source.create_topic("single", 1, 1, &[]).await;
    destination.create_topic("single", 1, 1, &[]).await;
    let mut expected = Vec::new();
    write(&source, 1, 50, &mut expected).await;
    let topics = [TOPIC, "single"];
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let mut daemon = Daemon::start(&config(&from, &to, &topics, ""));
    arrives(&source, &destination, &[TOPIC]).await;
    wait_in(&mut daemon, "single", 0, "MIRRORING").await;
    let stop = ["stop", "--mirror", "test", "--all", "--raise-epochs"];
    let forecast = done(&mut daemon, &[&stop[..], &["--dry-run"]].concat()).await;
    for words in [
        "would be raised in 2 of 3 partitions",
        "single, partition 0: ",
        "one replica",
    ] {
        assert!(forecast.contains(words), "{forecast}");
    }
    assert!(!forecast.contains("orders, partition"), "{forecast}");

    // The consumers get ahead while the process is down. It returns after the death of the source.
    let forwarder = Proxy::start(BTreeMap::from([(1, source.client_port(1))]));
    let address = format!("127.0.0.1:{}", forwarder.port(1));
    let java = Java::start(&source, &address);
    let mut native = (librdkafka(&address), Vec::new());
    both_read(&java, &mut native, &expected).await;
    daemon.terminate().await;
    write(&source, 2, 30, &mut expected).await;
    both_read(&java, &mut native, &expected).await;
    source.kill(1);
    source.kill(2);
    destination.wait_in_sync(TOPIC).await;
    let before = placement(&destination).await;
    let proxy = destination.proxy();
    proxy.add(Rule::on(ELECT_LEADERS, Action::Stall).once());
    daemon.start_again();
    eventually!(
        "the stop is accepted",
        [output = operate(&mut daemon, &[&stop[..], &["--yes"]].concat()).await],
        output.status.success()
    );
    // The process dies while the replicas have another order.
    poll_until("the first election is requested", async || {
        (proxy.applied() > 0).then_some(()).ok_or_else(String::new)
    })
    .await;
    daemon.kill();
    daemon.start_again();
    for (topic, index) in [(TOPIC, 0), (TOPIC, 1), ("single", 0)] {
        wait_in(&mut daemon, topic, index, "STOPPED").await;
    }
    daemon
        .wait_logged(&["without raising the leader epochs", "single", "one replica"])
        .await;
    eventually!(
        "the leaders and the replica order are as before",
        [now = placement(&destination).await],
        now == before
    );
    let raised = destination.partitions(TOPIC).await.unwrap()[&0].leader_epoch;
    assert!(raised > source_epoch, "{raised}");

    // The log grows beyond the position of the consumers, so that only the epochs tell them to go
    // back.
    write(&destination, 3, 60, &mut expected).await;
    forwarder
        .handle()
        .set_upstream(1, destination.client_port(1));
    forwarder.handle().close_connections(None);
    both_read(&java, &mut native, &expected).await;
}
