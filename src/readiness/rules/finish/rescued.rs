//! Counts the records in rescue topics that applications may still need, so that
//! `truemirror finish` neither completes nor suggests deleting them too early. It does not matter
//! which mirror saved them.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::side::Side;
use truemirror_domain::topics::rescue::rescued_topic;
use truemirror_inventory::ClusterFacts;

use crate::facts::mirror::MirrorFacts;
use crate::rules::moves::rescue_topics::RescuedTopics;

/// For each rescue topic on one cluster, the number of records that have neither been replayed nor
/// been dismissed by an operator; `None` if that is unknown.
pub(crate) type NeededRecords = BTreeMap<Arc<str>, Option<u64>>;

/// Returns the rescue topics whose records may still be needed, including those that could not be
/// read.
pub(crate) fn waiting_topics(needed: &NeededRecords) -> Vec<Arc<str>> {
    let waiting = needed.iter().filter(|(_, records)| **records != Some(0));
    waiting.map(|(name, _)| Arc::clone(name)).collect()
}

pub(crate) fn listed_rescue_topics(
    cluster: &ClusterFacts,
    is_selected: impl Fn(&str) -> bool,
) -> RescuedTopics {
    let Some(listing) = cluster.metadata() else {
        return RescuedTopics::new();
    };

    let rescued = listing.topics.keys().filter_map(|name| {
        let topic = rescued_topic(name, listing.topics.keys())?;
        is_selected(topic).then(|| (Arc::clone(name), topic.into()))
    });
    rescued.collect()
}

pub(crate) fn needed_records(
    facts: &MirrorFacts<'_>,
    side: Side,
    is_selected: impl Fn(&str) -> bool,
) -> NeededRecords {
    let names = listed_rescue_topics(facts.cluster(side), is_selected).into_keys();
    let counts = names.map(|name| {
        let is_dismissed = facts.states_on(side).is_some_and(|states| {
            states.is_acknowledged(&name)
                || states.has_old_records(&name)
                || states
                    .early_rescue(&name)
                    .is_some_and(|early| early.is_redundant())
        });

        let needed = match facts.details.rescue_topics[side].require(&name) {
            _ if is_dismissed => Some(0),
            Ok(content) if content.is_replayed => Some(0),
            Ok(content) => content.count.try_into().ok(),
            Err(_) => None,
        };
        (name, needed)
    });

    counts.collect()
}
