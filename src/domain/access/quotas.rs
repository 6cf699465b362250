//! Compares the client quotas of the source and the destination, and lists the values to set on the
//! destination. The caller reads and sets them.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// The entity type of a client id.
const CLIENT_ID: &str = "client-id";

/// The entity type of a user.
const USER: &str = "user";

/// A limit: bytes or mutations per second, or percent of the time of a thread.
#[derive(Clone, Copy, Debug, Default)]
pub struct QuotaValue(pub f64);

impl PartialEq for QuotaValue {
    /// Compares the bits, so that NaN equals NaN.
    fn eq(&self, other: &Self) -> bool {
        self.0.to_bits() == other.0.to_bits()
    }
}

impl Eq for QuotaValue {}

impl fmt::Display for QuotaValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The entity of a quota: names by type (`user`, `client-id`, `ip`). `None` is the default quota of
/// the type.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct QuotaEntity(pub BTreeMap<Arc<str>, Option<Arc<str>>>);

impl QuotaEntity {
    /// The principal of the user that the entity names, if any.
    pub(crate) fn principal(&self) -> Option<String> {
        let user = self.0.get(USER)?.as_ref()?;
        Some(format!("User:{user}"))
    }
}

impl fmt::Display for QuotaEntity {
    /// As in `user=alice client-id=<default>`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (kind, name)) in self.0.iter().enumerate() {
            let space = if index > 0 { " " } else { "" };
            let name = name.as_deref().unwrap_or("<default>");
            write!(f, "{space}{kind}={name}")?;
        }
        Ok(())
    }
}

/// The quotas of a cluster: values by key (`producer_byte_rate`, `consumer_byte_rate`,
/// `request_percentage`, `controller_mutation_rate`, `connection_creation_rate`), by entity.
pub type Quotas = BTreeMap<QuotaEntity, BTreeMap<Arc<str>, QuotaValue>>;

/// One value to set at the destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaChange {
    /// The entity.
    pub entity: QuotaEntity,
    /// The key of the limit.
    pub key: Arc<str>,
    /// The value at the destination.
    pub from: Option<QuotaValue>,
    /// The value at the source.
    pub to: QuotaValue,
}

/// The quotas to set at the destination, ordered by entity and key. Quotas that only the
/// destination has are never removed, because truemirror cannot tell who created them. Quotas of
/// `own_client_id`, the client ID of truemirror, are not copied: it is up to the operators of the
/// destination to limit truemirror there.
pub fn quota_changes(
    source: &Quotas,
    destination: &Quotas,
    own_client_id: &str,
) -> Vec<QuotaChange> {
    let is_own_client = |entity: &QuotaEntity| {
        let client = entity.0.get(CLIENT_ID);
        client.is_some_and(|name| name.as_deref() == Some(own_client_id))
    };

    let mut changes = Vec::new();
    for (entity, values) in source.iter().filter(|(entity, _)| !is_own_client(entity)) {
        let at_destination = destination.get(entity);
        for (key, to) in values {
            let from = at_destination
                .and_then(|at_destination| at_destination.get(key))
                .copied();
            if from != Some(*to) {
                changes.push(QuotaChange {
                    entity: entity.clone(),
                    key: Arc::clone(key),
                    from,
                    to: *to,
                });
            }
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    type Cluster<'a> = &'a [(&'a str, &'a str, f64)];

    /// `user=alice client-id=` is alice's default for all of her clients.
    fn entity(text: &str) -> QuotaEntity {
        let parts = text.split(' ').map(|part| part.split_once('=').unwrap());
        let named = parts.map(|(kind, name)| {
            let name = (!name.is_empty()).then(|| Arc::from(name));
            (Arc::from(kind), name)
        });
        QuotaEntity(named.collect())
    }

    fn quotas(cluster: Cluster<'_>) -> Quotas {
        let mut all = Quotas::new();
        for (of, key, value) in cluster {
            let values = all.entry(entity(of)).or_default();
            values.insert((*key).into(), QuotaValue(*value));
        }
        all
    }

    #[test]
    fn source_quotas_are_copied_and_quotas_only_on_the_destination_are_kept() {
        const RATE: &str = "producer_byte_rate";
        let cases: [(&str, Cluster<'_>, Cluster<'_>, &[&str]); 8] = [
            ("nothing", &[], &[], &[]),
            (
                "a new one",
                &[("user=alice", RATE, 1024.0)],
                &[],
                &["user=alice producer_byte_rate None 1024"],
            ),
            (
                "the same",
                &[("user=alice", RATE, 1024.0)],
                &[("user=alice", RATE, 1024.0)],
                &[],
            ),
            (
                "another value, and another key that stays",
                &[("user=alice", RATE, 12.5)],
                &[
                    ("user=alice", RATE, 1024.0),
                    ("user=alice", "request_percentage", 50.0),
                ],
                &["user=alice producer_byte_rate Some(1024) 12.5"],
            ),
            ("only here", &[], &[("user=bob", RATE, 1.0)], &[]),
            (
                "a default is not a name",
                &[("user=", RATE, 1.0), ("client-id= user=alice", RATE, 2.0)],
                &[("user=alice", RATE, 1.0)],
                &[
                    "client-id=<default> user=alice producer_byte_rate None 2",
                    "user=<default> producer_byte_rate None 1",
                ],
            ),
            (
                "of the mirror itself",
                &[
                    ("client-id=mine", RATE, 1.0),
                    ("client-id=mine user=alice", RATE, 1.0),
                    ("user=mine", RATE, 3.0),
                ],
                &[],
                &["user=mine producer_byte_rate None 3"],
            ),
            (
                "every key of an entity",
                &[
                    ("ip=10.0.0.1", "connection_creation_rate", 5.0),
                    ("user=alice", "controller_mutation_rate", 5.0),
                    ("user=alice", "consumer_byte_rate", 7.0),
                ],
                &[],
                &[
                    "ip=10.0.0.1 connection_creation_rate None 5",
                    "user=alice consumer_byte_rate None 7",
                    "user=alice controller_mutation_rate None 5",
                ],
            ),
        ];
        for (what, source, destination, wanted) in cases {
            let mut here = quotas(destination);
            let changes = quota_changes(&quotas(source), &here, "mine");
            let shown: Vec<String> = changes
                .iter()
                .map(|change| {
                    let from = change.from.map(|from| from.0);
                    let entity = &change.entity;
                    let key = &change.key;
                    let to = change.to;
                    let from = from.map_or_else(|| "None".into(), |from| format!("Some({from})"));
                    format!("{entity} {key} {from} {to}")
                })
                .collect();
            assert_eq!(shown, wanted, "{what}");
            for change in changes {
                let values = here.entry(change.entity).or_default();
                values.insert(change.key, change.to);
            }
            let again = quota_changes(&quotas(source), &here, "mine");
            assert_eq!(again, [], "{what}: once is enough");
        }
    }
}
