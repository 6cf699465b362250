//! Opens a transaction that has added a partition but written no record. librdkafka cannot do that,
//! so this sends the raw requests.

use std::net::SocketAddr;
use std::time::Duration;

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest,
    InitProducerIdResponse, TopicName, TransactionalId,
};
use kafka_protocol::protocol::StrBytes;

use super::client::call;
use super::kafka::{KafkaCluster, unique};
use super::producer::{Producer, ProducerOptions};

const LIMIT: Duration = Duration::from_secs(15);

/// Longer than a test takes.
const TRANSACTION_TIMEOUT_MS: i32 = 600_000;

pub struct EmptyTransaction {
    id: TransactionalId,
    coordinator: SocketAddr,
    producer: InitProducerIdResponse,
}

impl EmptyTransaction {
    /// Adds partition 0 of the topic.
    pub async fn begin(cluster: &KafkaCluster, topic: &str) -> Self {
        // librdkafka waits until the coordinator is ready.
        let name = unique("empty-transaction");
        let options = ProducerOptions::default().transactional(&name);
        drop(Producer::new(&cluster.direct_bootstrap(), &options).await);

        let key = StrBytes::from_string(name);
        let id = TransactionalId(key.clone());
        let find = FindCoordinatorRequest::default()
            .with_key_type(1)
            .with_key(key);
        let coordinator = cluster.internal_address(cluster.admin(3, &find).await.node_id.0);

        let init = InitProducerIdRequest::default()
            .with_transactional_id(Some(id.clone()))
            .with_transaction_timeout_ms(TRANSACTION_TIMEOUT_MS);
        let producer = call(coordinator, 2, &init, LIMIT).await.unwrap();
        assert_eq!(producer.error_code, 0);

        let added = AddPartitionsToTxnTopic::default()
            .with_name(TopicName(StrBytes::from_string(topic.to_owned())))
            .with_partitions(vec![0]);
        let add = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(id.clone())
            .with_v3_and_below_producer_id(producer.producer_id)
            .with_v3_and_below_producer_epoch(producer.producer_epoch)
            .with_v3_and_below_topics(vec![added]);
        let response = call(coordinator, 3, &add, LIMIT).await.unwrap();
        let results = &response.results_by_topic_v3_and_below[0].results_by_partition;
        assert_eq!(results[0].partition_error_code, 0);

        Self {
            id,
            coordinator,
            producer,
        }
    }

    /// The coordinator writes the marker after its response.
    pub async fn abort(self) {
        let end = EndTxnRequest::default()
            .with_transactional_id(self.id)
            .with_producer_id(self.producer.producer_id)
            .with_producer_epoch(self.producer.producer_epoch)
            .with_committed(false);
        let response = call(self.coordinator, 3, &end, LIMIT).await.unwrap();
        assert_eq!(response.error_code, 0);
    }
}
