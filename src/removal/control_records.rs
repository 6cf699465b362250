//! Finds out whether a new copy needs control records, and whether truemirror may write them. Must
//! not write a control record to a log.

use std::sync::Arc;

use truemirror_domain::side::Side;
use truemirror_domain::topics::desired::Values;
use truemirror_domain::types::{ProducerEpoch, ProducerId};
use truemirror_kafka::admin::describe_cluster;
use truemirror_kafka::admin::permissions::{CLUSTER_ACTION, missing};
use truemirror_kafka::cluster::Lane;
use truemirror_kafka::network::connection::RequestError;
use truemirror_verify::Ends;
use truemirror_wire::api::txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use truemirror_wire::error_code::ErrorCode;

use super::subject::{Subject, Unknown};

/// True if the destination takes WriteTxnMarkers from truemirror.
pub(super) async fn may_write_control_records(subject: &Subject<'_>) -> Result<bool, Unknown> {
    let timeout = subject.settings.request_timeout;
    let connection = subject.destination.any(Lane::Control).await;
    let connection = connection.map_err(Unknown::of)?;
    let cluster = describe_cluster(&connection, timeout).await;
    if cluster.is_ok_and(|cluster| {
        missing(cluster.cluster_authorized_operations, &[CLUSTER_ACTION]).is_empty()
    }) {
        return Ok(true);
    }
    // Brokers list rights only to users with Describe, and differ in the right that they require.
    // They check it before they look for the partition, so a marker for a partition that cannot
    // exist gets the response.
    let marker = WritableTxnMarker {
        producer_id: ProducerId(0),
        producer_epoch: ProducerEpoch(0),
        topics: vec![WritableTxnMarkerTopic {
            name: Arc::clone(subject.name),
            partition_indexes: vec![i32::MAX],
        }],
        ..WritableTxnMarker::default()
    };
    let request = WriteTxnMarkersRequest {
        markers: vec![marker],
    };
    let response = match connection.call(&request, timeout).await {
        Ok(response) => response,
        Err(RequestError::UnsupportedVersion(_)) => return Ok(false),
        Err(error) => return Err(Unknown::of(error)),
    };
    let topics = response.markers.iter().flat_map(|marker| &marker.topics);
    let mut results = topics.flat_map(|topic| &topic.partitions);
    Ok(results.all(|result| result.error_code != ErrorCode::CLUSTER_AUTHORIZATION_FAILED))
}

/// True if the source has an offset without a record, or will have one by compaction. `to_copy` has
/// partitions, their first offset to copy, and their ends at the source. Reads these records up to
/// the first such offset.
pub(super) async fn needs_control_records(
    subject: &Subject<'_>,
    source_configs: &Values,
    to_copy: &[(i32, i64, Ends)],
) -> Result<bool, Unknown> {
    let policy = source_configs.get("cleanup.policy");
    if policy.is_some_and(|policy| policy.contains("compact")) {
        return Ok(true);
    }
    for (partition, from, ends) in to_copy {
        if *from < ends.log_start {
            return Ok(true);
        }
        let mut next = *from;
        let mut reader = subject.reader(Side::Source, *partition, next..ends.high_watermark);
        while let Some(batch) = reader.next().await.map_err(Unknown::of)? {
            let records = i64::try_from(batch.records.len()).unwrap_or(i64::MAX);
            next = next.saturating_add(records);
            if batch.transactional || next < batch.end_offset.min(ends.high_watermark) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
