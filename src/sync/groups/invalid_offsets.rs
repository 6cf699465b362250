//! When mirroring of a topic stops, resets synced groups that have no valid offset on the
//! destination to the log start offset, so that they do not skip to the end through
//! `auto.offset.reset`. An offset can have become invalid since the last sync, because the log
//! start offset has advanced. This works without the source, which may be down.

use std::collections::BTreeSet;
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
use super::offsets::{Copies, Offsets, OffsetsByGroup, OurOffsets, commit_of};
use super::read::read_destination;
use super::records::RoundRecords;
use super::stats::RoundStats;
use crate::jobs::RoundError;
use crate::jobs::context::MirrorContext;

/// Returns the partitions of `topic` that are in `copies`.
fn partitions_of<'c>(
    copies: &'c Copies,
    topic: &Arc<str>,
) -> impl Iterator<Item = &'c TopicPartition> + use<'c> {
    let of_topic = TopicPartition::of(topic, 0)..=TopicPartition::of(topic, i32::MAX);
    copies.range(of_topic).map(|(name, _)| name)
}

/// Returns the groups to check, without share groups. After a successful final sync, those are the
/// groups with a state record for a topic in `copies`. Otherwise a record for any topic counts,
/// because a group can have offsets in a topic that predates the mirror, and was never synced.
fn groups_to_check(
    records: &GroupRecords,
    copies: &Copies,
    shares: &BTreeSet<Arc<str>>,
    are_copied: bool,
) -> Vec<Arc<str>> {
    let groups: BTreeSet<_> = all_recorded_offsets(records)
        .filter(|(topic, ..)| !are_copied || partitions_of(copies, topic).next().is_some())
        .map(|(_, group, _)| group)
        .filter(|group| !shares.contains(*group))
        .collect();
    groups.into_iter().cloned().collect()
}

/// Returns the partitions in `copies` of each topic in which a group has one of its `offsets`. The
/// group's state records do not tell which topics it reads, because they can outlive its offsets.
fn partitions_to_check<'c>(offsets: &Offsets, copies: &'c Copies) -> Vec<&'c TopicPartition> {
    let topics: BTreeSet<_> = offsets.keys().map(|name| &name.topic).collect();
    topics
        .into_iter()
        .flat_map(|topic| partitions_of(copies, topic))
        .collect()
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
    let passing = |error: Unavailable| RoundError::Retriable(error.to_string());
    let mut records = RoundRecords::read(context).await.map_err(passing)?;
    // Groups that consumed records which truemirror has since removed from a diverged topic must be
    // rewound. If the source was unreachable, the final offset sync ended before it did that, so do
    // it now. If a commit fails here, the periodic offset sync reports and retries it.
    take_over(context, &mut records, &mut RoundStats::default())
        .await
        .map_err(passing)?;

    let groups = groups_to_check(&records.all, copies, shares, are_copied);
    let mut stats = RoundStats::default();
    let at_destination = read_destination(context, &groups, shares, &mut stats).await;

    let mut names = BTreeSet::new();
    for group in at_destination.values() {
        let partitions = partitions_to_check(&group.offsets, copies);
        names.extend(partitions.into_iter().cloned());
    }
    let (logs, _) = logs(&context.destination, names, context.request_timeout).await;

    let mut consumer_offsets = OffsetsByGroup::new();
    for (group, at_destination) in &at_destination {
        let mut moved = Offsets::new();
        for name in partitions_to_check(&at_destination.offsets, copies) {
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
