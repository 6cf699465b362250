//! Compares a consumer group's committed offsets on the source and the destination, to find out
//! whether it would skip or reprocess records after a move. Choosing the offset to sync is up to
//! `sync::groups`.

use std::cmp::Ordering;
use std::ops::RangeInclusive;
use std::sync::Arc;

use super::difference::{ClusterDifference, Progress};
use crate::side::BySide;
use crate::state_topic::differences::DifferenceKind;
use crate::types::TopicPartition;

/// The facts about one consumer group in one mirrored partition.
#[derive(Clone, Debug)]
pub struct OffsetFacts {
    pub group: Arc<str>,
    pub partition: TopicPartition,
    pub on_source: i64,
    /// The committed offset on the destination. It must have been read before `on_source`, so that
    /// a synced offset can only be higher if the group's offset on the source was reset.
    pub on_destination: Option<i64>,
    /// truemirror committed `on_destination`, so the offset sync may replace it, even with a lower
    /// offset.
    pub is_own_offset: bool,
    /// Whether the group has members on each cluster. On the source, only members that consume this
    /// topic count. On the destination, any member counts, because it makes Kafka reject
    /// truemirror's offset commits.
    pub has_members: BySide<bool>,
    /// True if the mirrored topics have a name prefix. Consumers on the destination may then read
    /// them independently of the source's consumers, at their own pace.
    pub may_read_copies: bool,
    pub source_start: i64,
    /// From the destination's log start offset to its high watermark.
    pub copy: RangeInclusive<i64>,
}

/// Returns the difference, if the group would resume at another record on the destination.
pub fn offset_difference(facts: &OffsetFacts, clusters: BySide<&str>) -> Option<ClusterDifference> {
    // Both offsets are clamped to the destination's log, as the offset sync does. If that log is
    // too short, this is reported as a separate difference. They are also raised to the source's
    // log start offset, because no group can skip or repeat records that the source has deleted.
    let log_end = *facts.copy.end();
    let position = |offset: i64| {
        offset
            .max(facts.source_start)
            .min(log_end)
            .max(*facts.copy.start())
    };
    let target = position(facts.on_source);
    let difference = |kind| difference_of(kind, facts, clusters);

    let Some(committed) = facts.on_destination else {
        let kind = if facts.has_members.destination {
            DifferenceKind::GroupOnStandby
        } else {
            DifferenceKind::OffsetMissing
        };
        return Some(difference(kind).with_known_cause());
    };

    let reached = position(committed);
    let progress = Progress { reached, target };
    let has_moved =
        facts.has_members.destination && (facts.may_read_copies || !facts.has_members.source);

    match reached.cmp(&target) {
        Ordering::Equal => None,
        Ordering::Less if facts.has_members.destination => Some(ClusterDifference {
            has_known_cause: !facts.may_read_copies,
            ..difference(DifferenceKind::GroupOnStandby).following(progress)
        }),
        Ordering::Less => Some(difference(DifferenceKind::OffsetBehind).following(progress)),
        // The members have read these records on the destination, so the group skips none.
        Ordering::Greater if has_moved => None,
        Ordering::Greater => {
            let is_rewound_by_sync =
                (facts.is_own_offset || committed > log_end) && !facts.has_members.destination;
            Some(ClusterDifference {
                has_known_cause: !is_rewound_by_sync && !facts.may_read_copies,
                ..difference(DifferenceKind::OffsetAhead).at(target..reached)
            })
        }
    }
}

fn difference_of(
    kind: DifferenceKind,
    facts: &OffsetFacts,
    clusters: BySide<&str>,
) -> ClusterDifference {
    let detail = format!(
        "committed offset {} for {} on {}, but {} on {}",
        facts.on_source,
        facts.partition,
        clusters.source,
        facts
            .on_destination
            .map_or_else(|| "none".to_owned(), |offset| offset.to_string()),
        clusters.destination
    );

    let mut difference = ClusterDifference::of_partition(kind, &facts.partition, detail);
    difference.subject.name = Some(Arc::clone(&facts.group));
    difference
}

/// The facts about a group whose members on the standby consume a topic that has a read fence.
#[derive(Clone, Debug)]
pub struct FencedGroup<'f> {
    pub group: &'f str,
    pub topic: &'f Arc<str>,
    /// The members and their cluster, in words.
    pub members: String,
    /// The sum of the group's committed offsets for the topic on the standby.
    pub offset_sum: i64,
    /// The group is known to be at the end of every partition.
    pub is_caught_up: bool,
    /// `standby_readers` exempts some principals from the fence.
    pub has_standby_readers: bool,
}

/// Returns a difference whose grace period restarts whenever the group advances. Kafka does not
/// reveal the principal of a member, so only progress shows that the fence exempts it.
pub fn fenced_group_difference(facts: FencedGroup<'_>) -> Option<ClusterDifference> {
    // An exempt reader makes no progress either while there is nothing to read.
    if facts.is_caught_up && facts.has_standby_readers {
        return None;
    }

    let kind = DifferenceKind::GroupFenced;
    let difference = ClusterDifference::named(kind, Some(facts.topic), facts.group, facts.members);
    Some(difference.following(Progress {
        reached: facts.offset_sum,
        target: facts.offset_sum.saturating_add(1),
    }))
}
