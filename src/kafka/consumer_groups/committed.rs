//! The types for a group's committed offsets, which consumer groups and share groups both use, and
//! the test for retriable group errors. The requests are in `offsets` and `share_offsets`.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::types::TopicPartition;
use truemirror_wire::error_code::ErrorCode;

use crate::network::errors::is_retriable_leader_error;

/// The maximum number of groups in one request. The response must fit into a frame.
pub(super) const GROUPS_AT_ONCE: usize = 50;

/// The offset that a group has committed for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// The next offset that the group reads.
    pub offset: i64,
    /// The text that the consumer committed with the offset.
    pub metadata: Arc<str>,
}

/// The offsets that a group has committed, or the broker's error code.
pub type GroupOffsets = Result<BTreeMap<TopicPartition, Committed>, ErrorCode>;

/// True for a retriable error: a coordinator is moving, or is still loading its state.
pub fn is_retriable_group_error(code: ErrorCode) -> bool {
    code.is_coordinator_error() || is_retriable_leader_error(code)
}
