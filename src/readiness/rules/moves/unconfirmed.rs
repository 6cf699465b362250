//! The readiness rule for unconfirmed offsets that could not be compared with the source afterward.
//! The process that mirrors a partition reports them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_domain::names::abridged;
use truemirror_domain::reasons::Code;
use truemirror_domain::types::TopicPartition;

use super::missing_records::unsettled_results;
use crate::facts::mirror::MirrorFacts;
use crate::rules::words::dismissal;
use crate::verdict::{Finding, Severity};

const SHOWN_PARTITIONS: usize = 10;

pub(crate) fn unconfirmed_offsets(facts: &MirrorFacts<'_>) -> Option<Finding> {
    let mut unconfirmed = BTreeMap::new();

    // For topics that are still mirrored, report the offsets only while the source is unreachable.
    // Otherwise the mirroring process compares them within seconds.
    if facts.source.listing.is_unknown() {
        for (name, seen) in &facts.measured.observations {
            let offsets = seen.unconfirmed.filter(|_| seen.stop.is_none());
            unconfirmed.extend(offsets.map(|offsets| (name.clone(), offsets)));
        }
    }

    let mut stopped_topics = BTreeSet::new();
    for (topic, result) in unsettled_results(facts) {
        for (index, stopped) in result.partitions {
            if let Some(offsets) = stopped.unconfirmed {
                unconfirmed.insert(TopicPartition::of(&topic, index), offsets);
                stopped_topics.insert(Arc::clone(&topic));
            }
        }
    }
    if unconfirmed.is_empty() {
        return None;
    }

    let source = facts.source.name();
    let destination = facts.destination.name();
    let places: Vec<_> = unconfirmed
        .iter()
        .map(|(name, offsets)| format!("{name} {offsets}"))
        .collect();
    let text = format!(
        "these offsets on {destination} have not been verified against {source}: {}\n\
         they were appended during leader elections, so a record may be missing or shifted",
        abridged(&places, SHOWN_PARTITIONS)
    );

    let next_step = if stopped_topics.is_empty() {
        format!("truemirror compares them when {source} is reachable again")
    } else {
        dismissal(facts, &Vec::from_iter(stopped_topics))
    };
    let remedy = format!("notify the topic owners before their clients move\n{next_step}");
    let topics: BTreeSet<_> = unconfirmed.into_keys().map(|name| name.topic).collect();
    Some(
        Finding::new(
            Severity::ActionNeeded,
            Code::UnconfirmedOffsets,
            text,
            remedy,
        )
        .about(topics),
    )
}
