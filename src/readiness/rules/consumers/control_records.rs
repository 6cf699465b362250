//! The readiness rules for the control records that fill holes between old records: some clients
//! deliver them as messages, and they mislead lookups by timestamp.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::comparison::ClusterDifference;
use truemirror_domain::reasons::Code;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::differences::DifferenceKind;
use truemirror_kafka::cluster::tools::in_prose;
use truemirror_kafka::consumer_groups::readers::Member;

use crate::facts::mirror::MirrorFacts;
use crate::facts::situation::TopicNames;
use crate::rules::words::in_words;
use crate::utc_time::utc_time;
use crate::{Depth, Finding, Severity};

/// How the default client IDs of kafka-python begin in the versions that deliver control records.
const OLD_KAFKA_PYTHON: [&str; 3] = ["kafka-python-0.", "kafka-python-1.", "kafka-python-2.0."];

/// A part of the default client ID of kafka-go.
const KAFKA_GO: &str = "github.com/segmentio/kafka-go";

/// The topics whose copies still have such control records, each with their latest timestamp.
pub(crate) fn with_control_records(facts: &MirrorFacts<'_>) -> BTreeMap<Arc<str>, i64> {
    let known = facts.states.pick_partitions(facts.mirror, |value| {
        Some(value.control_records).filter(|known| known.end_offset > 0)
    });

    let mut topics = BTreeMap::new();
    for (key, known) in known {
        let log = facts.log(Side::Destination, &key.partition);
        if !log.is_ok_and(|log| *log.start() >= known.end_offset) {
            let until_ms = topics.entry(key.partition.topic).or_default();
            *until_ms = known.until_ms.max(*until_ms);
        }
    }
    topics
}

/// The differences for the groups on the source whose clients would deliver control records.
pub(crate) fn affected_groups(facts: &MirrorFacts<'_>) -> Vec<ClusterDifference> {
    let delivers = |member: &&Member| {
        let id = &member.client_id;
        id.contains(KAFKA_GO) || OLD_KAFKA_PYTHON.iter().any(|start| id.starts_with(start))
    };
    let topics = LazyCell::new(|| with_control_records(facts));

    let mut found = Vec::new();
    for (group, state) in facts.details.groups.source.listed.known() {
        if let Some(active) = &state.active
            && let Some(member) = active.members.iter().find(delivers)
        {
            let affected = active
                .topics()
                .iter()
                .filter(|topic| topics.contains_key(*topic));
            found.extend(affected.map(|topic| {
                let detail = format!("the client {}", in_prose(&member.client_id));
                ClusterDifference::named(DifferenceKind::ControlRecords, Some(topic), group, detail)
                    .with_known_cause()
            }));
        }
    }
    found
}

/// Only a switch and a failover show this note, because nothing can be done about it before.
pub(crate) fn lookup_note(facts: &MirrorFacts<'_>, moving: &TopicNames) -> Option<Finding> {
    let is_for_move = matches!(facts.situation.depth, Depth::Switch | Depth::Findings);
    if !is_for_move || facts.measured.is_for_check {
        return None;
    }

    let mut times = with_control_records(facts);
    times.retain(|topic, _| moving.contains(topic));
    let time = utc_time(*times.values().max()?);
    let topics = Vec::from_iter(times.into_keys());
    let text = format!(
        "on {}, offset lookups by timestamp in {} are right only for times from {time}",
        facts.destination.name(),
        in_words(&topics)
    );
    let remedy = "for an earlier time, reset groups by offset: \
                  docs/reference/clients.md#lookups-by-timestamp";
    Some(Finding::new(Severity::Note, Code::ControlRecords, text, remedy).about(topics))
}
