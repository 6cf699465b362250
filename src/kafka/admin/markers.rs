//! Checks whether truemirror is allowed to write control records (WriteTxnMarkers) on a cluster,
//! which it does to fill offsets that have no record on the source. The check never writes to a
//! log.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::WriteTxnMarkersRequest;
use truemirror_domain::types::{ProducerEpoch, ProducerId, TopicPartition};
use truemirror_wire::api::markers::{abort_marker, marker_results};
use truemirror_wire::error_code::ErrorCode;

use super::describe_cluster;
use super::permissions::{CLUSTER_ACTION, missing};
use crate::network::connection::{Connection, RequestError};

/// Whether a broker accepts WriteTxnMarkers from us.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MarkerAccess {
    Allowed,
    Denied,
    Unsupported,
}

/// Finds out whether the connected broker accepts WriteTxnMarkers from us. The test request names
/// `topic`, which need not exist.
pub async fn marker_access(
    connection: &Connection,
    topic: &Arc<str>,
    timeout: Duration,
) -> Result<MarkerAccess, RequestError> {
    if connection.version_of::<WriteTxnMarkersRequest>().is_err() {
        return Ok(MarkerAccess::Unsupported);
    }
    if let Ok(cluster) = describe_cluster(connection, timeout).await
        && missing(cluster.cluster_authorized_operations, &[CLUSTER_ACTION]).is_empty()
    {
        return Ok(MarkerAccess::Allowed);
    }

    // Brokers list permissions only to users with Describe, and the required permission depends on
    // the broker version, so the request itself is the test. Brokers check the permission before
    // they look up the partition. This marker names a partition that cannot exist, so it reaches no
    // log.
    let absent = TopicPartition::of(topic, i32::MAX);
    let marker = abort_marker(&absent, ProducerId(0), ProducerEpoch(0));
    let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);
    let response = connection.call(&request, timeout).await?;

    let is_denied =
        marker_results(&response).any(|(_, code)| code == ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
    Ok(if is_denied {
        MarkerAccess::Denied
    } else {
        MarkerAccess::Allowed
    })
}
