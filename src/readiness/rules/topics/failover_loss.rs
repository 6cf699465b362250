//! Works out how much data a failover would lose right now, in records and in time, for the
//! readiness report. It adds up the per-partition counts from `loss`, and marks the result as
//! unknown wherever a bound cannot be proven.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use truemirror_coordinator::TopicSelector;
use truemirror_domain::failover::forecast::Count;
use truemirror_domain::failover::loss::{Loss, Unknown};
use truemirror_domain::reasons::Code;
use truemirror_domain::types::TopicPartition;
use truemirror_inventory::ClusterFacts;
use truemirror_inventory::logs::lacks_partition;
use truemirror_kafka::cluster::PartitionMetadata;

use super::topic_findings::selected_only_there;
use super::unstarted_partitions;
use crate::facts::mirror::MirrorFacts;
use crate::facts::situation::TopicNames;
use crate::verdict::Finding;

/// Returns the loss from failing over the `moving` topics. It is unknown if one of the `findings`
/// shows missing records that the measurement does not cover.
pub(crate) fn failover_loss(
    facts: &MirrorFacts<'_>,
    moving: &TopicNames,
    findings: &[Finding],
) -> Loss {
    let has = |code| findings.iter().any(|finding| finding.is(code));
    let leaves_topics_out = has(Code::NotMirrored)
        || has_reselected(facts)
        || selected_only_there(facts, moving).is_some();

    // The measurement covers only the ends of the moving topics' logs. It misses topics that are
    // not mirrored, and records that the standby is missing at the start of a log.
    let uncertainties = [
        leaves_topics_out.then_some(Unknown::TopicsLeftOut),
        has(Code::StandbyStartsLate).then_some(Unknown::StandbyStartsLate),
    ];
    let uncertainties = uncertainties.into_iter().flatten().map(Loss::unknown);
    uncertainties.chain([measured_loss(facts, moving)]).sum()
}

/// The source may have recreated a topic while it was not selected, so its offsets prove nothing
/// until it is mirrored again.
fn has_reselected(facts: &MirrorFacts<'_>) -> bool {
    if facts.is_local {
        return !facts.situation.selector.reselected(facts.states).is_empty();
    }

    let filter = facts
        .pairing
        .and_then(|pairing| pairing.recorded_filter(facts.mirror));
    filter.is_some_and(|filter| {
        let selector = TopicSelector::new(facts.mirror, &filter).with_states(facts.states);
        !selector.reselected(facts.states).is_empty()
    })
}

fn measured_loss(facts: &MirrorFacts<'_>, moving: &TopicNames) -> Loss {
    if facts.source.listing.is_unknown() {
        return loss_with_unreachable_source(facts, moving);
    }
    // For the other site's mirror, only that site's state topic says which topics it must mirror.
    // Until it is read, the list of topics is not reliable.
    // The same goes for a mirror without topics, because the other site may have failed over.
    let lacks_other_site =
        moving.is_empty() && facts.pair_states.is_some_and(|states| !states.is_loaded());
    if lacks_other_site || (!facts.is_local && !facts.states.is_loaded()) {
        return Loss::unknown(Unknown::StatesUnread);
    }

    sum_over(moving, facts.source, Unknown::NoLeader, |partition| {
        let records = facts
            .details
            .uncopied
            .get(partition)
            .map_or(Count::UNKNOWN, |uncopied| uncopied.records);
        let age = age_of(facts, partition).filter(|_| !awaits_replica(facts, partition));
        Loss::new(records, age, Unknown::NoLeader)
    })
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
        && log.is_some_and(|log| log.log_end > log.high_watermark)
}

/// The records of an unreachable source cannot be counted. But the mirroring processes know how
/// long ago each partition was last caught up, which bounds the loss in time.
fn loss_with_unreachable_source(facts: &MirrorFacts<'_>, moving: &BTreeSet<Arc<str>>) -> Loss {
    // A mirror that has never run does not even know the topics of its source. And nothing bounds
    // the loss of a partition that was never mirrored.
    if moving.is_empty() || !unstarted_partitions(facts, moving).is_empty() {
        return Loss::unknown(Unknown::SourceUnresponsive);
    }

    let of_copies = sum_over(
        moving,
        facts.destination,
        Unknown::SourceUnresponsive,
        |partition| {
            Loss::new(
                Count::UNKNOWN,
                age_of(facts, partition),
                Unknown::SourceUnresponsive,
            )
        },
    );
    of_copies.with_unlisted(facts.setup.mirror.metadata_refresh_interval)
}

/// Sums the loss over the partitions that `cluster` has for these topics. It is unknown for a topic
/// without partitions there.
fn sum_over(
    topics: &BTreeSet<Arc<str>>,
    cluster: &ClusterFacts,
    reason: Unknown,
    loss_of: impl Fn(&TopicPartition) -> Loss,
) -> Loss {
    let loss_of_topic = |topic| match cluster.listed_partitions(topic).as_slice() {
        [] => Loss::unknown(reason),
        partitions => partitions.iter().map(&loss_of).sum(),
    };
    topics.iter().map(loss_of_topic).sum()
}
