//! Reads the version, the authorizer and the present rights of a cluster, on which its script
//! depends. Must not decide which rights are needed.

use std::sync::Arc;

use truemirror_config::Scope;
use truemirror_domain::topics::read_only::rule;
use truemirror_kafka::admin::permissions::{
    ALTER, DESCRIBE, Operation, READ, WRITE, allowed, lacks, takes_markers_with_alter,
};
use truemirror_kafka::admin::{acls, describe_groups};
use truemirror_kafka::consumer_groups::configs::knows_group_configs;
use truemirror_kafka::network::connection::Connection;
use truemirror_wire::error_code::ErrorCode;

use super::needed::Version;
use super::rights::{Kind, Rights};
use crate::survey::Connected;

/// The version of the oldest broker.
pub(super) fn version(connected: &Connected) -> Version {
    let of_broker = |connection: &Connection| {
        if knows_group_configs(connection) {
            Version::Current
        } else if takes_markers_with_alter(connection) {
            Version::Before4
        } else {
            Version::Before3_8
        }
    };
    let brokers = connected.brokers.iter();
    let versions = brokers.map(|(_, connection)| of_broker(connection));
    versions.min().unwrap_or_default()
}

/// True if the cluster says that it has no authorizer. Kafka's tool fails there.
pub(super) async fn has_no_authorizer(connected: &Connected) -> bool {
    let Ok(connection) = connected.any().await else {
        return false;
    };
    acls::has_no_authorizer(&connection, connected.timeout).await
}

/// True if the cluster shows that one of the rights is missing.
pub(super) async fn lacks_any(connected: &Connected, rights: &Rights) -> bool {
    lacks_on_topics(connected, &rights.of(Kind::Topic)).await
        || lacks_on_groups(connected, &rights.of(Kind::Group)).await
        || lacks_on_cluster(connected, &rights.of(Kind::Cluster)).await
}

type Needed<'r> = [(&'r Scope, Vec<Operation>)];

fn examples(needed: &Needed<'_>) -> Vec<Arc<str>> {
    let scopes = needed.iter();
    scopes.map(|(scope, _)| scope.example().into()).collect()
}

fn lacks_one(bits: i32, operations: &[Operation]) -> bool {
    operations.iter().any(|operation| lacks(bits, *operation))
}

async fn lacks_on_topics(connected: &Connected, needed: &Needed<'_>) -> bool {
    let Ok(connection) = connected.any().await else {
        return false;
    };

    let names: Vec<_> = examples(needed)
        .iter()
        .map(|name| connected.cluster.view().prefix().copy(name))
        .collect();
    let rights = allowed(&connection, &names, connected.timeout).await;
    let mut rights = rights.unwrap_or_default();

    // A write fence hides Write, and no grant helps against it.
    if rights.values().any(|bits| lacks(*bits, WRITE)) {
        let like = rule(&"".into());
        let fences = acls::describe_acls_like(&connection, &like, true, connected.timeout).await;
        for fence in fences.unwrap_or_default() {
            if let Some(bits) = rights.get_mut(&fence.resource_name) {
                *bits |= 1_i32 << WRITE.code;
            }
        }
    }

    names.iter().zip(needed).any(|(name, (_, operations))| {
        let bits = rights.get(name);
        bits.is_some_and(|bits| lacks_one(*bits, operations))
    })
}

/// Every broker shows a missing Describe, and the coordinator also a missing Read.
async fn lacks_on_groups(connected: &Connected, needed: &Needed<'_>) -> bool {
    if needed.is_empty() {
        return false;
    }

    let names = examples(needed);
    let describe = |connection| describe_groups(connection, &names, connected.timeout);
    let responses = connected.on_each_broker(describe).await.into_iter();
    let mut groups = responses.flat_map(|(_, groups)| groups.unwrap_or_default());

    let needs_read = |group: &str| {
        let mut scopes = names.iter().zip(needed);
        scopes.any(|(name, (_, operations))| **name == *group && operations.contains(&READ))
    };
    groups.any(|group| match ErrorCode(group.error_code) {
        ErrorCode::GROUP_AUTHORIZATION_FAILED => true,
        ErrorCode::NONE => {
            needs_read(group.group_id.as_str()) && lacks(group.authorized_operations, READ)
        }
        _ => false,
    })
}

async fn lacks_on_cluster(connected: &Connected, needed: &Needed<'_>) -> bool {
    let Some((_, operations)) = needed.first() else {
        return false;
    };

    // Brokers show the operations only to a principal with Describe, which Alter implies.
    let needs_describe = operations.contains(&DESCRIBE) || operations.contains(&ALTER);
    connected
        .rights()
        .await
        .is_ok_and(|bits| (needs_describe || !lacks(bits, DESCRIBE)) && lacks_one(bits, operations))
}
