//! Kafka's admin requests. This file has DescribeCluster and DescribeGroups, and the submodules
//! have the rest. The caller chooses the broker and handles retries.
//!
//! # What the destination accepts
//!
//! ```text
//! new_topics --> wanted topic --> negotiation (validate_only) --> accepted topic, concessions
//! ```
//!
//! 1. `new_topics` says which configs each kind of topic should have, and which it requires. After
//!    a rejection, `negotiation` finds the closest topic that the cluster accepts. `run` creates
//!    that topic, and `check` reports it.
//! 2. `check` has no rules of its own for this. `preflight/check/configs.rs` calls the same
//!    functions for the overrides that hold a topic, and for the configs that a stop restores.
//! 3. The ACL sync asks whether an ACL would be the first of its resource
//!    (`domain::access::first_acls`), and then whether the destination is open by default
//!    (`default_access`). If both are true, `sync/access/lockout_guard.rs` holds the ACL back.

pub mod acls;
pub mod broker_settings;
mod configs;
pub mod default_access;
mod errors;
pub mod log_dirs;
pub mod markers;
pub mod negotiation;
pub mod new_topics;
pub mod permission_set;
pub mod permissions;
pub mod quotas;
pub mod replication;
pub mod source_topic;
pub mod tiering;
mod topics;

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::describe_groups_response::DescribedGroup;
use kafka_protocol::messages::{
    DescribeClusterRequest, DescribeClusterResponse, DescribeGroupsRequest,
};
use truemirror_wire::api::admin::text;

pub(crate) use self::configs::alter_configs;
pub use self::configs::{
    AlterMode, ConfigEntry, ConfigSource, Configs, alter_topic_configs, default_values, describe,
    describe_broker_configs, describe_configs, describe_some_configs, describe_topic_configs,
    effective, to_be_copied, topic_configs, validate_topic_configs, with_defaults_of,
};
pub use self::errors::{AdminError, Refusal, is_retriable_admin_error, outcome};
pub(crate) use self::errors::{ensure_accepted, left_out};
pub use self::topics::{
    Creatable, NewTopic, creatable_topic, create_partitions, create_topic, create_topics,
    delete_topic,
};
use crate::network::connection::{Connection, RequestError};

/// Reads the cluster's ID, its brokers and our permissions on the cluster (one bit for each
/// `AclOperation`).
///
/// # Errors
/// See [`AdminError`].
pub async fn describe_cluster(
    connection: &Connection,
    timeout: Duration,
) -> Result<DescribeClusterResponse, AdminError> {
    let request =
        DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
    let response = connection.call(&request, timeout).await?;

    let message = response.error_message.as_ref();
    ensure_accepted(
        "DescribeCluster",
        "the cluster",
        response.error_code,
        message,
    )?;
    Ok(response)
}

/// Describes a group, with our permissions on it (one bit for each `AclOperation`). A group that
/// was never used has the state `Dead` and no members. Unlike FindCoordinator, this request never
/// makes brokers create `__consumer_offsets`.
///
/// # Errors
/// See [`AdminError`]; `NOT_COORDINATOR` or `COORDINATOR_NOT_AVAILABLE` from all brokers but the
/// group's coordinator.
pub async fn describe_group(
    connection: &Connection,
    group_id: &Arc<str>,
    timeout: Duration,
) -> Result<DescribedGroup, AdminError> {
    const API: &str = "DescribeGroups";
    let results = describe_groups(connection, std::slice::from_ref(group_id), timeout).await?;

    let mut results = results.into_iter();
    let response = results
        .find(|response| response.group_id.as_str() == &**group_id)
        .ok_or_else(|| left_out(API, group_id))?;
    ensure_accepted(API, group_id, response.error_code, None)?;
    Ok(response)
}

/// Like `describe_group`, for several groups. Each group in the response has its own error code.
///
/// # Errors
/// If the request as a whole has no response.
pub async fn describe_groups(
    connection: &Connection,
    group_ids: &[Arc<str>],
    timeout: Duration,
) -> Result<Vec<DescribedGroup>, RequestError> {
    let request = DescribeGroupsRequest::default()
        .with_groups(group_ids.iter().map(|group| text(group)).collect())
        .with_include_authorized_operations(true);
    Ok(connection.call(&request, timeout).await?.groups)
}
