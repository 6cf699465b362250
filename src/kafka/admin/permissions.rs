//! Asks a broker which operations truemirror is authorized to perform on given topics (KIP-430),
//! and which topics the authorizer hides from it. It also lists the operations that a mirror needs
//! on source and destination topics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::{DescribeTransactionsRequest, FindCoordinatorRequest};
use truemirror_wire::api::admin::text;
use truemirror_wire::error_code::ErrorCode;

use crate::cluster::{Topics, metadata_request};
use crate::network::connection::{Connection, RequestError};

/// An ACL operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The name in Kafka's tools.
    pub name: &'static str,
    /// The code in Kafka's `AclOperation`, which is also its bit among the allowed operations.
    pub code: u32,
}

impl Operation {
    const fn new(name: &'static str, code: u32) -> Self {
        Self { name, code }
    }

    /// Its bit among the allowed operations.
    pub const fn bit(self) -> i32 {
        1 << self.code
    }
}

pub const READ: Operation = Operation::new("Read", 3);
pub const WRITE: Operation = Operation::new("Write", 4);
pub const CREATE: Operation = Operation::new("Create", 5);
pub const DELETE: Operation = Operation::new("Delete", 6);
pub const ALTER: Operation = Operation::new("Alter", 7);
pub const DESCRIBE: Operation = Operation::new("Describe", 8);
pub const CLUSTER_ACTION: Operation = Operation::new("ClusterAction", 9);
pub const DESCRIBE_CONFIGS: Operation = Operation::new("DescribeConfigs", 10);
pub const ALTER_CONFIGS: Operation = Operation::new("AlterConfigs", 11);
pub const IDEMPOTENT_WRITE: Operation = Operation::new("IdempotentWrite", 12);

/// All of the above, in the order in which commands list them.
pub const OPERATIONS: [Operation; 10] = [
    CREATE,
    WRITE,
    READ,
    DELETE,
    DESCRIBE,
    ALTER,
    CLUSTER_ACTION,
    ALTER_CONFIGS,
    DESCRIBE_CONFIGS,
    IDEMPOTENT_WRITE,
];

/// The operations that a mirror needs on a topic of its source.
pub const ORIGINAL: &[Operation] = &[READ, DESCRIBE, DESCRIBE_CONFIGS];

/// The operations that a mirror needs on a topic of its destination. DeleteRecords needs `Delete`,
/// and CreatePartitions needs `Alter`.
pub const COPY: &[Operation] = &[
    CREATE,
    WRITE,
    READ,
    DELETE,
    DESCRIBE,
    ALTER,
    ALTER_CONFIGS,
    DESCRIBE_CONFIGS,
];

/// The operations that a process needs on the state topic of its destination.
pub const OWN_STATE_TOPIC: &[Operation] = &[CREATE, WRITE, READ, DESCRIBE, DESCRIBE_CONFIGS];

/// The value that a broker sends instead of the authorized operations if it does not reveal them.
pub const NOT_SHOWN: i32 = i32::MIN;

/// The number of topics per request.
const AT_ONCE: usize = 500;

/// The allowed operations of each topic, one bit per code. Leaves out topics without this
/// information. Without an authorizer all bits are set. A topic need not exist.
pub async fn allowed(
    connection: &Connection,
    topics: &[Arc<str>],
    timeout: Duration,
) -> Result<BTreeMap<Arc<str>, i32>, RequestError> {
    let mut operations = BTreeMap::new();
    for chunk in topics.chunks(AT_ONCE) {
        let request = metadata_request(Topics::Named(chunk.to_vec()))
            .with_include_topic_authorized_operations(true);
        let response = connection.call(&request, timeout).await?;

        for topic in response.topics {
            // Brokers list no operations to a user without Describe, which every other topic
            // permission implies.
            let allowed = match ErrorCode(topic.error_code) {
                ErrorCode::TOPIC_AUTHORIZATION_FAILED => 0,
                _ => topic.topic_authorized_operations,
            };
            if let Some(name) = topic.name
                && allowed != NOT_SHOWN
            {
                operations.insert(name.as_str().into(), allowed);
            }
        }
    }
    Ok(operations)
}

/// Whether a topic with a given name would appear in a listing of all topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Visibility {
    Visible,
    /// We may not describe the name. The broker does not say whether such a topic exists.
    Hidden,
}

/// The visibility of each name. Omits names with an inconclusive response. The topics need not
/// exist.
pub async fn visibility(
    connection: &Connection,
    topics: &[Arc<str>],
    timeout: Duration,
) -> Result<BTreeMap<Arc<str>, Visibility>, RequestError> {
    let mut answers = BTreeMap::new();
    for chunk in topics.chunks(AT_ONCE) {
        let request = metadata_request(Topics::Named(chunk.to_vec()));
        let response = connection.call(&request, timeout).await?;

        for topic in response.topics {
            let answer = match ErrorCode(topic.error_code) {
                ErrorCode::TOPIC_AUTHORIZATION_FAILED => Visibility::Hidden,
                // Brokers send these codes only for a name that has passed the authorizer.
                ErrorCode::NONE
                | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
                | ErrorCode::LEADER_NOT_AVAILABLE
                | ErrorCode::INVALID_TOPIC_EXCEPTION => Visibility::Visible,
                _ => continue,
            };
            answers.extend(topic.name.map(|name| (name.as_str().into(), answer)));
        }
    }
    Ok(answers)
}

/// Whether we may describe each of these transactional IDs, which need not exist. Empty before
/// Kafka 3.0, which has no request for this.
pub async fn may_describe_transactional_ids(
    connection: &Connection,
    ids: &[Arc<str>],
    timeout: Duration,
) -> Result<BTreeMap<Arc<str>, bool>, RequestError> {
    let mut answers = BTreeMap::new();
    let version = connection.version_of::<DescribeTransactionsRequest>();
    if version.is_err() {
        return Ok(answers);
    }

    for chunk in ids.chunks(AT_ONCE) {
        let ids = chunk.iter().map(|id| text(id)).collect();
        let request = DescribeTransactionsRequest::default().with_transactional_ids(ids);
        for state in connection.call(&request, timeout).await?.transaction_states {
            let code = ErrorCode(state.error_code);
            let is_allowed = code != ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED;
            answers.insert(state.transactional_id.as_str().into(), is_allowed);
        }
    }
    Ok(answers)
}

pub fn operation_names(operations: &[Operation]) -> Vec<&'static str> {
    operations.iter().map(|operation| operation.name).collect()
}

/// The names of the operations of `needed` that `allowed` lacks.
pub fn missing(allowed: i32, needed: &[Operation]) -> Vec<&'static str> {
    let lacks = |code: u32| (allowed >> code) & 1 == 0;
    let missing = needed.iter().filter(|operation| lacks(operation.code));
    missing.map(|operation| operation.name).collect()
}

/// True if `allowed` certainly lacks the operation.
pub fn lacks(allowed: i32, operation: Operation) -> bool {
    allowed != NOT_SHOWN && !missing(allowed, &[operation]).is_empty()
}

/// True if Alter on the cluster is enough for WriteTxnMarkers, which is the case since Kafka 3.8
/// (KIP-1037). Brokers do not report their version, but the same release added FindCoordinator v5.
pub fn accepts_markers_with_alter(connection: &Connection) -> bool {
    connection.offers::<FindCoordinatorRequest>(5)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_lists_the_needed_operations_that_are_not_allowed() {
        let needed = [READ, WRITE, ALTER_CONFIGS];
        for (allowed, wanted) in [
            (0b1001_1111_1000, vec![]),
            (0b1000_0000_1000, vec!["Write"]),
            (0, vec!["Read", "Write", "AlterConfigs"]),
        ] {
            assert_eq!(missing(allowed, &needed), wanted, "{allowed:b}");
        }
    }
}
