//! Collects the differences between the two clusters for a readiness check. It passes the facts on
//! partitions and groups to `domain::comparison`, and adds the problems that the sync jobs have
//! reported. `differences` turns the result into findings.

use truemirror_domain::comparison::{
    ClusterComparison, ClusterDifference, CopyLog, OriginalLog, PartitionFacts, Replicas,
    partition_differences,
};
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::differences::{Area, DifferenceKind};
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::PartitionMetadata;

use crate::facts::mirror::MirrorFacts;
use crate::facts::situation::TopicNames;
use crate::rules::consumers::groups::compare_groups;
use crate::rules::topics::TopicSurvey;
use crate::rules::unchecked::{Check, Unchecked};
use crate::verdict::Severity;

const LOGS: Check = Check {
    severity: Severity::Wait,
    subject: "the mirrored partitions",
};

/// Returns the differences between the logs of these topics, for the partitions that exist on both
/// clusters.
pub(crate) fn log_differences(
    facts: &MirrorFacts<'_>,
    topics: &TopicNames,
) -> Vec<ClusterDifference> {
    let mut found = Vec::new();
    for topic in topics {
        let Some((original, copy)) = facts
            .source
            .listed_topic(topic)
            .zip(facts.destination.listed_topic(topic))
        else {
            continue;
        };

        for (index, source) in &original.partitions {
            if let Some(destination) = copy.partitions.get(index) {
                let listed = BySide {
                    source,
                    destination,
                };
                let partition = partition_facts(facts, TopicPartition::of(topic, *index), listed);
                found.extend(partition_differences(&partition, facts.names()));
            }
        }
    }
    found
}

/// Collects all differences for these `topics`. `of_logs` has the differences between their logs,
/// from `log_differences`.
pub(crate) fn compare_clusters(
    facts: &MirrorFacts<'_>,
    survey: &TopicSurvey,
    topics: TopicNames,
    mut of_logs: Vec<ClusterDifference>,
    unchecked: &mut Unchecked,
) -> ClusterComparison {
    let unread_logs = facts
        .details
        .copies
        .unknown()
        .iter()
        .chain(facts.details.originals.unknown());
    for (name, cause) in unread_logs.filter(|(name, _)| topics.contains(&name.topic)) {
        unchecked.add(LOGS, Some(&name.topic), cause.clone());
    }

    // A destination topic that clients have used may have deleted its oldest records under its own
    // retention. `standby_start` reports that case, so it is dropped here.
    of_logs.retain(|one| {
        let late_start = one.offsets_of(DifferenceKind::LogStartsLate);
        late_start.is_none_or(|(name, _)| !facts.may_have_been_writable(&name.topic))
    });

    let mut comparison = ClusterComparison {
        topics,
        differences: of_logs,
        ..ClusterComparison::default()
    };
    let has_source = facts.source.listing.is_known();
    if has_source {
        compare_groups(facts, survey, &mut comparison, unchecked);
    } else {
        comparison
            .unread
            .extend([Area::Partitions, Area::Groups, Area::Jobs]);
    }

    match &facts.measured.jobs {
        Some(jobs) => {
            // While the source is unreachable, the jobs' requests fail for that reason, which has
            // its own finding. So keep only the differences with another known cause.
            let of_jobs = jobs
                .differences
                .iter()
                .filter(|one| has_source || one.has_known_cause);
            comparison.differences.extend(of_jobs.cloned());
        }
        None => comparison.unread.extend([Area::Jobs]),
    }

    let ClusterComparison {
        topics,
        differences,
        ..
    } = &mut comparison;
    differences.retain(|one| {
        one.subject
            .topic
            .as_ref()
            .is_none_or(|topic| topics.contains(topic))
    });
    comparison
}

fn partition_facts(
    facts: &MirrorFacts<'_>,
    name: TopicPartition,
    listed: BySide<&PartitionMetadata>,
) -> PartitionFacts {
    let original = facts
        .details
        .originals
        .require(&name)
        .map(|log| OriginalLog {
            start: log.log_start,
            last_stable: log.last_stable,
            high_watermark: log.high_watermark,
            end: log.log_end,
        });

    let copy = facts.details.copies.require(&name).map(|log| {
        let (start, end) = log.clone().into_inner();
        let observed = facts.measured.observations.get(&name);
        let mut copy = CopyLog {
            start,
            end,
            configured_start: 0,
            adopted_end: 0,
            has_backlog: observed.is_some_and(|observed| observed.age.is_none()),
            is_stuck: observed
                .and_then(|observed| observed.stall.as_ref())
                .is_some_and(|stall| stall.needs_operator),
        };

        // These offsets from the state topic matter only if the destination's log starts or ends
        // after the source's, so most partitions need no lookup.
        if original
            .as_ref()
            .is_ok_and(|original| start > original.start || end > original.end)
        {
            let key = MirrorPartition::new(facts.mirror, &name.topic, name.partition);
            copy.configured_start = facts.configured_start(&name);
            copy.adopted_end = facts
                .states
                .partition(&key)
                .map_or(0, |state| state.adopted_end);
        }
        copy
    });

    PartitionFacts {
        replicas: listed.map(|partition| Replicas {
            has_leader: partition.leader.is_some(),
            assigned: partition.replicas.len(),
            in_sync: partition.isr.len(),
        }),
        copy: copy.into(),
        original: original.into(),
        name,
    }
}
