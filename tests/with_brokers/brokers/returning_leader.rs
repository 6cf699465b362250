//! The fact about Kafka for which each transaction waits for the followers twice: a leader that has
//! lost its tail and leads again appends the late requests of its old connections at wrong offsets.
//! Must not run truemirror, which sends no such request.

use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use kafka_protocol::messages::{TopicName, WriteTxnMarkersRequest};
use tokio::net::TcpStream;
use tokio::time::timeout;
use truemirror_domain::types::{Codec, ProducerEpoch, ProducerId};
use truemirror_wire::encode::{BatchOptions, encode_batch};
use truemirror_wire::records::Record;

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

    /// Two clean elections, between which the leader cuts its log to the first batch.
    async fn depose_and_elect_again(&self) {
        let mut brokers = self.cluster.broker_ids().into_iter();
        let follower = brokers.find(|id| *id != self.leader).unwrap();

        self.cluster.move_leader(TOPIC, 0, follower).await;
        self.wait_for_log(&[Entry::Batch]).await;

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
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_late_request_takes_the_offset_that_the_leader_has_lost() {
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
