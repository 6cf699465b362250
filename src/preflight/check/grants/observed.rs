//! Reads the facts about a cluster that shape its `kafka-acls.sh` script: its Kafka version,
//! whether it has an authorizer, whether it is open by default (`allow.everyone.if.no.acl.found`),
//! and which of the needed permissions are missing.

use std::collections::BTreeMap;
use std::slice::from_ref;
use std::sync::Arc;

use truemirror_config::Scope;
use truemirror_domain::access::authorizer::Acls;
use truemirror_domain::error_chain::chain;
use truemirror_domain::topics::read_only::rule;
use truemirror_kafka::admin::acls::AclSupport;
use truemirror_kafka::admin::default_access::{AccessProbe, DefaultAccess};
use truemirror_kafka::admin::permissions::{
    ALTER, DESCRIBE, Operation, READ, WRITE, accepts_markers_with_alter, allowed, lacks,
};
use truemirror_kafka::admin::{acls, describe_groups};
use truemirror_kafka::consumer_groups::configs::knows_group_configs;
use truemirror_kafka::network::connection::{Connection, RequestError};
use truemirror_wire::error_code::ErrorCode;

use super::needed::Version;
use super::permissions::{Kind, Permissions};
use crate::survey::{Connected, SurveyError};

/// The version of the oldest broker.
pub(super) fn version(connected: &Connected) -> Version {
    let of_broker = |connection: &Connection| {
        if knows_group_configs(connection) {
            Version::Current
        } else if accepts_markers_with_alter(connection) {
            Version::Before4
        } else {
            Version::Before3_8
        }
    };
    let brokers = connected.brokers.iter();
    let versions = brokers.map(|(_, connection)| of_broker(connection));
    versions.min().unwrap_or_default()
}

/// Whether the cluster supports ACLs. If it does not, `kafka-acls.sh` would fail.
pub(super) async fn acl_support(connected: &Connected) -> AclSupport {
    match connected.any().await {
        Ok(connection) => acls::acl_support(&connection, connected.time_limit).await,
        Err(_) => AclSupport::Acls,
    }
}

/// Returns whether the cluster allows access to resources without ACLs. If truemirror cannot read
/// the ACLs, a grant on all groups can make a deny-by-default cluster look open. That is harmless:
/// the script then grants just the missing permissions, and those make the ACLs readable.
pub(super) async fn default_access(connected: &Connected) -> DefaultAccess {
    let rules = connected.acls().await.ok().flatten().unwrap_or_default();
    let access = connected.reader().default_access(&Acls::new(&rules)).await;
    access.unwrap_or(DefaultAccess::Unknown)
}

/// True if it is certain that an ACL on all topics would lock nobody out.
pub(super) async fn are_topics_closed(connected: &Connected) -> bool {
    let Ok(connection) = connected.any().await else {
        return false;
    };
    let probe = AccessProbe {
        cluster: &connected.cluster,
        connection: &connection,
        timeout: connected.time_limit,
    };
    probe.hides_unnamed_topics().await.unwrap_or(false)
        || default_access(connected).await == DefaultAccess::Closed
}

/// The authorized operations of each topic or group, one bit per operation code. Names for which no
/// broker reports them are omitted.
pub(in crate::check) async fn allowed_operations(
    connected: &Connected,
    kind: Kind,
    names: &[Arc<str>],
) -> Result<BTreeMap<Arc<str>, i32>, SurveyError> {
    let unanswered = |error: RequestError| SurveyError::new(chain(&error).to_string(), "");
    if kind == Kind::Topic {
        let connection = connected.any().await?;
        return allowed(&connection, names, connected.time_limit)
            .await
            .map_err(unanswered);
    }

    // Any broker reveals a missing Describe, but only the group's coordinator reports all
    // operations.
    let describe = |connection| describe_groups(connection, names, connected.time_limit);
    let mut by_group = BTreeMap::new();
    for (_, response) in connected.on_each_broker(describe).await {
        for group in response.map_err(unanswered)? {
            let bits = match ErrorCode(group.error_code) {
                ErrorCode::GROUP_AUTHORIZATION_FAILED => 0,
                ErrorCode::NONE => group.authorized_operations,
                _ => continue,
            };
            by_group.insert(group.group_id.as_str().into(), bits);
        }
    }
    Ok(by_group)
}

/// The permissions that the cluster reports as missing.
pub(super) async fn missing(connected: &Connected, permissions: &Permissions) -> Permissions {
    let mut missing = Permissions::default();
    find_on_topics(connected, &permissions.of(Kind::Topic), &mut missing).await;
    find_on_groups(connected, &permissions.of(Kind::Group), &mut missing).await;
    find_on_cluster(connected, &permissions.of(Kind::Cluster), &mut missing).await;
    missing
}

type Needed<'r> = [(&'r Scope, Vec<Operation>)];

fn examples(needed: &Needed<'_>) -> Vec<Arc<str>> {
    let scopes = needed.iter();
    scopes.map(|(scope, _)| scope.example().into()).collect()
}

fn lacking(bits: i32, operations: &[Operation]) -> Vec<Operation> {
    let operations = operations.iter().copied();
    operations
        .filter(|operation| lacks(bits, *operation))
        .collect()
}

async fn find_on_topics(connected: &Connected, needed: &Needed<'_>, missing: &mut Permissions) {
    let Ok(connection) = connected.any().await else {
        return;
    };

    let names: Vec<_> = examples(needed)
        .iter()
        .map(|name| connected.cluster.view().prefix().copy(name))
        .collect();
    let permissions = allowed_operations(connected, Kind::Topic, &names).await;
    let mut permissions = permissions.unwrap_or_default();

    // truemirror's own Deny ACLs, which keep producers off a standby topic, make Write look
    // missing. No grant can override them, so Write counts as present on such topics.
    if permissions.values().any(|bits| lacks(*bits, WRITE)) {
        let like = rule(&"".into());
        let fences = acls::describe_acls_like(&connection, &like, true, connected.time_limit).await;
        for fence in fences.unwrap_or_default() {
            if let Some(bits) = permissions.get_mut(&fence.resource_name) {
                *bits |= 1_i32 << WRITE.code;
            }
        }
    }

    for (name, (scope, operations)) in names.iter().zip(needed) {
        if let Some(bits) = permissions.get(name) {
            missing.add(Kind::Topic, from_ref(*scope), &lacking(*bits, operations));
        }
    }
}

/// Looks only at Read and Describe, because older brokers do not report the other operations.
async fn find_on_groups(connected: &Connected, needed: &Needed<'_>, missing: &mut Permissions) {
    if needed.is_empty() {
        return;
    }

    let names = examples(needed);
    let permissions = allowed_operations(connected, Kind::Group, &names).await;
    let permissions = permissions.unwrap_or_default();

    for (name, (scope, operations)) in names.iter().zip(needed) {
        // Read implies Describe.
        let operation = if operations.contains(&READ) {
            READ
        } else {
            DESCRIBE
        };
        if permissions
            .get(name)
            .is_some_and(|bits| lacks(*bits, operation))
        {
            missing.add(Kind::Group, from_ref(*scope), &[operation]);
        }
    }
}

async fn find_on_cluster(connected: &Connected, needed: &Needed<'_>, missing: &mut Permissions) {
    let Some((scope, operations)) = needed.first() else {
        return;
    };

    // Brokers show the operations only to a principal with Describe, which Alter implies.
    let needs_describe = operations.contains(&DESCRIBE) || operations.contains(&ALTER);
    if let Ok(bits) = connected.permissions().await
        && (needs_describe || !lacks(bits, DESCRIBE))
    {
        missing.add(Kind::Cluster, from_ref(*scope), &lacking(bits, operations));
    }
}
