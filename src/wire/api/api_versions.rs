//! The ApiVersions messages (KIP-35, KIP-511), which list the APIs and versions that a broker
//! supports. This is the first request on every connection. The definitions follow Kafka 4.4's
//! `ApiVersionsRequest.json` and `ApiVersionsResponse.json`.

use std::sync::Arc;

use crate::error_code::ErrorCode;
use crate::schema::{Request, wire_api, wire_struct};

wire_api! {
    "ApiVersions" key 18, versions 0..=4, flexible from 3:
    ApiVersionsRequest => ApiVersionsResponse throttled
}

wire_struct! {
    pub struct ApiVersionsRequest {
        client_software_name: Arc<str> [3..],
        client_software_version: Arc<str> [3..],
    }
}

wire_struct! {
    pub struct ApiVersionsResponse {
        error_code: ErrorCode [0..],
        api_keys: Vec<ApiVersion> [0..],
        throttle_time_ms: i32 [1..],
    }
    tagged {
        0 => supported_features: Vec<SupportedFeatureKey> [3..],
        1 => finalized_features_epoch: i64 [3..] = -1,
        2 => finalized_features: Vec<FinalizedFeatureKey> [3..],
        3 => zk_migration_ready: bool [3..],
    }
}

wire_struct! {
    pub struct ApiVersion {
        api_key: i16 [0..],
        min_version: i16 [0..],
        max_version: i16 [0..],
    }
}

impl ApiVersion {
    /// Returns the range of versions of the request `R` that this codec supports.
    pub fn of<R: Request>() -> Self {
        Self {
            api_key: R::API_KEY,
            min_version: *R::VERSIONS.start(),
            max_version: *R::VERSIONS.end(),
        }
    }
}

wire_struct! {
    pub struct SupportedFeatureKey {
        name: Arc<str> [3..],
        min_version: i16 [3..],
        max_version: i16 [3..],
    }
}

wire_struct! {
    pub struct FinalizedFeatureKey {
        name: Arc<str> [3..],
        max_version_level: i16 [3..],
        min_version_level: i16 [3..],
    }
}
