//! Looks for signs of applications that store their offsets outside Kafka, where truemirror cannot
//! sync them, so that a failover can warn about them. A sign is a group or transactional ID that is
//! typical of such an application. Only the destination is queried, because the source may be down.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use truemirror_domain::failover::outside_positions::{GroupListing, OutsidePosition, Signs};
use truemirror_domain::types::BrokerId;
use truemirror_kafka::cluster::tools::in_prose;
use truemirror_kafka::cluster::{Cluster, Lane};
use truemirror_kafka::consumer_groups::offsets::list_groups;
use truemirror_kafka::offsets::transactions::transactional_ids;

/// The timeout for each broker. It is short because a failover does not wait for the signs, and one
/// slow broker must not delay the results of the others.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Queries the destination's groups and transactional IDs for signs. Skips brokers that fail or
/// respond slowly. That is acceptable because finding no sign never proves that there is no such
/// application, and the command's output says so.
#[truemirror_host::boxed]
pub async fn read_signs(destination: &Cluster) -> Signs {
    let brokers: Vec<BrokerId> = destination.leaders().brokers.keys().copied().collect();
    let mut requests = Vec::new();
    for broker in brokers {
        requests.push(timeout(TIMEOUT, signs_of_groups(destination, broker)));
    }
    let (of_ids, of_groups) = tokio::join!(
        timeout(TIMEOUT, signs_of_transactional_ids(destination)),
        join_all(requests)
    );

    let mut signs = of_ids.unwrap_or_default();
    for of_broker in of_groups {
        signs.extend(of_broker.ok().flatten().unwrap_or_default());
    }
    signs
}

async fn signs_of_groups(destination: &Cluster, broker: BrokerId) -> Option<Signs> {
    // Use the connection for log comparisons, so that those for group and metadata requests stay
    // free for the failover itself.
    let connection = destination.broker(broker, Lane::Compare).await.ok()?;
    let request_timeout = destination.options().request_timeout;
    let groups = list_groups(&connection, request_timeout).await.ok()?;

    let signs = groups.iter().filter_map(|group| {
        let listing = GroupListing {
            id: group.group_id.as_str(),
            protocol_type: group.protocol_type.as_str(),
            group_type: group.group_type.as_str(),
        };
        let position = OutsidePosition::from_group(listing)?;
        Some((position, format!("group {}", in_prose(listing.id))))
    });
    Some(signs.collect())
}

/// Looks for signs among the destination's transactional IDs. These show only applications that
/// have already run on the destination.
async fn signs_of_transactional_ids(destination: &Cluster) -> Signs {
    let request_timeout = destination.options().request_timeout;
    let ids = transactional_ids(destination, &[], request_timeout).await;

    let signs = ids.values().filter_map(|id| {
        let position = OutsidePosition::from_transactional_id(id)?;
        Some((position, format!("transactional.id {}", in_prose(id))))
    });
    signs.collect()
}
