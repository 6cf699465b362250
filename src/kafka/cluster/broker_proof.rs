//! Proves which broker a new connection has reached. Each broker lists only the groups and the
//! transactions that it coordinates, and its response does not name it. So if a proxy leads two
//! addresses to one broker, those of the other broker would be missing without an error.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{DescribeConfigsRequest, OffsetForLeaderEpochRequest};
use tokio::sync::watch;
use truemirror_domain::types::BrokerId;
use truemirror_wire::api::admin::text;
use truemirror_wire::error_code::ErrorCode;

use super::leaders::Leaders;
use crate::network::connection::Connection;
use crate::network::pool::BrokerCheck;

/// The resource type of a broker's configs.
const BROKER: i8 = 4;

/// The replica id of a consumer. The default of the message is that of a debugging tool, -2.
pub(crate) const CONSUMER: i32 = -1;

impl BrokerCheck for watch::Receiver<Arc<Leaders>> {
    fn check(&self, connection: Connection, id: BrokerId, limit: Duration) -> BoxFuture<'_, bool> {
        let leaders = Arc::clone(&self.borrow());
        Box::pin(async move {
            // The proof by a leader comes first, because it needs only Describe on a topic.
            if leaders.brokers.len() < 2 || leads(&connection, id, &leaders, limit).await.is_some()
            {
                return true;
            }

            // A broker describes only its own configs. Without a proof either way, the connection
            // is trusted only if no other broker has the same address.
            match describe_broker(&connection, id, limit).await {
                Some(ErrorCode::NONE) => true,
                Some(ErrorCode::INVALID_REQUEST) => false,
                _ => {
                    let address = leaders.brokers.get(&id).map(|node| &node.address);
                    let mut brokers = leaders.brokers.iter();
                    brokers.all(|(other, node)| *other == id || Some(&node.address) != address)
                }
            }
        })
    }
}

/// Succeeds if the connected broker leads a partition of the broker `id`. No other broker responds
/// to a consumer without an error.
async fn leads(to: &Connection, id: BrokerId, leaders: &Leaders, limit: Duration) -> Option<()> {
    let led = leaders.topics.iter().find_map(|(topic, listed)| {
        let mut partitions = listed.partitions.iter();
        let (index, _) = partitions.find(|(_, partition)| partition.leader == Some(id))?;
        let partition = OffsetForLeaderPartition::default().with_partition(*index);
        let topic = OffsetForLeaderTopic::default().with_topic(text(topic));
        Some(topic.with_partitions(vec![partition]))
    })?;
    let request = OffsetForLeaderEpochRequest::default()
        .with_replica_id(CONSUMER.into())
        .with_topics(vec![led]);

    let response = to.call(&request, limit).await.ok()?;
    let end = response.topics.first()?.partitions.first()?;
    ErrorCode(end.error_code).is_none().then_some(())
}

async fn describe_broker(to: &Connection, id: BrokerId, limit: Duration) -> Option<ErrorCode> {
    let broker = DescribeConfigsResource::default()
        .with_resource_type(BROKER)
        .with_resource_name(text(&id.to_string()));
    let request = DescribeConfigsRequest::default().with_resources(vec![broker]);

    let response = to.call(&request, limit).await.ok()?;
    Some(ErrorCode(response.results.first()?.error_code))
}
