//! The messages with which a broker joins a KRaft cluster and stays in it (KIP-631, KIP-1066).
//! truemirror sends them during a takeover, and only controllers serve them. The definitions follow
//! Kafka 4.4's `BrokerRegistrationRequest.json`, `BrokerRegistrationResponse.json`,
//! `BrokerHeartbeatRequest.json` and `BrokerHeartbeatResponse.json`.

use std::sync::Arc;

use truemirror_domain::types::{BrokerId, Uuid};

use crate::error_code::ErrorCode;
use crate::schema::{wire_api, wire_struct};

wire_api! {
    "BrokerRegistration" key 62, versions 4..=4, flexible from 0:
    BrokerRegistrationRequest => BrokerRegistrationResponse throttled
}

wire_struct! {
    /// The BrokerRegistration request.
    pub struct BrokerRegistrationRequest {
        /// The broker ID.
        broker_id: BrokerId [0..] = BrokerId(-1),
        /// The cluster id of the broker process.
        cluster_id: Arc<str> [0..],
        /// The incarnation id of the broker process.
        incarnation_id: Uuid [0..],
        /// The listeners of this broker.
        listeners: Vec<Listener> [0..],
        /// The features that this broker supports.
        features: Vec<Feature> [0..],
        /// The rack which this broker is in.
        rack: Option<Arc<str>> [0..],
        /// If the required configurations for ZK migration are present, this value is set to true.
        is_migrating_zk_broker: bool [1..],
        /// Log directories configured in this broker which are available.
        log_dirs: Vec<Uuid> [2..],
        /// The epoch before a clean shutdown.
        previous_broker_epoch: i64 [3..] = -1,
    }
}

wire_struct! {
    /// A listener of the broker.
    pub struct Listener {
        /// The name of the endpoint.
        name: Arc<str> [0..],
        /// The hostname.
        host: Arc<str> [0..],
        /// The port.
        port: u16 [0..],
        /// The security protocol.
        security_protocol: i16 [0..],
    }
}

wire_struct! {
    /// A feature that the broker supports, with the range of its levels.
    pub struct Feature {
        /// The feature name.
        name: Arc<str> [0..],
        /// The minimum supported feature level.
        min_supported_version: i16 [0..],
        /// The maximum supported feature level.
        max_supported_version: i16 [0..],
    }
}

wire_struct! {
    /// The BrokerRegistration response.
    pub struct BrokerRegistrationResponse {
        /// Duration in milliseconds for which the request was throttled due to a quota violation,
        /// or zero if the request did not violate any quota.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// The broker's assigned epoch, or -1 if none was assigned.
        broker_epoch: i64 [0..] = -1,
    }
}

wire_api! {
    "BrokerHeartbeat" key 63, versions 1..=2, flexible from 0:
    BrokerHeartbeatRequest => BrokerHeartbeatResponse throttled
}

wire_struct! {
    /// The BrokerHeartbeat request.
    pub struct BrokerHeartbeatRequest {
        /// The broker ID.
        broker_id: BrokerId [0..] = BrokerId(-1),
        /// The broker epoch.
        broker_epoch: i64 [0..] = -1,
        /// The highest metadata offset which the broker has reached.
        current_metadata_offset: i64 [0..],
        /// True if the broker wants to be fenced, false otherwise.
        want_fence: bool [0..],
        /// True if the broker wants to be shut down, false otherwise.
        want_shut_down: bool [0..],
    }
    tagged {
        /// Log directories that failed and went offline.
        0 => offline_log_dirs: Vec<Uuid> [1..],
        /// Log directories that get no new replicas. Null leaves them as they are.
        1 => cordoned_log_dirs: Option<Vec<Uuid>> [2..],
    }
}

wire_struct! {
    /// The BrokerHeartbeat response.
    pub struct BrokerHeartbeatResponse {
        /// Duration in milliseconds for which the request was throttled due to a quota violation,
        /// or zero if the request did not violate any quota.
        throttle_time_ms: i32 [0..],
        /// The error code, or 0 if there was no error.
        error_code: ErrorCode [0..],
        /// True if the broker has approximately caught up with the latest metadata.
        is_caught_up: bool [0..],
        /// True if the broker is fenced.
        is_fenced: bool [0..] = true,
        /// True if the broker should proceed with its shutdown.
        should_shut_down: bool [0..],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bounded::Writer;
    use crate::schema::Message;

    /// Kafka 4.4.0 accepted these bytes after the fields of version 1.
    #[test]
    fn cordoned_log_directories_in_a_heartbeat_are_encoded_as_kafka_reads_them() {
        let tags = |cordoned_log_dirs| {
            let request = BrokerHeartbeatRequest {
                cordoned_log_dirs,
                ..BrokerHeartbeatRequest::default()
            };
            let mut writer = Writer::new();
            request.encode_body(2, &mut writer);
            let bytes = writer.into_bytes().unwrap();
            // Broker id, broker epoch, metadata offset and two flags.
            bytes.slice(4 + 8 + 8 + 1 + 1..).to_vec()
        };
        assert_eq!(tags(None), [0]);
        assert_eq!(tags(Some(Vec::new())), [1, 1, 1, 1]);
        let cordoned = tags(Some(vec![Uuid([7; 16])]));
        assert_eq!(cordoned, [&[1, 1, 17, 2][..], &[7; 16]].concat());
    }
}
