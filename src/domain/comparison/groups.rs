//! Compares where a group would go on at each cluster. Must not choose an offset to commit.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use super::difference::{Difference, Progress};
use crate::side::BySide;
use crate::state_topic::differences::DifferenceKind;
use crate::types::TopicPartition;

/// The committed offsets of one group.
pub type GroupPositions = BTreeMap<TopicPartition, i64>;

#[derive(Clone, Debug)]
pub struct GroupFacts {
    pub group: Arc<str>,
    /// The destination must have been read first. Then a copied offset is never ahead.
    pub offsets: BySide<GroupPositions>,
    pub has_members_on_destination: bool,
    /// The copies have a prefix, so members on the destination may read them at their own pace.
    pub may_read_copies: bool,
}

/// `copies` has the logs of the destination. Offsets in other partitions are not compared.
pub fn group_differences(
    facts: &GroupFacts,
    copies: &BTreeMap<TopicPartition, RangeInclusive<i64>>,
    clusters: BySide<&str>,
) -> Vec<Difference> {
    let differences = facts
        .offsets
        .source
        .iter()
        .filter_map(|(name, source_offset)| {
            offset_difference(facts, name, *source_offset, copies.get(name)?, clusters)
        });
    differences.collect()
}

fn offset_difference(
    facts: &GroupFacts,
    name: &TopicPartition,
    source_offset: i64,
    copy: &RangeInclusive<i64>,
    clusters: BySide<&str>,
) -> Option<Difference> {
    // A copied offset is cut to the log. If that log is too short, it has a difference of its own.
    let within_copy = |offset: i64| offset.min(*copy.end()).max(*copy.start());
    let target = within_copy(source_offset);
    let copied = facts.offsets.destination.get(name).copied();

    let order = copied.map(|offset| within_copy(offset).cmp(&target));
    let kind = match (order, facts.has_members_on_destination) {
        // The members have read these records on the destination, so the group skips none.
        (Some(Ordering::Equal), _) | (Some(Ordering::Greater), true) => return None,
        (None | Some(Ordering::Less), true) => DifferenceKind::GroupOnStandby,
        (None, false) => DifferenceKind::OffsetMissing,
        (Some(Ordering::Less), false) => DifferenceKind::OffsetBehind,
        (Some(Ordering::Greater), false) => DifferenceKind::OffsetAhead,
    };

    let detail = format!(
        "committed offset {source_offset} for {name} on {}, but {} on {}",
        clusters.source,
        copied.map_or_else(|| "none".to_owned(), |offset| offset.to_string()),
        clusters.destination
    );
    let lower_offset = copied.filter(|_| order == Some(Ordering::Less));
    let may_catch_up = facts.may_read_copies && lower_offset.is_some();

    let mut difference = Difference {
        progress: lower_offset.map(|reached| Progress { reached, target }),
        has_known_cause: kind == DifferenceKind::GroupOnStandby && !may_catch_up,
        ..Difference::of_partition(kind, name, detail)
    };
    difference.subject.name = Some(Arc::clone(&facts.group));
    Some(difference)
}
