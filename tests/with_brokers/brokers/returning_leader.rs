//! Demonstrates the Kafka behaviour that makes truemirror wait for the followers twice per mirrored
//! transaction. If a leader loses leadership, truncates its log and is re-elected, it appends
//! delayed requests from its old connections at the wrong offsets.
//!
//! truemirror only risks this during an overlap. It must then detect the misplaced record
//! afterwards.

use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{TopicName, WriteTxnMarkersRequest};
use tokio::net::TcpStream;
use tokio::time::timeout;
use truemirror_domain::types::{Codec, ProducerEpoch, ProducerId};
use truemirror_wire::encode::{BatchOptions, encode_batch};
use truemirror_wire::records::Record;

use crate::eventually;
use crate::support::client::exchange;
use crate::support::kafka::{ClusterOptions, KafkaCluster};
use crate::support::raw::{produce_raw, produce_request};
use crate::support::segments::batches_of_replica;
use crate::support::{HANG, poll_until};

const TOPIC: &str = "t";
const PRODUCER_ID: i64 = 1 << 62;

/// The followers get a batch of this size at once, and a smaller batch never.
const REPLICATED_BYTES: usize = 10_000;

#[derive(Debug, PartialEq, Eq)]
enum Entry {
    Batch,
    ControlRecord,
}

/// A partition whose followers stay in sync, although they lack its last small appends.
struct Partition {
    cluster: KafkaCluster,
    leader: i32,
}

impl Partition {
    async fn start() -> Self {
        let hour_ms = "3600000";
        let options = ClusterOptions::three_brokers("returning-leader")
            .proxied()
            .with("offsets.topic.replication.factor", "1")
            .with("broker.session.timeout.ms", hour_ms)
            .with("replica.fetch.min.bytes", &REPLICATED_BYTES.to_string())
            .with("replica.fetch.wait.max.ms", hour_ms)
            .with("replica.lag.time.max.ms", hour_ms)
            .with("replica.socket.timeout.ms", hour_ms)
            .with("request.timeout.ms", hour_ms);
        let cluster = KafkaCluster::start(options).await;

        let configs = [("min.insync.replicas", "2")];
        cluster.create_topic(TOPIC, 1, 3, &configs).await;
        let leader = cluster.leader_of(TOPIC, 0).await;
        Self { cluster, leader }
    }

    async fn connect(&self) -> TcpStream {
        let address = self.cluster.internal_address(self.leader);
        TcpStream::connect(address).await.unwrap()
    }

    async fn wait_for_log(&self, wanted: &[Entry]) {
        poll_until("the leader's log", async || {
            let batches = batches_of_replica(&self.cluster, self.leader, TOPIC, 0);
            let entries = batches.iter().map(|batch| match batch.control {
                true => Entry::ControlRecord,
                false => Entry::Batch,
            });
            let log: Vec<_> = entries.collect();
            (log == wanted)
                .then_some(())
                .ok_or_else(|| format!("{log:?}"))
        })
        .await;
    }

    fn log_end_at(&self, broker: i32) -> i64 {
        let batches = batches_of_replica(&self.cluster, broker, TOPIC, 0);
        batches.last().map_or(0, |batch| batch.last_offset + 1)
    }

    /// Runs two clean elections. Between them, the leader truncates its log to match a follower.
    async fn depose_and_elect_again(&self) {
        let mut brokers = self.cluster.broker_ids().into_iter();
        let follower = brokers.find(|id| *id != self.leader).unwrap();

        self.cluster.move_leader(TOPIC, 0, follower).await;
        eventually!(
            "the truncation",
            [ends = [self.leader, follower].map(|broker| self.log_end_at(broker))],
            ends[0] == ends[1]
        );

        self.cluster.move_leader(TOPIC, 0, self.leader).await;
        self.cluster.wait_led(TOPIC, 1).await;
    }
}

fn batch(sequence: i32, value_bytes: usize) -> Vec<u8> {
    let record = Record {
        offset: 0,
        timestamp: truemirror_host::wall_clock_ms(),
        key: None,
        value: Some(vec![0; value_bytes].into()),
        headers: Vec::new(),
    };
    let options = BatchOptions {
        producer_id: ProducerId(PRODUCER_ID),
        producer_epoch: ProducerEpoch(0),
        base_sequence: sequence,
        ..BatchOptions::plain(Codec::None)
    };
    encode_batch(&[record], 0, &options).unwrap().to_vec()
}

/// Appends the producer's second batch with acks=1, and returns its offset.
async fn append_second_batch(connection: &mut TcpStream) -> i64 {
    let request = produce_request(TOPIC, 0, batch(1, 10)).with_acks(1);
    let response = timeout(HANG, exchange(connection, 9, &request)).await;

    let result = &response.unwrap().unwrap().responses[0].partition_responses[0];
    assert_eq!(result.error_code, 0);
    assert_eq!(result.log_append_time_ms, -1, "taken for a repetition");
    result.base_offset
}

fn control_record() -> WriteTxnMarkersRequest {
    let topic = WritableTxnMarkerTopic::default()
        .with_name(TopicName(TOPIC.into()))
        .with_partition_indexes(vec![0]);
    let marker = WritableTxnMarker::default()
        .with_producer_id(PRODUCER_ID.into())
        .with_topics(vec![topic]);
    WriteTxnMarkersRequest::default().with_markers(vec![marker])
}

/// For `tests/run full`.
mod long {
    use std::sync::Arc;
    use std::time::Duration;

    use tokio::io::AsyncWriteExt;
    use tokio::time::sleep;

    use super::*;
    use crate::support::daemon::{Daemon, config};
    use crate::support::kafka::unique;
    use crate::support::operate::done;
    use crate::support::producer::{Producer, ProducerOptions, records};
    use crate::support::proxy::{Action, Rule};
    use crate::support::settings::Settings;
    use crate::support::status::is_in;
    use crate::support::steps::{arrives, wait_in};

    const WRITE_TXN_MARKERS: i16 = 27;

    /// Produces large batches to another topic. They complete the followers' pending fetches, which
    /// then return all small appends too.
    struct Replication<'p> {
        partition: &'p Partition,

        sequence: i32,
    }

    impl<'p> Replication<'p> {
        const TOPIC: &'static str = "large";

        async fn of(partition: &'p Partition) -> Self {
            let Partition { cluster, leader } = partition;
            cluster.create_topic(Self::TOPIC, 1, 3, &[]).await;
            cluster.move_leader(Self::TOPIC, 0, *leader).await;

            // This ends the fetches that have been waiting since before the topic existed.
            partition.depose_and_elect_again().await;

            Self {
                partition,
                sequence: 0,
            }
        }

        /// Replicates every 30 ms until `work` has ended.
        async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
            let mut connection = self.partition.connect().await;
            let mut work = std::pin::pin!(work);
            loop {
                tokio::select! {
                    biased;
                    result = &mut work => return result,
                    () = sleep(Duration::from_millis(30)) => {}
                }
                let batch = batch(self.sequence, REPLICATED_BYTES);
                let request = produce_request(Self::TOPIC, 0, batch).with_acks(1);
                timeout(HANG, exchange(&mut connection, 9, &request))
                    .await
                    .unwrap()
                    .unwrap();
                self.sequence += 1;
            }
        }
    }

    /// Most aborted transactions leave a wider hole than the previous one, so a misplaced control
    /// record cannot pass for a correct one.
    async fn source_with_transactions() -> KafkaCluster {
        let source = KafkaCluster::start(ClusterOptions::new("transactions")).await;
        source.create_topic(TOPIC, 1, 1, &[]).await;
        let options = ProducerOptions::default().transactional(&unique("id"));
        let producer = Producer::new(&source.bootstrap(), &options).await;
        for number in 0..300 {
            producer.begin().await;
            producer.produce(TOPIC, 0, &records(number, 1)).await;
            producer.commit().await;

            let aborted = 1 + usize::try_from(number % 25).unwrap();
            producer.begin().await;
            producer.produce(TOPIC, 0, &records(number, aborted)).await;
            producer.abort().await;
        }
        source
    }

    /// Intercepts the next WriteTxnMarkers request before it reaches the broker, and returns its
    /// frame.
    async fn intercept_control_record(cluster: &KafkaCluster) -> Vec<u8> {
        let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
        let intercept = move |frame: &[u8]| {
            sender.try_send(frame.to_vec()).ok();
            // Only the correlation id, which leaves the outcome unknown.
            Some(frame[4..8].to_vec())
        };
        let rule = Rule::on(WRITE_TXN_MARKERS, Action::AnswerItself(Arc::new(intercept)));
        cluster.proxy().add(rule.after(2).once());
        timeout(HANG, receiver.recv()).await.unwrap().unwrap()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_misplaced_append_is_detected_unless_the_logs_are_still_equal() {
        let (source, partition) = tokio::join!(source_with_transactions(), Partition::start());
        let destination = &partition.cluster;
        let mut replication = Replication::of(&partition).await;
        let overlap = "[mirror.append]\noverlap = true";
        let file = config(
            &source.bootstrap(),
            &destination.bootstrap(),
            &[TOPIC],
            overlap,
        );
        // The state topic and the rescue topic get no followers: nothing would end their waits.
        let file = file
            .set_lines("state", "replication_factor = 1")
            .set_lines("mirror.topics", "replication_factor = 1")
            .set("mirror.policy.on_divergence", "recreate");
        let mut daemon = Daemon::start(&file);

        replication
            .during(daemon.wait_logged(&["appends overlap"]))
            .await;
        let frame = replication
            .during(intercept_control_record(destination))
            .await;
        daemon.kill();

        partition.depose_and_elect_again().await;
        let offset = partition.log_end_at(partition.leader);
        let mut connection = partition.connect().await;
        connection
            .write_u32(frame.len().try_into().unwrap())
            .await
            .unwrap();
        connection.write_all(&frame).await.unwrap();
        eventually!(
            "the late control record",
            [end = partition.log_end_at(partition.leader)],
            end > offset
        );

        daemon.start_again();
        let outcome = daemon.wait_until("the comparison", |status| {
            is_in(status, TOPIC, 0, "FAILED") || is_in(status, TOPIC, 0, "MIRRORING")
        });
        let status = replication.during(outcome).await;
        if is_in(&status, TOPIC, 0, "FAILED") {
            eprintln!("the request is misplaced at offset {offset}");
            let reason = format!("the copy differs from the source at offsets {offset} to");
            assert!(status.to_string().contains(&reason), "{status}");
            done(
                &mut daemon,
                &["recover", "--mirror", "test", "--all", "--yes"],
            )
            .await;
            daemon.wait_logged(&["repair ends"]).await;
            wait_in(&mut daemon, TOPIC, 0, "MIRRORING").await;

            // The recreated topic keeps its three replicas, and gets a random leader. The large
            // batches wake only the followers of the original leader.
            destination.move_leader(TOPIC, 0, partition.leader).await;
        }
        replication
            .during(arrives(&source, destination, &[TOPIC]))
            .await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_reelected_leader_appends_a_delayed_request_at_a_truncated_offset() {
        let partition = Partition::start().await;
        let mut for_batches = partition.connect().await;
        let mut for_control_records = partition.connect().await;
        let first = produce_raw(&partition.cluster, TOPIC, 0, batch(0, REPLICATED_BYTES)).await;
        assert_eq!(first, Ok(0));

        // A control record for offset 2 takes the offset of the lost batch.
        assert_eq!(append_second_batch(&mut for_batches).await, 1);
        partition.depose_and_elect_again().await;
        let request = control_record();
        let response = exchange(&mut for_control_records, 1, &request);
        tokio::select! {
            response = response => panic!("it does not wait for the followers: {response:?}"),
            () = partition.wait_for_log(&[Entry::Batch, Entry::ControlRecord]) => {}
        }

        // A batch for offset 2 takes the offset of the lost control record.
        partition.depose_and_elect_again().await;
        assert_eq!(append_second_batch(&mut for_batches).await, 1);
    }
}
