//! Chooses the replication factor for a new topic, by asking the controller which factors it
//! accepts. All requests use `validate_only`, so no topic is created.

use std::sync::Arc;

use truemirror_domain::topics::replication::{BROKER_DEFAULT, Replication};
use truemirror_wire::error_code::ErrorCode;

use super::topics::{NewTopic, creatable_topic};
use crate::cluster::{Cluster, TopicMetadata};
use crate::network::connection::Connection;

/// The replication factor of a topic. A reassignment adds replicas temporarily, so this uses the
/// partition with the fewest.
pub fn replication_factor_of(topic: &TopicMetadata) -> i16 {
    let counts = topic
        .partitions
        .values()
        .map(|partition| partition.replicas.len());
    i16::try_from(counts.min().unwrap_or(0)).unwrap_or(i16::MAX)
}

/// Returns the replication factor for the CreateTopics request of the topic `name`: the broker
/// default if it meets `replication`, or else the highest acceptable factor that the controller
/// allows. Only INVALID_REPLICATION_FACTOR lowers the factor. If a validation fails for another
/// reason, the creation itself will report that error.
#[truemirror_host::boxed]
pub async fn choose_replication_factor(
    cluster: &Cluster,
    controller: &Connection,
    name: &Arc<str>,
    replication: Replication,
) -> i16 {
    let validate = async |replication_factor| {
        let topic = NewTopic {
            name: Arc::clone(name),
            partitions: 1,
            replication_factor,
            configs: Vec::new(),
        };
        creatable_topic(controller, &topic, cluster.options().request_timeout).await
    };

    if replication.is_met_by_default(None) {
        return BROKER_DEFAULT;
    }
    if !replication.is_configured()
        && let Ok(by_default) = validate(BROKER_DEFAULT).await
        && replication.is_met_by_default(by_default.replication_factor)
    {
        return BROKER_DEFAULT;
    }

    let acceptable = replication.acceptable(cluster.leaders().brokers.len());
    let lowest = *acceptable.start();
    for factor in acceptable.rev().take_while(|factor| *factor > lowest) {
        let refusal = validate(factor).await.err().and_then(|error| error.code());
        if refusal != Some(ErrorCode::INVALID_REPLICATION_FACTOR) {
            return factor;
        }
    }
    lowest
}
