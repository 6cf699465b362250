//! In a migration, topics move from the old cluster to the new one in several switches. A group
//! that stays on the old cluster can keep consuming a topic that has already moved, and its offsets
//! there are no longer synced. When a later switch moves that group's other topics, this file syncs
//! those offsets to the new cluster, up to the point where both logs are identical.
//! `domain::migration::late_offsets` decides about each offset.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::ops::Range;
use std::sync::Arc;

use tracing::info;
use truemirror_config::NameFilter;
use truemirror_domain::failover::forgotten_producers::Successor;
use truemirror_domain::migration::late_offsets::{CarryFacts, LateOffset, LeftOut};
use truemirror_domain::names::abridged;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::group_records::{GroupValue, group_offsets_key, own_offsets};
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_domain::types::TopicPartition;
use truemirror_inventory::logs::lacks_partition;
use truemirror_kafka::cluster::tools::in_prose;
use truemirror_kafka::cluster::{Metadata, Topics};
use truemirror_kafka::consumer_groups::commit_lanes::CommitLanes;
use truemirror_kafka::consumer_groups::listing::{groups_with_members, read_all_groups};
use truemirror_kafka::consumer_groups::offsets::{Committed, logs};

use super::commit::commit;
use super::offsets::{DestinationGroup, OffsetsByGroup, OurOffsets, by_topic, commit_of};
use super::read::read_destination;
use super::records::{Change, RoundRecords};
use super::same_logs::{LastRecordCheck, Mismatch, compare_all, log_at};
use super::stats::RoundStats;
use crate::jobs::RoundError;
use crate::jobs::context::MirrorContext;

/// The maximum numbers of groups and topics that a warning names, because the warnings must fit
/// into the switch's record in the state topic. The log names all groups.
const NAMED_GROUPS: usize = 100;
const NAMED_TOPICS: usize = 10;

type Names = BTreeSet<Arc<str>>;

/// The groups whose offsets are not carried for one particular reason, and their topics.
#[derive(Default)]
struct Omitted {
    groups: Names,
    topics: Names,
}

/// Carries the offsets of the groups that read one of the `requested` topics, and returns the
/// warnings about those that are left out. Sends no request unless a topic has moved.
#[truemirror_host::boxed]
pub async fn carry(
    context: &MirrorContext,
    filter: &NameFilter,
    requested: &Names,
) -> Result<Vec<String>, RoundError> {
    let moved = moved_topics(context);
    if moved.is_empty() {
        return Ok(Vec::new());
    }

    let is_selected = |group: &str| filter.matches(group);
    let listed = read_all_groups(&context.source, &is_selected, context.request_timeout).await;
    let listed = listed.map_err(retriable)?;

    let mut stats = RoundStats::default();
    let mut on_old = OffsetsByGroup::new();
    for (group, offsets) in listed.offsets {
        match offsets {
            Ok(mut offsets) if offsets.keys().any(|name| requested.contains(&name.topic)) => {
                offsets.retain(|name, _| moved.contains(&name.topic));
                on_old.extend((!offsets.is_empty()).then_some((group, offsets)));
            }
            Ok(_) => {}
            Err(code) => stats.of_group(
                &context.source,
                &group,
                &format!("group {}", in_prose(&group)),
                code,
            ),
        }
    }

    let shares = BTreeSet::from_iter(listed.shares);
    let groups = Vec::from_iter(on_old.keys().cloned());
    let on_new = read_destination(context, &groups, &shares, &mut stats).await;
    stats.outcome()?;

    let late = LateGroups {
        context,
        on_old,
        on_new,
        shares,
    };
    late.carry().await
}

fn retriable(error: impl Display) -> RoundError {
    RoundError::Retriable(error.to_string())
}

/// Returns the topics that this mirror no longer replicates, and that applications use on its
/// destination.
fn moved_topics(context: &MirrorContext) -> Names {
    let MirrorContext {
        mirror,
        states,
        source,
        ..
    } = context;
    let mut moved = states
        .model()
        .active_topics(mirror, source.view().prefix())
        .by_side
        .destination;

    if let Some(pairing) = states.pairing(mirror) {
        moved = &moved & &pairing.plan().active_topics().by_side.destination;
    }
    moved.retain(|topic| {
        let was_copied = states
            .model()
            .partition(&MirrorPartition::new(mirror, topic, 0))
            .is_some();
        was_copied || states.model().is_finished(mirror, topic)
    });
    moved
}

/// The offsets of the groups in the moved topics.
struct LateGroups<'c> {
    context: &'c MirrorContext,
    on_old: OffsetsByGroup,
    on_new: BTreeMap<Arc<str>, DestinationGroup>,
    shares: Names,
}

/// An offset that is higher on the old cluster.
struct Candidate<'l> {
    group: &'l Arc<str>,
    name: &'l TopicPartition,
    committed: &'l Committed,
    offset: LateOffset,
}

impl LateGroups<'_> {
    async fn carry(&self) -> Result<Vec<String>, RoundError> {
        let MirrorContext {
            mirror,
            states,
            destination,
            request_timeout,
            ..
        } = self.context;
        let candidates = self.candidates();
        if candidates.is_empty() {
            return Ok(Vec::new());
        }

        let equal = self
            .equal_ranges(candidates.iter().map(|one| one.name.clone()).collect())
            .await?;
        let with_members = groups_with_members(destination, *request_timeout)
            .await
            .map_err(retriable)?;

        let mut consumer_offsets = OffsetsByGroup::new();
        let mut left_out = BTreeMap::<LeftOut, Omitted>::new();
        for Candidate {
            group,
            name,
            committed,
            offset,
        } in candidates
        {
            let Some(equal) = equal.get(name) else {
                continue;
            };
            let carry = offset.carry(CarryFacts {
                is_switched: states.model().is_switched(mirror, &name.topic),
                has_members_on_new: with_members.contains(group),
                equal_end: equal.end,
            });

            // An offset below the log start would make the consumer reset, perhaps to the end.
            if let Some(target) = carry.commit.map(|target| target.max(equal.start)) {
                let is_exact = target == committed.offset;
                let commit = if is_exact {
                    committed.clone()
                } else {
                    commit_of(target)
                };
                consumer_offsets
                    .entry(Arc::clone(group))
                    .or_default()
                    .insert(name.clone(), commit);
            }
            if let Some(cause) = carry.left_out {
                let omitted = left_out.entry(cause).or_default();
                omitted.groups.insert(Arc::clone(group));
                omitted.topics.insert(Arc::clone(&name.topic));
            }
        }

        self.commit(consumer_offsets).await?;
        Ok(left_out
            .into_iter()
            .map(|(cause, omitted)| self.warning(cause, omitted))
            .collect())
    }

    fn candidates(&self) -> Vec<Candidate<'_>> {
        let MirrorContext { mirror, states, .. } = self.context;

        let mut candidates = Vec::new();
        for (group, offsets) in &self.on_old {
            for (name, committed) in offsets {
                let on_new = self
                    .on_new
                    .get(group)
                    .and_then(|on_new| Some(on_new.offsets.get(name)?.offset));
                let offset = LateOffset {
                    on_old: committed.offset,
                    on_new,
                    is_copy: on_new.is_some_and(|at| {
                        states.model().is_offset_of_switch(mirror, group, name, at)
                    }),
                };
                if offset.is_ahead_on_old() {
                    candidates.push(Candidate {
                        group,
                        name,
                        committed,
                        offset,
                    });
                }
            }
        }
        candidates
    }

    /// Returns, for each partition, the range from the log start offset on the new cluster to the
    /// offset below which both logs are equal. Leaves out a partition that a cluster does not have.
    async fn equal_ranges(
        &self,
        mut partitions: BTreeSet<TopicPartition>,
    ) -> Result<BTreeMap<TopicPartition, Range<i64>>, RoundError> {
        let MirrorContext {
            source,
            destination,
            request_timeout,
            ..
        } = self.context;
        let (old, new) = tokio::try_join!(
            source.refresh(Topics::All),
            destination.refresh(Topics::All)
        )
        .map_err(retriable)?;
        partitions.retain(|name| !lacks_partition(&old, name) && !lacks_partition(&new, name));

        let (old_logs, _) = logs(source, partitions.clone(), *request_timeout).await;
        let (new_logs, _) = logs(destination, partitions.clone(), *request_timeout).await;
        self.context.upstream.catch_up(source).await;

        let unread =
            |name: &TopicPartition| retriable(format!("the logs of {name} cannot be compared yet"));
        let mut ranges = BTreeMap::new();
        let mut comparisons = Vec::new();
        let mut copied_ends = BTreeMap::new();
        let mut by_topic = BTreeMap::new();
        for name in partitions {
            let (old_log, new_log) = old_logs
                .get(&name)
                .zip(new_logs.get(&name))
                .ok_or_else(|| unread(&name))?;
            let listings = BySide {
                source: &*old,
                destination: &*new,
            };
            let of_topic = by_topic
                .entry(Arc::clone(&name.topic))
                .or_insert_with(|| self.recorded_equality(&name.topic, listings));
            let recorded = of_topic
                .remove(&name.partition)
                .ok_or_else(|| unread(&name))?;

            if recorded.is_copied_back {
                copied_ends.insert(name.clone(), *old_log.end().min(new_log.end()));
                comparisons.push(LastRecordCheck {
                    original: log_at(destination, &name),
                    copy: log_at(source, &name),
                    range: old_log.clone(),
                });
            }
            ranges.insert(name, *new_log.start()..recorded.end.min(*new_log.end()));
        }

        // A running reverse mirror does not prove that the logs are equal. A producer may still
        // write to the old cluster by mistake, and the mirror notices that only at its next append.
        // So the last records are compared.
        let mismatches = compare_all(comparisons).await;
        for (name, range) in &mut ranges {
            match (mismatches.get(name), copied_ends.get(name)) {
                (Some(Mismatch::Unknown), _) => return Err(unread(name)),
                (None, Some(end)) => range.end = *end,
                (Some(Mismatch::Differs), _) | (None, None) => {}
            }
        }
        Ok(ranges)
    }

    /// Returns, for each partition of the topic, how far both logs are equal according to the state
    /// topics.
    fn recorded_equality(
        &self,
        topic: &Arc<str>,
        listings: BySide<&Metadata>,
    ) -> BTreeMap<i32, Equality> {
        let MirrorContext {
            mirror,
            states,
            destination,
            ..
        } = self.context;
        let ids = listings.map(|listing| listing.id_of(topic).unwrap_or_default());
        let count = listings
            .source
            .topics
            .get(topic)
            .map_or(0, |listed| listed.partitions.len());
        let count = i32::try_from(count).unwrap_or(0);
        let cluster_id = destination.cluster_id();
        let successors = self.context.upstream.successors(
            mirror,
            states.model(),
            cluster_id.as_ref(),
            topic,
            ids,
            count,
        );

        let partitions = (0..).zip(successors).map(|(index, successor)| {
            let switched_at =
                states
                    .model()
                    .switched_at(mirror, &TopicPartition::of(topic, index), ids);
            let end = match successor {
                Successor::NotMirroring(equal_end) => equal_end,
                Successor::Unseen | Successor::Mirrors => switched_at.unwrap_or(0),
                Successor::HasReturned => 0,
            };
            (
                index,
                Equality {
                    end,
                    is_copied_back: successor == Successor::Mirrors,
                },
            )
        });
        partitions.collect()
    }

    /// Commits the offsets on the new cluster. They are first stored in the state topic as
    /// truemirror's own, so that a later switch can replace them with further progress.
    async fn commit(&self, consumer_offsets: OffsetsByGroup) -> Result<(), RoundError> {
        if consumer_offsets.is_empty() {
            return Ok(());
        }

        let context = self.context;
        let mut records = RoundRecords::read(context).await.map_err(retriable)?;
        records
            .write(own_records(&records, &consumer_offsets))
            .await
            .map_err(retriable)?;

        let mut stats = RoundStats::default();
        let groups = consumer_offsets.len();
        commit(
            context,
            consumer_offsets,
            CommitLanes::SHARED,
            &self.on_new,
            &self.shares,
            &mut OurOffsets::new(),
            &mut stats,
        )
        .await;
        stats.outcome()?;
        if let Some(reason) = stats.deferred {
            return Err(retriable(reason));
        }

        info!(mirror = %context.mirror, groups, "consumer offsets synced for topics that moved \
                                                 earlier");
        Ok(())
    }

    fn warning(&self, cause: LeftOut, omitted: Omitted) -> String {
        let MirrorContext {
            mirror,
            source,
            destination,
            ..
        } = self.context;
        let groups: Vec<_> = omitted.groups.iter().map(|group| in_prose(group)).collect();
        info!(%mirror, ?groups, cause = cause.in_words(), "groups keep their offsets in moved topics");

        format!(
            "the offsets of group {} for {} are higher on {} than on {}, and were not synced \
             because {}. The group may reprocess records; compare its offsets with: truemirror \
             describe --groups",
            abridged(&groups, NAMED_GROUPS),
            abridged(&Vec::from_iter(omitted.topics), NAMED_TOPICS),
            source.name(),
            destination.name(),
            cause.in_words()
        )
    }
}

/// What the state topics say about how far both logs of a partition are equal.
struct Equality {
    /// Both logs are equal below this offset.
    end: i64,
    /// True if a reverse mirror is running, which extends the equal part beyond `end`.
    is_copied_back: bool,
}

fn own_records(records: &RoundRecords, consumer_offsets: &OffsetsByGroup) -> Vec<Change> {
    let mut changes = Vec::new();
    for (group, offsets) in consumer_offsets {
        for (topic, offsets) in by_topic(offsets) {
            let mut own = own_offsets(&records.all, &topic, group)
                .cloned()
                .unwrap_or_default();
            own.offsets.extend(offsets);
            changes.push((
                group_offsets_key(&topic, group),
                Some(GroupValue::Commits(own)),
            ));
        }
    }
    changes
}
