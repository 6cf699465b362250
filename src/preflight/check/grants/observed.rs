//! Reads the version, the authorizer and the present rights of a cluster, on which its script
//! depends. Must not decide which rights are needed.

use std::slice::from_ref;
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
    acls::has_no_authorizer(&connection, connected.time_limit).await
}

/// The rights that the cluster shows to be missing.
pub(super) async fn missing(connected: &Connected, rights: &Rights) -> Rights {
    let mut missing = Rights::default();
    find_on_topics(connected, &rights.of(Kind::Topic), &mut missing).await;
    find_on_groups(connected, &rights.of(Kind::Group), &mut missing).await;
    find_on_cluster(connected, &rights.of(Kind::Cluster), &mut missing).await;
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

async fn find_on_topics(connected: &Connected, needed: &Needed<'_>, missing: &mut Rights) {
    let Ok(connection) = connected.any().await else {
        return;
    };

    let names: Vec<_> = examples(needed)
        .iter()
        .map(|name| connected.cluster.view().prefix().copy(name))
        .collect();
    let rights = allowed(&connection, &names, connected.time_limit).await;
    let mut rights = rights.unwrap_or_default();

    // A write fence hides Write, and no grant helps against it.
    if rights.values().any(|bits| lacks(*bits, WRITE)) {
        let like = rule(&"".into());
        let fences = acls::describe_acls_like(&connection, &like, true, connected.time_limit).await;
        for fence in fences.unwrap_or_default() {
            if let Some(bits) = rights.get_mut(&fence.resource_name) {
                *bits |= 1_i32 << WRITE.code;
            }
        }
    }

    for (name, (scope, operations)) in names.iter().zip(needed) {
        if let Some(bits) = rights.get(name) {
            missing.add(Kind::Topic, from_ref(*scope), &lacking(*bits, operations));
        }
    }
}

/// Every broker shows a missing Describe, and the coordinator also a missing Read.
async fn find_on_groups(connected: &Connected, needed: &Needed<'_>, missing: &mut Rights) {
    if needed.is_empty() {
        return;
    }

    let names = examples(needed);
    let describe = |connection| describe_groups(connection, &names, connected.time_limit);
    let responses = connected.on_each_broker(describe).await.into_iter();

    for group in responses.flat_map(|(_, groups)| groups.unwrap_or_default()) {
        let place = names
            .iter()
            .position(|name| **name == *group.group_id.as_str());
        let Some((scope, operations)) = place.and_then(|place| needed.get(place)) else {
            continue;
        };

        let needs_read = operations.contains(&READ);
        let operation = match ErrorCode(group.error_code) {
            // Read would imply Describe.
            ErrorCode::GROUP_AUTHORIZATION_FAILED if needs_read => READ,
            ErrorCode::GROUP_AUTHORIZATION_FAILED => DESCRIBE,
            ErrorCode::NONE if needs_read && lacks(group.authorized_operations, READ) => READ,
            _ => continue,
        };
        missing.add(Kind::Group, from_ref(*scope), &[operation]);
    }
}

async fn find_on_cluster(connected: &Connected, needed: &Needed<'_>, missing: &mut Rights) {
    let Some((scope, operations)) = needed.first() else {
        return;
    };

    // Brokers show the operations only to a principal with Describe, which Alter implies.
    let needs_describe = operations.contains(&DESCRIBE) || operations.contains(&ALTER);
    if let Ok(bits) = connected.rights().await
        && (needs_describe || !lacks(bits, DESCRIBE))
    {
        missing.add(Kind::Cluster, from_ref(*scope), &lacking(bits, operations));
    }
}
