//! Asks a cluster how far its producer IDs have advanced.

use kafka_protocol::messages::InitProducerIdRequest;

use super::kafka::KafkaCluster;
use super::poll_until;

/// The producer id that a cluster hands out next.
pub async fn next_producer_id(cluster: &KafkaCluster) -> i64 {
    let request = InitProducerIdRequest::default()
        .with_transactional_id(None)
        .with_transaction_timeout_ms(60_000);
    // A broker that has just started has to fetch a block of ids first.
    poll_until("a producer id", async || {
        let answer = cluster.admin(4, &request).await;
        match answer.error_code {
            0 => Ok(answer.producer_id.0),
            code => Err(format!("error {code}")),
        }
    })
    .await
}
