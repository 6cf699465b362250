//! Reads the ACLs and the SCRAM users of one cluster, so that the caller can compare them with
//! those of the other cluster. A failed read returns `Unread`, which says why the facts are
//! unknown.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_domain::access::acls::AclRule;
use truemirror_domain::error_chain::chain;
use truemirror_domain::seen::Unread;
use truemirror_kafka::admin::AdminError;
use truemirror_kafka::admin::acls::describe_acls;
use truemirror_kafka::admin::describe_cluster;
use truemirror_kafka::admin::permissions::{ALTER, lacks};
use truemirror_kafka::admin::quotas::describe_scram_users;
use truemirror_kafka::cluster::{Cluster, Lane};
use truemirror_kafka::network::connection::{Connection, RequestError};
use truemirror_wire::error_code::ErrorCode;

/// The ACLs and users of a cluster.
pub struct Access {
    /// `None` without an authorizer.
    pub acls: Option<BTreeSet<AclRule>>,
    /// The SCRAM users with their mechanisms, if the cluster shows them.
    pub users: Option<BTreeMap<Arc<str>, Vec<&'static str>>>,
    /// The cluster says that truemirror lacks the permission to change ACLs.
    pub lacks_alter: bool,
}

pub(crate) async fn read_access(cluster: &Cluster) -> Result<Access, Unread> {
    let acls = read_acls(cluster).await?;

    let connection = connect(cluster).await?;
    let request_timeout = cluster.options().request_timeout;
    let users = match describe_scram_users(&connection, request_timeout).await {
        Ok(users) => Some(users),
        // Before Kafka 3.5, KRaft brokers support neither this request nor SCRAM users.
        Err(AdminError::Request(RequestError::UnsupportedVersion(_))) => Some(BTreeMap::new()),
        Err(_) => None,
    };
    let mut lacks_alter = false;
    if acls.is_some()
        && let Ok(described) = describe_cluster(&connection, request_timeout).await
    {
        lacks_alter = lacks(described.cluster_authorized_operations, ALTER);
    }
    Ok(Access {
        acls,
        users,
        lacks_alter,
    })
}

/// `None` without an authorizer. `Unread::Blocked` means that truemirror may not list the ACLs.
pub(crate) async fn read_acls(cluster: &Cluster) -> Result<Option<BTreeSet<AclRule>>, Unread> {
    if cluster.tools().has_iam() {
        return Err(Unread::Blocked(
            "its permissions come from IAM policies".to_owned(),
        ));
    }

    let connection = connect(cluster).await?;
    let error = match describe_acls(&connection, cluster.options().request_timeout).await {
        Ok(acls) => return Ok(Some(acls)),
        Err(error) => error,
    };

    let cause = chain(&error).to_string();
    match error.code() {
        Some(ErrorCode::SECURITY_DISABLED) => Ok(None),
        _ if error.is_unsupported() => Err(Unread::Incomplete(
            "its brokers do not support ACL requests".to_owned(),
        )),
        Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => Err(Unread::Blocked(cause)),
        Some(_) => Err(Unread::Incomplete(cause)),
        None => Err(Unread::Unreachable(cause)),
    }
}

async fn connect(cluster: &Cluster) -> Result<Connection, Unread> {
    let connection = cluster.any(Lane::Control).await;
    connection.map_err(|error| Unread::Unreachable(chain(&error).to_string()))
}
