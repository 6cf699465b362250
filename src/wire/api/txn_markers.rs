//! The WriteTxnMarkers messages, which write the control batch that ends a transaction to the given
//! partitions. The definitions follow Kafka 4.4's `WriteTxnMarkersRequest.json` and
//! `WriteTxnMarkersResponse.json`.

use std::sync::Arc;

use truemirror_domain::types::{ProducerEpoch, ProducerId};

use crate::error_code::ErrorCode;
use crate::schema::{wire_api, wire_struct};

wire_api! {
    "WriteTxnMarkers" key 27, versions 1..=1, flexible from 1:
    WriteTxnMarkersRequest => WriteTxnMarkersResponse
}

wire_struct! {
    pub struct WriteTxnMarkersRequest {
        markers: Vec<WritableTxnMarker> [0..],
    }
}

wire_struct! {
    pub struct WritableTxnMarker {
        producer_id: ProducerId [0..] = ProducerId::NONE,
        producer_epoch: ProducerEpoch [0..] = ProducerEpoch(-1),
        transaction_result: bool [0..],
        topics: Vec<WritableTxnMarkerTopic> [0..],
        coordinator_epoch: i32 [0..],
    }
}

wire_struct! {
    pub struct WritableTxnMarkerTopic {
        name: Arc<str> [0..],
        partition_indexes: Vec<i32> [0..],
    }
}

wire_struct! {
    pub struct WriteTxnMarkersResponse {
        markers: Vec<WritableTxnMarkerResult> [0..],
    }
}

wire_struct! {
    pub struct WritableTxnMarkerResult {
        producer_id: ProducerId [0..] = ProducerId::NONE,
        topics: Vec<WritableTxnMarkerTopicResult> [0..],
    }
}

wire_struct! {
    pub struct WritableTxnMarkerTopicResult {
        name: Arc<str> [0..],
        partitions: Vec<WritableTxnMarkerPartitionResult> [0..],
    }
}

wire_struct! {
    pub struct WritableTxnMarkerPartitionResult {
        partition_index: i32 [0..],
        error_code: ErrorCode [0..],
    }
}
