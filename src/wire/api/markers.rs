//! Builds and reads WriteTxnMarkers, with which truemirror writes control records.

use kafka_protocol::messages::WriteTxnMarkersResponse;
use kafka_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use truemirror_domain::types::{ProducerEpoch, ProducerId, TopicPartition};

use super::admin::text;
use crate::error_code::ErrorCode;

pub fn abort_marker(
    name: &TopicPartition,
    id: ProducerId,
    epoch: ProducerEpoch,
) -> WritableTxnMarker {
    let topic = WritableTxnMarkerTopic::default()
        .with_name(text(&name.topic))
        .with_partition_indexes(vec![name.partition]);
    WritableTxnMarker::default()
        .with_producer_id(id.0.into())
        .with_producer_epoch(epoch.0)
        .with_topics(vec![topic])
}

/// The result for each producer, topic and partition.
pub fn marker_results(
    response: &WriteTxnMarkersResponse,
) -> impl Iterator<Item = ((ProducerId, &str, i32), ErrorCode)> {
    response.markers.iter().flat_map(|marker| {
        let id = ProducerId(marker.producer_id.0);
        marker.topics.iter().flat_map(move |topic| {
            topic.partitions.iter().map(move |partition| {
                let place = (id, topic.name.as_str(), partition.partition_index);
                (place, ErrorCode(partition.error_code))
            })
        })
    })
}
