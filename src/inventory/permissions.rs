//! Reads which operations a cluster allows truemirror on its resources (KIP-430). Each resource is
//! read once, so all checks of a command see the same answer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::Mutex;
use truemirror_config::Scope;
use truemirror_domain::access::authorizer::{CLUSTER_NAME, Decision};
use truemirror_domain::seen::Unread;
use truemirror_kafka::admin::permissions::{
    DELETE, DESCRIBE, NOT_SHOWN, Operation, READ, allowed, may_describe_transactional_ids,
};
use truemirror_kafka::admin::{describe_cluster, describe_groups};
use truemirror_kafka::cluster::grants::Kind;
use truemirror_kafka::cluster::{Cluster, Lane};
use truemirror_kafka::network::connection::Connection;
use truemirror_wire::error_code::ErrorCode;

use super::cluster::ClusterReader;

const SUBJECT: &str = "truemirror's permissions";

/// What a cluster has reported about one resource, with one bit for each operation code. An
/// operation that is neither allowed nor denied is unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Authorized {
    allowed: i32,
    denied: i32,
}

impl Authorized {
    const ONLY_DESCRIBE_IS_KNOWN: Self = Self {
        allowed: DESCRIBE.bit(),
        denied: 0,
    };

    const fn from_bits(allowed: i32) -> Self {
        match allowed {
            NOT_SHOWN => Self::ONLY_DESCRIBE_IS_KNOWN,
            _ => Self {
                allowed,
                denied: !allowed,
            },
        }
    }

    /// Older brokers never report the operations on a group's configs, even if they allow them.
    const fn from_group_bits(allowed: i32) -> Self {
        let reported = Self::from_bits(allowed);
        Self {
            denied: reported.denied & (READ.bit() | DESCRIBE.bit() | DELETE.bit()),
            ..reported
        }
    }

    pub const fn decision(self, operation: Operation) -> Decision {
        if self.allowed & operation.bit() != 0 {
            Decision::Allowed
        } else if self.denied & operation.bit() != 0 {
            Decision::Denied
        } else {
            Decision::Unknown
        }
    }

    /// Those of `operations` that have this decision.
    pub fn with(self, decision: Decision, operations: &[Operation]) -> Vec<Operation> {
        let operations = operations.iter().copied();
        operations
            .filter(|operation| self.decision(*operation) == decision)
            .collect()
    }
}

type ByName = BTreeMap<Arc<str>, Authorized>;

/// The permissions of truemirror's principal on one cluster.
pub struct OwnPermissions {
    cluster: Cluster,
    time_limit: Duration,
    /// The reachable brokers. Only a group's coordinator reports the operations on it.
    brokers: Vec<Connection>,
    known: Mutex<BTreeMap<Kind, ByName>>,
}

impl OwnPermissions {
    pub fn new(cluster: &Cluster, brokers: Vec<Connection>, time_limit: Duration) -> Self {
        Self {
            cluster: cluster.clone(),
            time_limit,
            brokers,
            known: Mutex::default(),
        }
    }

    /// The operations on each of these resources, in the same order. They need not exist. A failed
    /// read is not remembered.
    #[truemirror_host::boxed]
    pub async fn on(&self, kind: Kind, names: &[Arc<str>]) -> Result<Vec<Authorized>, Unread> {
        let mut known = self.known.lock().await;
        let known = known.entry(kind).or_default();
        let new = BTreeSet::from_iter(names.iter().filter(|name| !known.contains_key(*name)));
        let new = Vec::from_iter(new.into_iter().cloned());
        if !new.is_empty() {
            let mut reported = self.read(kind, &new).await?;
            for name in new {
                let authorized = reported.remove(&name).unwrap_or_default();
                known.insert(name, authorized);
            }
        }

        let answer = |name| known.get(name).copied().unwrap_or_default();
        Ok(names.iter().map(answer).collect())
    }

    /// Like [`Self::on`], for a sample name of each scope. Topics have no topic prefix here.
    pub async fn on_scopes(&self, kind: Kind, scopes: &[Scope]) -> Result<Vec<Authorized>, Unread> {
        let sample = |scope: &Scope| match kind {
            Kind::Topic => self.cluster.view().prefix().copy(&scope.example()),
            Kind::Group | Kind::TransactionalId => scope.example().into(),
            Kind::Cluster => CLUSTER_NAME.into(),
        };
        let names = Vec::from_iter(scopes.iter().map(sample));
        self.on(kind, &names).await
    }

    pub async fn on_cluster(&self) -> Result<Authorized, Unread> {
        let answers = self.on(Kind::Cluster, &[CLUSTER_NAME.into()]).await?;
        Ok(answers.first().copied().unwrap_or_default())
    }

    pub(crate) const fn reader(&self) -> ClusterReader<'_> {
        ClusterReader {
            cluster: &self.cluster,
            time_limit: self.time_limit,
        }
    }

    /// Leaves out the resources on which the cluster reports nothing.
    async fn read(&self, kind: Kind, names: &[Arc<str>]) -> Result<ByName, Unread> {
        let reader = self.reader();
        let timeout = self.time_limit;
        let connection = reader
            .read(SUBJECT, self.cluster.any(Lane::Control))
            .await?;

        let mut by_name = ByName::new();
        match kind {
            Kind::Topic => {
                let reading = allowed(&connection, names, timeout);
                for (name, bits) in reader.read(SUBJECT, reading).await? {
                    by_name.insert(name, Authorized::from_bits(bits));
                }
            }
            Kind::Group => return self.read_groups(names).await,
            Kind::TransactionalId => {
                let reading = may_describe_transactional_ids(&connection, names, timeout);
                for (name, may_describe) in reader.read(SUBJECT, reading).await? {
                    let authorized = if may_describe {
                        Authorized::ONLY_DESCRIBE_IS_KNOWN
                    } else {
                        // Write implies Describe, so it is missing too.
                        Authorized::from_bits(0)
                    };
                    by_name.insert(name, authorized);
                }
            }
            Kind::Cluster => {
                let reading = describe_cluster(&connection, timeout);
                let described = reader.read(SUBJECT, reading).await?;
                let bits = described.cluster_authorized_operations;
                if bits != NOT_SHOWN {
                    by_name.insert(CLUSTER_NAME.into(), Authorized::from_bits(bits));
                }
            }
        }
        Ok(by_name)
    }

    async fn read_groups(&self, names: &[Arc<str>]) -> Result<ByName, Unread> {
        let reader = self.reader();
        let describe =
            |broker| reader.read(SUBJECT, describe_groups(broker, names, self.time_limit));

        let mut by_name = ByName::new();
        for response in join_all(self.brokers.iter().map(describe)).await {
            for group in response? {
                let entry = by_name.entry(group.group_id.as_str().into());
                let authorized = entry.or_insert(Authorized::ONLY_DESCRIBE_IS_KNOWN);
                match ErrorCode(group.error_code) {
                    ErrorCode::NONE => {
                        *authorized = Authorized::from_group_bits(group.authorized_operations);
                    }
                    ErrorCode::GROUP_AUTHORIZATION_FAILED => {
                        *authorized = Authorized::from_group_bits(0);
                    }
                    // A broker sends these codes only for a group that truemirror may describe.
                    code if code.is_coordinator_error() => {}
                    ErrorCode::GROUP_ID_NOT_FOUND => {}
                    code => return Err(reader.unread(SUBJECT, code)),
                }
            }
        }
        Ok(by_name)
    }
}

#[cfg(test)]
mod tests {
    use Decision::{Allowed, Denied, Unknown};
    use truemirror_kafka::admin::permissions::ALTER_CONFIGS;

    use super::*;

    #[test]
    fn an_operation_that_is_not_reported_is_unknown() {
        let bits = DESCRIBE.bit();
        for (authorized, wanted) in [
            (Authorized::default(), [Unknown; 3]),
            (Authorized::from_bits(bits), [Allowed, Denied, Denied]),
            (
                Authorized::from_group_bits(bits),
                [Allowed, Denied, Unknown],
            ),
            (
                Authorized::from_group_bits(NOT_SHOWN),
                [Allowed, Unknown, Unknown],
            ),
        ] {
            let found = [DESCRIBE, READ, ALTER_CONFIGS].map(|one| authorized.decision(one));
            assert_eq!(found, wanted, "{authorized:?}");
        }
    }
}
