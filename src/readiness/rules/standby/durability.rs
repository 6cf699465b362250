//! The readiness rule for mirrored topics that have fewer replicas on the destination than on the
//! source. Its finding includes the command that adds replicas.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::json;
use truemirror_domain::reasons::Code;
use truemirror_domain::side::BySide;
use truemirror_domain::types::BrokerId;

use truemirror_kafka::admin::replication::replication_factor_of;

use crate::facts::mirror::MirrorFacts;
use crate::facts::situation::TopicNames;

use crate::rules::words::in_words;
use crate::verdict::{Finding, Severity};

/// Kafka's tool reads a reassignment only from a file.
const PLAN_FILE: &str = "reassignment.json";

/// The maximum number of partitions in one reassignment. The next report has the command for the
/// rest.
const REASSIGNED_AT_ONCE: usize = 50;

/// For each topic, its replication factor on each cluster.
type Numbers = BTreeMap<Arc<str>, BySide<i64>>;

/// The rack of each broker.
type Racks<'r> = BTreeMap<BrokerId, Option<&'r str>>;

fn replication_factors(facts: &MirrorFacts<'_>, moving: &TopicNames) -> Numbers {
    let mut factors = Numbers::new();
    for name in moving {
        let listed = facts
            .source
            .listed_topic(name)
            .zip(facts.destination.listed_topic(name));
        if let Some((source, destination)) = listed {
            let listed = BySide {
                source,
                destination,
            };
            factors.insert(
                Arc::clone(name),
                listed.map(|topic| replication_factor_of(topic).into()),
            );
        }
    }

    factors
}

pub(crate) fn fewer_replicas(facts: &MirrorFacts<'_>, moving: &TopicNames) -> Option<Finding> {
    let mut lower = replication_factors(facts, moving);
    lower.retain(|_, factor| factor.destination < factor.source);
    let (first, factor) = lower.first_key_value()?;

    let BySide {
        source,
        destination,
    } = facts.names();
    let text = format!(
        "{} would be less durable after a switch to {destination}\n\
         {first} has a replication factor of {} on {destination}, and {} on {source}",
        in_words(&Vec::from_iter(lower.keys().cloned())),
        factor.destination,
        factor.source,
    );
    let remedy = match reassignment(facts, &lower) {
        Some(plan) => {
            let tools = &facts.destination.tools;
            let tool = tools.command("kafka-reassign-partitions.sh");
            format!(
                "to add replicas on {destination}, save this plan as {PLAN_FILE}:\n\
                 {plan}\n\
                 then run: {tool} --execute --reassignment-json-file {PLAN_FILE}"
            )
        }
        None => format!(
            "{destination} has no spare broker. Add brokers, and this note will then show the \
             command that adds the replicas"
        ),
    };
    Some(Finding::new(Severity::Note, Code::LessDurable, text, remedy).about(lower.into_keys()))
}

/// Returns the JSON for `kafka-reassign-partitions.sh` that adds replicas, for the first
/// `REASSIGNED_AT_ONCE` partitions that can get any. `None` if no partition can.
fn reassignment(facts: &MirrorFacts<'_>, factors: &Numbers) -> Option<String> {
    let nodes = facts.destination.listing.value()?.brokers.iter();
    let brokers: Racks<'_> = nodes
        .map(|(id, node)| (*id, node.rack.as_deref()))
        .collect();

    let mut partitions = Vec::new();
    for (name, factor) in factors {
        let wanted = usize::try_from(factor.source).ok()?;
        for (index, partition) in &facts.destination.listed_topic(name)?.partitions {
            let replicas = with_more_replicas(&partition.replicas, &brokers, wanted);
            if replicas != partition.replicas && partitions.len() < REASSIGNED_AT_ONCE {
                let replicas: Vec<i32> = replicas.iter().map(|broker| broker.0).collect();
                partitions
                    .push(json!({"topic": &**name, "partition": index, "replicas": replicas}));
            }
        }
    }
    if partitions.is_empty() {
        return None;
    }

    Some(json!({"version": 1, "partitions": partitions}).to_string())
}

/// Extends `replicas` to the `wanted` number with the brokers whose ids follow that of the
/// preferred leader. This spreads the new replicas as evenly as the leaders are spread. A broker in
/// a rack with fewer replicas comes first.
fn with_more_replicas(replicas: &[BrokerId], brokers: &Racks<'_>, wanted: usize) -> Vec<BrokerId> {
    let leader = replicas.first().copied();
    let mut replicas = replicas.to_vec();

    while replicas.len() < wanted {
        let replicas_in = |rack| {
            let neighbours = replicas.iter().filter(|id| brokers.get(id) == Some(rack));
            neighbours.count()
        };
        let free = brokers.iter().filter(|(id, _)| !replicas.contains(id));
        let best = free.min_by_key(|(id, rack)| (replicas_in(*rack), Some(**id) <= leader));
        let Some((id, _)) = best else { break };
        replicas.push(*id);
    }
    replicas
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_replicas_are_added_on_the_brokers_after_the_preferred_leader() {
        let ids = |ids: &[i32]| Vec::from_iter(ids.iter().copied().map(BrokerId));
        let brokers = Racks::from([1, 2, 3].map(|id| (BrokerId(id), None)));

        assert_eq!(with_more_replicas(&ids(&[2]), &brokers, 2), ids(&[2, 3]));
        assert_eq!(with_more_replicas(&ids(&[3]), &brokers, 3), ids(&[3, 1, 2]));
        assert_eq!(
            with_more_replicas(&ids(&[3, 1]), &brokers, 5),
            ids(&[3, 1, 2])
        );
    }

    #[test]
    fn a_new_replica_goes_to_another_rack() {
        let racks = [(1, "a"), (2, "a"), (3, "b"), (4, "b"), (5, "c")];
        let brokers = Racks::from(racks.map(|(id, rack)| (BrokerId(id), Some(rack))));

        let replicas = with_more_replicas(&[BrokerId(1)], &brokers, 3);
        assert_eq!(replicas, [1, 3, 5].map(BrokerId));
    }
}
