//! The readiness rules for mistakes in the setup of a site that would otherwise look like a slow
//! start: a cluster that cannot create the topics of its coordinators, a state topic that takes no
//! writes, and processes whose configurations do not fit each other or the cluster.

use std::collections::BTreeSet;

use truemirror_config::are_known_to_differ;
use truemirror_domain::names::abridged;
use truemirror_domain::reasons::Code;
use truemirror_domain::types::BrokerId;
use truemirror_kafka::membership::Identity;

use super::processes::process_in_words;
use crate::Finding;
use crate::Severity::{ActionNeeded, Blocker, Note};
use crate::facts::mirror::MirrorFacts;

const OFFSETS_TOPIC: &str = "__consumer_offsets";
const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// The topics of the destination's coordinators that may not exist yet.
pub(crate) fn missing_coordinator_topics(facts: &MirrorFacts<'_>) -> Vec<&'static str> {
    let destination = facts.destination;
    let mut topics = vec![OFFSETS_TOPIC, TRANSACTIONS_TOPIC];
    topics.retain(|topic| facts.leads() && destination.lacks_topic(topic));

    // The topic may be hidden from truemirror, but only a coordinator describes a group.
    topics.retain(|topic| *topic != OFFSETS_TOPIC || !destination.members.is_known());
    topics
}

/// The brokers of the destination, including those that are down but have a replica.
fn brokers(facts: &MirrorFacts<'_>) -> Option<BTreeSet<BrokerId>> {
    let listing = facts.destination.metadata()?;
    let topics = listing.topics.values();
    let partitions = topics.flat_map(|topic| topic.partitions.values());
    let replicas = partitions.flat_map(|partition| &partition.replicas);
    Some(replicas.chain(listing.brokers.keys()).copied().collect())
}

/// Every switch and failover begins with a write to the state topic.
pub(crate) fn unwritable_states(facts: &MirrorFacts<'_>) -> Option<Finding> {
    let error = facts.measured.state_error.as_ref()?;
    let text = format!("on {}, {error}", facts.destination.name());
    let remedy = "fix the cause before you need a failover, then test it: truemirror check";
    Some(Finding::new(Blocker, Code::NoCoordinator, text, remedy))
}

pub(crate) fn setup_mistakes(facts: &MirrorFacts<'_>) -> Vec<Finding> {
    let Some(brokers) = brokers(facts) else {
        return Vec::new();
    };

    let topics = missing_coordinator_topics(facts).into_iter();
    let mut findings =
        Vec::from_iter(topics.filter_map(|topic| no_coordinator(facts, topic, brokers.len())));

    let described = facts.destination.members.value().into_iter().flatten();
    let members = Vec::from_iter(described.map(|member| member.identity.clone()));
    findings.extend(different_files(facts, &members));
    findings.extend(unknown_broker(facts, &members, &brokers));
    findings
}

fn no_coordinator(facts: &MirrorFacts<'_>, topic: &str, brokers: usize) -> Option<Finding> {
    let (key, victim) = match topic {
        OFFSETS_TOPIC => (
            "offsets.topic.replication.factor",
            "consumer group, including truemirror's,",
        ),
        _ => ("transaction.state.log.replication.factor", "transaction"),
    };
    let configs = facts.details.broker_configs.destination.value()?;
    let replicas: usize = configs.get(key)?.parse().ok()?;
    if replicas <= brokers {
        return None;
    }

    // A source that shows one internal topic would show the other one too.
    let is_unused =
        facts.source.topic_id(OFFSETS_TOPIC).is_some() && facts.source.lacks_topic(topic);
    let severity = if is_unused { Note } else { Blocker };
    let destination = facts.destination.name();
    let text = format!(
        "{destination} cannot create {topic}, so no {victim} works there: {key} is {replicas}, but \
         the number of brokers is {brokers}"
    );
    let remedy = format!(
        "add brokers, or set {key}={brokers} on those of {destination} and restart them. Lower \
         the minimum of in-sync replicas with it"
    );
    Some(Finding::new(severity, Code::NoCoordinator, text, remedy))
}

/// Each process decides by its own file which topics it mirrors, so a topic that the files do not
/// agree on may be left out.
fn different_files(facts: &MirrorFacts<'_>, members: &[Identity]) -> Option<Finding> {
    let first = members.first()?;
    let differs = |member: &&Identity| {
        are_known_to_differ(member.config_fingerprint, first.config_fingerprint)
    };
    let others = members.iter().filter(differs);
    let others = Vec::from_iter(others.map(|other| process_in_words(members, &other.sidecar_id)));
    if others.is_empty() {
        return None;
    }

    let text = format!(
        "at {}, the [[mirror]] sections of {} differ from those of {}",
        facts.destination.name(),
        process_in_words(members, &first.sidecar_id),
        abridged(&others, 5)
    );
    let remedy = "give all processes of the site the same [[mirror]] sections";
    Some(Finding::new(
        ActionNeeded,
        Code::ConfigDiffers,
        text,
        remedy,
    ))
}

fn unknown_broker(
    facts: &MirrorFacts<'_>,
    members: &[Identity],
    brokers: &BTreeSet<BrokerId>,
) -> Option<Finding> {
    let (member, id) = members.iter().find_map(|member| {
        let id = member.broker_id.filter(|id| !brokers.contains(id))?;
        Some((member, id))
    })?;

    let text = format!(
        "{} has broker_id {id}, but {} has no such broker",
        process_in_words(members, &member.sidecar_id),
        facts.destination.name()
    );
    let remedy =
        "correct or remove its destination.broker_id or TRUEMIRROR_BROKER_ID, and restart it";
    Some(Finding::new(
        ActionNeeded,
        Code::ConfigDiffers,
        text,
        remedy,
    ))
}
