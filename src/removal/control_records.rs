//! Finds out whether a new copy needs control records, and whether truemirror may write them. Must
//! not write a control record to a log.

use std::sync::Arc;

use truemirror_domain::side::Side;
use truemirror_domain::topics::desired::Values;
use truemirror_domain::types::{ProducerEpoch, ProducerId};
use truemirror_kafka::admin::describe_cluster;
use truemirror_kafka::admin::permissions::{CLUSTER_ACTION, missing};
use truemirror_kafka::network::connection::RequestError;
use truemirror_wire::api::txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use truemirror_wire::error_code::ErrorCode;

use super::needs::LogToCopy;
use super::subject::Subject;
use super::unknown::Unknown;

/// True if the destination takes WriteTxnMarkers from truemirror.
pub(super) async fn may_write_control_records(subject: &Subject<'_>) -> Result<bool, Unknown> {
    let timeout = subject.settings.request_timeout;
    let connection = subject.connection(Side::Destination).await?;

    if let Ok(cluster) = describe_cluster(&connection, timeout).await
        && missing(cluster.cluster_authorized_operations, &[CLUSTER_ACTION]).is_empty()
    {
        return Ok(true);
    }

    // Brokers list rights only to users with Describe, and their versions differ in the right that
    // they require, so the request itself is the test. Brokers check the right before they look for
    // the partition. This marker names a partition that cannot exist, so it reaches no log.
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

/// True if the source has an offset without a record, or will have one by compaction. Reads the
/// records to copy up to the first such offset.
pub(super) async fn needs_control_records(
    subject: &Subject<'_>,
    source_configs: &Values,
    to_copy: &[LogToCopy],
) -> Result<bool, Unknown> {
    let policy = source_configs.get("cleanup.policy");
    if policy.is_some_and(|policy| policy.contains("compact")) {
        return Ok(true);
    }

    for log in to_copy {
        if log.begins_with_gap() || has_hole(subject, log).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A transaction counts as a hole, because its marker takes an offset.
async fn has_hole(subject: &Subject<'_>, log: &LogToCopy) -> Result<bool, Unknown> {
    let end = log.source.high_watermark;
    let mut reader = subject.reader(Side::Source, log.partition, log.from..end);

    // Without a hole, the records that were read end at this offset.
    let mut dense_end = log.from;
    while let Some(batch) = reader.next().await.map_err(Unknown::of)? {
        let records = i64::try_from(batch.records.len()).unwrap_or(i64::MAX);
        dense_end = dense_end.saturating_add(records);
        if batch.transactional || dense_end < batch.end_offset.min(end) {
            return Ok(true);
        }
    }
    Ok(false)
}
