//! Measures how long the clients of a live cluster wait during a takeover.

use std::cell::Cell;

use rdkafka::consumer::{Consumer, StreamConsumer};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use tokio::time::{interval, timeout};

use super::*;
use crate::support::HANG;

/// A producer with `acks=all` and a consumer of one partition.
struct Clients<'t> {
    topic: &'t str,
    partition: i32,
    producer: Producer,
    consumer: StreamConsumer,
}

impl<'t> Clients<'t> {
    async fn new(brokers: &KafkaCluster, topic: &'t str, partition: i32) -> Self {
        let consumer: StreamConsumer = ClientConfig::new()
            .set("bootstrap.servers", brokers.bootstrap())
            .set("group.id", topic)
            .set("enable.auto.commit", "false")
            .set("auto.offset.reset", "earliest")
            .create()
            .unwrap();
        let mut list = TopicPartitionList::new();
        list.add_partition_offset(topic, partition, Offset::Beginning)
            .unwrap();
        consumer.assign(&list).unwrap();
        let producer = Producer::new(&brokers.bootstrap(), &ProducerOptions::default()).await;
        let clients = Self {
            topic,
            partition,
            producer,
            consumer,
        };
        clients.ping().await;
        clients
    }

    /// Sends a record. Returns the time until its acknowledgement, and until the consumer has it.
    async fn ping(&self) -> [Duration; 2] {
        let records = [TestRecord::new("ping", &rand::random::<u64>().to_string())];
        let begun = Instant::now();
        self.producer
            .produce(self.topic, self.partition, &records)
            .await;
        let acknowledged = begun.elapsed();
        loop {
            let next = timeout(HANG, self.consumer.recv())
                .await
                .expect("the record arrives");
            if next.is_ok_and(|record| record.payload() == records[0].value.as_deref()) {
                return [acknowledged, begun.elapsed()];
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_pause_while_truemirror_truncates_a_log_as_its_leader_but_miss_no_new_record() {
    let lent = three_sources().await;
    let brokers = lent.source;
    let topic = unique("pauses");
    brokers.create_topic(&topic, 2, 3, &[]).await;
    let (cluster, takeover) = takeover(brokers);
    let of_cut = Clients::new(brokers, &topic, 0).await;
    let of_other = Clients::new(brokers, &topic, 1).await;
    let mut calm = Vec::new();
    let mut beside = Vec::new();
    let mut cut = Vec::new();
    for _ in 0..scaled(3, 10) {
        let from = all_ends(brokers, &topic).await[&0];
        for _ in 0..20 {
            of_cut.ping().await;
            calm.push(of_other.ping().await);
        }
        let cuts = cuts(&cluster, &topic, &[(from, from + 20)]).await;
        let epoch = async || brokers.partitions(&topic).await.unwrap()[&0].leader_epoch;
        let before = epoch().await;
        let is_over = Cell::new(false);
        let at_the_election = async {
            // An earlier record would end the takeover.
            let mut looks = interval(Duration::from_millis(10));
            while epoch().await == before {
                looks.tick().await;
            }
            cut.push(of_cut.ping().await);
            is_over.set(true);
        };
        let all_the_time = async {
            while !is_over.get() {
                beside.push(of_other.ping().await);
            }
        };
        tokio::join!(
            async { takeover.cut(&cuts, ALWAYS_PERMITTED).await.unwrap() },
            at_the_election,
            all_the_time
        );
        assert_replicas_end_at(brokers, &topic, 0, from + 1).await;
    }
    for (what, all) in [
        ("no takeover", calm),
        ("other partition", beside),
        ("truncated partition", cut),
    ] {
        let [producer, consumer] =
            [0, 1].map(|client| all.iter().map(|ping| ping[client]).max().unwrap());
        eprintln!(
            "{what}: longest of {}: producer {producer:?}, consumer {consumer:?}",
            all.len()
        );
    }
}
