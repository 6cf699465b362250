//! Works out how much data a failover would lose right now in each topic, in records and in time.
//! `status`, the dry run, the prompt and the limits of `failover` all use this one result. It adds
//! up the per-partition counts from `loss`, and is unknown wherever a bound cannot be proven.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use truemirror_coordinator::TopicSelector;
use truemirror_domain::failover::forecast::{Count, Uncopied};
use truemirror_domain::failover::loss::{Loss, Unknown};
use truemirror_domain::reasons::Code;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::types::TopicPartition;
use truemirror_inventory::logs::lacks_partition;
use truemirror_kafka::cluster::PartitionMetadata;

use super::topic_findings::selected_only_there;
use super::{TopicSurvey, unstarted_partitions};
use crate::facts::mirror::MirrorFacts;
use crate::rules::sites::clusters::why_not_evaluated;
use crate::topic_losses::TopicLosses;
use crate::verdict::Finding;

/// Returns the loss of each topic that a failover of the whole mirror would affect.
pub(crate) fn failover_loss(
    facts: &MirrorFacts<'_>,
    survey: &TopicSurvey,
    findings: &[Finding],
) -> TopicLosses {
    let mut losses = TopicLosses::NONE;
    let unmirrored = facts.states.hidden_topics(facts.mirror).into_iter();
    losses.unmirrored = unmirrored.map(|topic| topic.to_string()).collect();
    losses.measured_at_ms = facts.measured.observed_at_ms;

    if let Some(reason) = why_not_measured(facts, survey) {
        losses.add_unknown(facts.states.unstopped_topics(facts.mirror), reason);
        losses.add_unnamed(reason);
        return losses;
    }

    if facts.source.listing.is_unknown() {
        add_ages(facts, survey, &mut losses);
    } else {
        for topic in survey.at_risk() {
            losses.add(topic, measured_loss(facts, topic));
        }
    }

    // The measurement covers only the ends of the mirrored logs. It misses topics that are not
    // mirrored, and records that the standby is missing at the start of a log.
    let only_there = selected_only_there(facts, &survey.moving).map(|finding| finding.topics);
    losses.add_unknown(only_there.unwrap_or_default(), Unknown::TopicsLeftOut);
    losses.add_unknown(&survey.recreated, Unknown::TopicsLeftOut);
    losses.add_unknown(reselected(facts), Unknown::TopicsLeftOut);
    for finding in findings {
        allow_for(finding, &mut losses);
    }
    losses
}

/// Removes the bounds that a finding puts in doubt.
pub(crate) fn allow_for(finding: &Finding, losses: &mut TopicLosses) {
    if finding.leaves_loss_unknown() {
        let reason = match Code::from_name(&finding.code) {
            Some(Code::StandbyStartsLate) => Unknown::StandbyStartsLate,
            Some(Code::Unreplicated) => Unknown::Unreplicated,
            _ => Unknown::TopicsLeftOut,
        };
        if finding.topics.is_empty() {
            losses.add_unnamed(reason);
        }
        losses.add_unknown(&finding.topics, reason);
        return;
    }

    let is_failed_read =
        finding.blocks_switch() && (finding.is(Code::NotChecked) || finding.is(Code::NoLeader));
    for topic in &finding.topics {
        let Some(loss) = losses.get_mut(topic) else {
            continue;
        };

        if finding.is(Code::NotCopied) {
            // The time may be that of a copy which has just been deleted.
            *loss = loss.without_time();
        } else if is_failed_read && loss.records().most.is_some() {
            // The failed read may be the one that compares the log start offsets.
            losses.add_unknown([topic], Unknown::NotChecked);
        }
    }
}

/// Returns the measured partitions. A partition that no process mirrors yet has an entry even if it
/// could not be measured, because nothing else would show that it exists.
pub(crate) fn uncopied_partitions(
    facts: &MirrorFacts<'_>,
    survey: &TopicSurvey,
) -> BTreeMap<TopicPartition, Uncopied> {
    let mut partitions = facts.details.uncopied.clone();
    let listed = survey
        .at_risk()
        .flat_map(|topic| facts.source.listed_partitions(topic));
    for new in listed.filter(|name| facts.state_of(name) == PartitionState::Unknown) {
        partitions.entry(new).or_insert(Uncopied {
            records: Count::UNKNOWN,
            open: None,
        });
    }
    partitions
}

fn why_not_measured(facts: &MirrorFacts<'_>, survey: &TopicSurvey) -> Option<Unknown> {
    // For the other site's mirror, only that site's state topic says which topics it must mirror.
    // Until it is read, the list of topics is not reliable.
    // The same goes for a mirror without topics, because the other site may have failed over.
    let lacks_other_site =
        survey.moving.is_empty() && facts.pair_states.is_some_and(|states| !states.is_loaded());
    let lacks_states = lacks_other_site || (!facts.is_local && !facts.states.is_loaded());

    let is_unread = lacks_states && !facts.source.listing.is_unknown();
    why_not_evaluated(facts).or_else(|| is_unread.then_some(Unknown::StatesUnread))
}

/// The source may have recreated a topic while it was not selected, so its offsets prove nothing
/// until it is mirrored again.
fn reselected(facts: &MirrorFacts<'_>) -> BTreeSet<Arc<str>> {
    if facts.is_local {
        return facts.situation.selector.reselected(facts.states);
    }

    let filter = facts
        .pairing
        .and_then(|pairing| pairing.recorded_filter(facts.mirror));
    filter.map_or_else(BTreeSet::new, |filter| {
        let selector = TopicSelector::new(facts.mirror, &filter).with_states(facts.states);
        selector.reselected(facts.states)
    })
}

fn measured_loss(facts: &MirrorFacts<'_>, topic: &Arc<str>) -> Loss {
    let partitions = facts.source.listed_partitions(topic);
    if partitions.is_empty() {
        return Loss::unknown(Unknown::OriginalUnread);
    }

    let losses = partitions.iter().map(|partition| {
        let uncopied = facts.details.uncopied.get(partition);
        let (records, reason) = match uncopied {
            Some(uncopied) => (uncopied.records, Unknown::NotChecked),
            None => (Count::UNKNOWN, Unknown::NoLeader),
        };
        let age = age_of(facts, partition).filter(|_| !awaits_replica(facts, partition));
        Loss::new(records, age, reason)
    });
    losses.sum()
}

/// The time since the copy was last complete. `None` if that copy has been deleted, which its owner
/// notices only later.
fn age_of(facts: &MirrorFacts<'_>, partition: &TopicPartition) -> Option<Duration> {
    let destination = facts.destination.metadata();
    if destination.is_some_and(|listing| lacks_partition(listing, partition)) {
        return None;
    }
    facts.measured.observations.get(partition)?.age
}

/// True if an out-of-sync replica may be holding back the source's high watermark. The age of a
/// mirrored partition is the time since it last reached that offset. Records above the high
/// watermark can be older than that, so the age is then no bound for the loss.
fn awaits_replica(facts: &MirrorFacts<'_>, partition: &TopicPartition) -> bool {
    let topic = facts.source.listed_topic(&partition.topic);
    let listed = topic.and_then(|topic| topic.partitions.get(&partition.partition));
    let log = facts.details.originals.known().get(partition);

    listed.is_some_and(PartitionMetadata::is_under_replicated)
        && log.is_none_or(|log| log.log_end > log.high_watermark)
}

/// The records of an unreachable source cannot be counted. But the mirroring processes know how
/// long ago each partition was last caught up, which bounds the loss in time.
fn add_ages(facts: &MirrorFacts<'_>, survey: &TopicSurvey, losses: &mut TopicLosses) {
    const REASON: Unknown = Unknown::SourceUnresponsive;

    let refresh_interval = facts.setup.mirror.metadata_refresh_interval;
    losses.unlisted_time = Some(refresh_interval);
    for topic in survey.at_risk() {
        let copies = facts.destination.listed_partitions(topic);
        let ages: Option<Vec<_>> = copies.iter().map(|copy| age_of(facts, copy)).collect();
        let oldest = ages.and_then(|ages| ages.into_iter().max());

        let loss = Loss::new(Count::UNKNOWN, oldest, REASON);
        losses.add(topic, loss.with_unlisted(refresh_interval));
    }

    // A mirror that has never run does not even know the topics of its source. And nothing bounds
    // the loss of a partition that was never mirrored.
    if survey.moving.is_empty() {
        losses.add_unnamed(REASON);
    } else {
        losses.add_unknown(unstarted_partitions(facts, &survey.moving).keys(), REASON);
    }
}
