//! When mirroring of a topic stops, resets synced groups that have no valid offset on the
//! destination to the log start offset, so that they do not skip to the end through
//! `auto.offset.reset`. An offset can have become invalid since the last sync, because the log
//! start offset has advanced. This works without the source, which may be down.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tracing::info;
use truemirror_coordinator::Unavailable;
use truemirror_domain::groups::needs_reset_to_start;
use truemirror_domain::state_topic::group_records::{GroupRecords, all_recorded_offsets};
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::consumer_groups::commit_lanes::CommitLanes;
use truemirror_kafka::consumer_groups::committed::Committed;
use truemirror_kafka::consumer_groups::offsets::logs;

use super::commit::commit;
use super::inherited::take_over;
use super::offsets::{Copies, Offsets, OffsetsByGroup, OurOffsets};
use super::read::read_destination;
use super::records::RoundRecords;
use super::stats::RoundStats;
use crate::jobs::RoundError;
use crate::jobs::context::MirrorContext;

pub(super) fn commit_of(offset: i64) -> Committed {
    Committed {
        offset,
        metadata: "".into(),
    }
}

/// Returns, for each group, the partitions to check: those in `copies` whose topic truemirror has
/// committed offsets in for that group. Leaves out share groups.
fn partitions_by_group<'c>(
    records: &GroupRecords,
    copies: &'c Copies,
    shares: &BTreeSet<Arc<str>>,
) -> BTreeMap<Arc<str>, Vec<&'c TopicPartition>> {
    let mut partitions: BTreeMap<Arc<str>, Vec<_>> = BTreeMap::new();
    for (topic, group, _) in all_recorded_offsets(records) {
        if shares.contains(group) {
            continue;
        }
        let of_topic = TopicPartition::of(topic, 0)..=TopicPartition::of(topic, i32::MAX);
        for (name, _) in copies.range(of_topic) {
            partitions.entry(Arc::clone(group)).or_default().push(name);
        }
    }
    partitions
}

/// Moves groups without a valid offset to the log start offset, where they may reprocess records
/// but skip none. Skips the share groups in `shares`, because brokers do this for them.
/// `are_copied` is true if the source's final offsets were synced.
pub(super) async fn repair(
    context: &MirrorContext,
    copies: &Copies,
    shares: &BTreeSet<Arc<str>>,
    are_copied: bool,
) -> Result<(), RoundError> {
    let passing = |error: Unavailable| RoundError::Passing(error.to_string());
    let mut records = RoundRecords::read(context).await.map_err(passing)?;
    // Groups that consumed records which truemirror has since removed from a diverged topic must be
    // rewound. If the source was unreachable, the final offset sync ended before it did that, so do
    // it now. If a commit fails here, the periodic offset sync reports and retries it.
    take_over(context, &mut records, &mut RoundStats::default())
        .await
        .map_err(passing)?;

    let mut partitions = partitions_by_group(&records.all, copies, shares);

    let names: BTreeSet<TopicPartition> = partitions.values().flatten().copied().cloned().collect();
    let groups = Vec::from_iter(partitions.keys().cloned());
    let mut stats = RoundStats::default();
    let (logs, _) = logs(&context.destination, names, context.request_timeout).await;
    let at_destination = read_destination(context, &groups, shares, &mut stats).await;

    let mut consumer_offsets = OffsetsByGroup::new();
    for (group, at_destination) in &at_destination {
        let mut moved = Offsets::new();
        // A group's state record can outlive its offsets, so check only the topics in which the
        // group still has an offset.
        let topics: BTreeSet<_> = at_destination
            .offsets
            .keys()
            .map(|name| &name.topic)
            .collect();
        let names = partitions.remove(group).unwrap_or_default().into_iter();
        for name in names.filter(|name| topics.contains(&name.topic)) {
            let offset = at_destination.offsets.get(name).map(|commit| commit.offset);
            match logs.get(name).map(|log| *log.start()) {
                None => stats.note_retriable(format!(
                    "the destination did not report the start offset of {name}"
                )),
                Some(start) if needs_reset_to_start(offset, start, are_copied) => {
                    moved.insert(name.clone(), commit_of(start));
                }
                Some(_) => {}
            }
        }

        if let Some((first, Committed { offset, .. })) = moved.first_key_value() {
            info!(
                mirror = %context.mirror, ?group, topic = %first.topic,
                partition = first.partition, offset, partitions = moved.len(),
                "the group has no offset within the mirrored log; resetting it to the log start \
                 offset"
            );
            consumer_offsets.insert(Arc::clone(group), moved);
        }
    }

    // These offsets need no tracking, because the topics are no longer synced.
    let mut forgotten = OurOffsets::new();
    commit(
        context,
        consumer_offsets,
        CommitLanes::SHARED,
        &at_destination,
        shares,
        &mut forgotten,
        &mut stats,
    )
    .await;

    stats.outcome()?;
    stats
        .deferred
        .map_or(Ok(()), |members| Err(RoundError::Failed(members)))
}
