//! Hides the difference between the versions of FindCoordinator. An old one asks for one key, and a
//! new one for a list.

use std::sync::Arc;

pub use kafka_protocol::messages::find_coordinator_response::Coordinator;
use kafka_protocol::messages::{FindCoordinatorRequest, FindCoordinatorResponse};

use super::admin::text;

/// `FindCoordinatorRequest.CoordinatorType.GROUP`.
pub const GROUP: i8 = 0;

/// The first version that takes several keys.
pub const FIRST_BATCHED: i16 = 4;

/// Before [`FIRST_BATCHED`], the request asks only for the first key.
pub fn find_coordinators(version: i16, key_type: i8, keys: &[Arc<str>]) -> FindCoordinatorRequest {
    let request = FindCoordinatorRequest::default().with_key_type(key_type);
    let mut keys = keys.iter().map(|key| text(key));
    if version < FIRST_BATCHED {
        request.with_key(keys.next().unwrap_or_default())
    } else {
        request.with_coordinator_keys(keys.collect())
    }
}

/// The coordinators in a response. There is at least one.
pub fn found_coordinators(
    request: FindCoordinatorRequest,
    response: FindCoordinatorResponse,
) -> Vec<Coordinator> {
    if !response.coordinators.is_empty() {
        return response.coordinators;
    }

    let only = Coordinator::default()
        .with_key(request.key)
        .with_error_code(response.error_code)
        .with_node_id(response.node_id)
        .with_host(response.host)
        .with_port(response.port);
    vec![only]
}
