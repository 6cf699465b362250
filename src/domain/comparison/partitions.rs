//! Compares a partition's original and its copy: their leaders, in-sync replicas, and start and end
//! offsets. It does not compare records.

use super::difference::{ClusterDifference, Progress};
use crate::seen::{Seen, Unread};
use crate::side::BySide;
use crate::state_topic::differences::DifferenceKind;
use crate::types::TopicPartition;

#[derive(Clone, Debug)]
pub struct PartitionFacts {
    pub name: TopicPartition,
    pub replicas: BySide<Replicas>,
    /// Must have been read before `original`. Otherwise records that were mirrored between the two
    /// reads would make the copy look longer than the original.
    pub copy: Seen<CopyLog>,
    pub original: Seen<OriginalLog>,
}

#[derive(Clone, Copy, Debug)]
pub struct Replicas {
    pub has_leader: bool,
    pub assigned: usize,
    pub in_sync: usize,
}

#[derive(Clone, Copy, Debug)]
pub struct CopyLog {
    pub start: i64,
    pub end: i64,
    /// The offset at which `mirror.topics.start` began the copy, or 0.
    pub configured_start: i64,
    /// The owner has not caught up since it was assigned the partition.
    pub has_backlog: bool,
    /// The owner has found that it cannot continue without an operator.
    pub is_stuck: bool,
    /// The copy may extend to this offset even if the source ends earlier, because a switch or
    /// failover appended a control record.
    pub adopted_end: i64,
}

#[derive(Clone, Copy, Debug)]
pub struct OriginalLog {
    pub start: i64,
    pub last_stable: i64,
    pub high_watermark: i64,
    pub end: i64,
}

pub fn partition_differences(
    facts: &PartitionFacts,
    clusters: BySide<&str>,
) -> Vec<ClusterDifference> {
    let name = &facts.name;
    let is_unresponsive = BySide {
        source: is_unanswered(&facts.original),
        destination: is_unanswered(&facts.copy),
    };

    let mut found = Vec::new();
    for (side, replicas) in facts.replicas.iter() {
        let cluster = clusters[side];
        if !replicas.has_leader {
            let detail = format!("{name} has no leader on {cluster}");
            found.push(
                ClusterDifference::of_partition(DifferenceKind::NoLeader, name, detail)
                    .with_known_cause(),
            );
        } else if is_unresponsive[side] {
            let detail = format!("the leader of {name} on {cluster} does not report its offsets");
            found.push(ClusterDifference::of_partition(
                DifferenceKind::LeaderUnresponsive,
                name,
                detail,
            ));
        }
    }

    let BySide {
        source,
        destination,
    } = facts.replicas;
    if destination.has_leader && destination.in_sync < destination.assigned.min(source.in_sync) {
        let detail = format!(
            "{name} has {} of {} replicas in sync on {}",
            destination.in_sync, destination.assigned, clusters.destination
        );
        found.push(ClusterDifference::of_partition(
            DifferenceKind::ReplicasOutOfSync,
            name,
            detail,
        ));
    }

    if let (Seen::Is(original), Seen::Is(copy)) = (&facts.original, &facts.copy) {
        found.extend(log_differences(name, original, copy, clusters));
    }
    found
}

fn is_unanswered<T>(log: &Seen<T>) -> bool {
    matches!(log, Seen::Unknown(cause) if *cause != Unread::NotAsked)
}

fn log_differences(
    name: &TopicPartition,
    original: &OriginalLog,
    copy: &CopyLog,
    clusters: BySide<&str>,
) -> Vec<ClusterDifference> {
    let BySide {
        source,
        destination,
    } = clusters;
    let difference = |kind, detail| ClusterDifference::of_partition(kind, name, detail);
    let ends = |source_end: i64| {
        format!(
            "{name} ends at offset {} on {destination}, and at {source_end} on {source}",
            copy.end
        )
    };

    // It is fine for the copy to start earlier: truemirror advances its log start offset only some
    // time after the source's, on purpose.
    let mut found = Vec::new();
    let missing = original.start.max(copy.configured_start)..copy.start;
    if !missing.is_empty() {
        let detail = format!(
            "{name} starts at offset {} on {destination}, and at {} on {source}",
            copy.start, original.start
        );
        found.push(difference(DifferenceKind::LogStartsLate, detail).at(missing));
    }

    // The copy only has to reach the last stable offset. The records of an open transaction are not
    // copied, and no application has read them.
    let surplus = original.end.max(copy.adopted_end)..copy.end;
    if copy.end < original.last_stable {
        let progress = Progress {
            reached: copy.end,
            target: original.last_stable,
        };
        found.push(ClusterDifference {
            // A backlog is only named as the cause if no transaction is open. While transactions
            // overlap, the copy never reaches the high watermark, so it would never count as caught
            // up.
            has_known_cause: copy.has_backlog && original.last_stable == original.high_watermark,
            ..difference(DifferenceKind::LogBehind, ends(original.last_stable)).following(progress)
        });
    } else if !surplus.is_empty() {
        found.push(difference(DifferenceKind::LogAhead, ends(original.end)).at(surplus));
    }

    if original.last_stable < original.high_watermark {
        let detail = format!(
            "the transaction begins at offset {} of {name}",
            original.last_stable
        );
        let progress = Progress {
            reached: original.last_stable,
            target: original.last_stable.saturating_add(1),
        };
        found.push(ClusterDifference {
            // The copy has all records before the transaction, so only that can be in its way.
            has_known_cause: copy.is_stuck && copy.end >= original.last_stable,
            ..difference(DifferenceKind::OpenTransaction, detail).following(progress)
        });
    }

    if original.high_watermark < original.end {
        let detail = format!(
            "{name} has its high watermark at offset {} on {source}, and its log end at {}",
            original.high_watermark, original.end
        );
        let progress = Progress {
            reached: original.high_watermark,
            target: original.end,
        };
        found.push(difference(DifferenceKind::Unreplicated, detail).following(progress));
    }
    found
}
