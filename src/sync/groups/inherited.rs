//! Corrects *inherited* consumer offsets: those that the destination has from before the direction
//! of mirroring changed, or from before a repair. It rewinds a group that consumed records which
//! the log no longer has, and restores the offsets that Kafka deleted with a recreated topic.
//!
//! For each group and topic, truemirror keeps a state record. The offsets that the group must be
//! moved to are stored there as its *limits*.
//!
//! It ignores the group filter and does not read the source, because any group on the destination
//! could skip records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::{StreamExt, stream};
use tracing::{info, warn};
use truemirror_coordinator::Unavailable;
use truemirror_domain::groups::GroupKind;
use truemirror_domain::groups::repairs::{lost_offset, step_towards};
use truemirror_domain::state_topic::group_records::{
    GroupKey, GroupRecords, GroupValue, OffsetsByPartition, OwnCommits, all_recorded_offsets,
    group_offsets_key, inherited_topics, own_offsets,
};
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::types::{BrokerId, TopicPartition};
use truemirror_kafka::cluster::tools::{in_prose, quoted};
use truemirror_kafka::consumer_groups::commit_lanes::CommitLane;
use truemirror_kafka::consumer_groups::listing::GroupListing;
use truemirror_kafka::consumer_groups::offsets::{
    Committed, GroupCallError, Logs, commit_at, is_retriable_group_error, logs, refuses_for_members,
};
use truemirror_wire::error_code::ErrorCode;

use super::offsets::{COMMITS_AT_ONCE, Offsets, OffsetsByGroup, by_topic, commit_of};
use super::read::read_destination;
use super::records::{Change, RoundRecords};
use super::stats::RoundStats;
use crate::jobs::context::MirrorContext;

/// A group at the destination.
struct Group {
    coordinator: BrokerId,
    kind: GroupKind,
    offsets: Offsets,
}

/// The groups of the destination.
struct Groups {
    by_name: BTreeMap<Arc<str>, Group>,
    /// False if a broker did not respond, or the offsets of a group could not be read.
    is_complete: bool,
}

/// A group that must be rewound in a topic, because its state record has limits.
struct Rewind {
    topic: Arc<str>,
    group: Arc<str>,
    record: OwnCommits,
    /// The offsets to commit in this run of the offset sync.
    consumer_offsets: Offsets,
    progress: Progress,
    /// A consumer has committed in one of these partitions since the repair.
    has_resumed: bool,
}

/// How close the chosen offsets bring a group to its limits. The progress of a topic is the highest
/// variant among its partitions.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Progress {
    Complete,
    /// The recreated log has not been mirrored up to the group's limit yet. Meanwhile the group
    /// gets the log end offset, at which it skips nothing.
    AwaitsCopy,
    /// The group may be missing an offset, because the start and end of a log could not be read.
    Unknown,
}

impl Rewind {
    /// Returns the partitions in which the group's offset was deleted along with the topic.
    fn lost_partitions(&self, offsets: &Offsets) -> Vec<TopicPartition> {
        let partitions = self.record.limits.keys();
        let names = partitions.map(|partition| TopicPartition::of(&self.topic, *partition));
        let is_lost = |name: &TopicPartition| {
            let current = offsets.get(name).map(|commit| commit.offset);
            lost_offset(&self.record, name.partition, current).is_some()
        };
        names.filter(is_lost).collect()
    }

    /// Chooses the offsets that move the group to its limits, and adds them to its state record.
    fn choose_offsets(&mut self, group: &Group, logs: &Logs, desired: DesiredState) {
        for (partition, limit) in self.record.limits.clone() {
            let name = TopicPartition::of(&self.topic, partition);
            let current = group.offsets.get(&name).map(|commit| commit.offset);

            self.has_resumed |= current.is_some_and(|offset| !self.record.has(partition, offset));

            let offset = match (lost_offset(&self.record, partition, current), current) {
                (Some(goal), _) => self.restore(&name, goal, current, logs, desired),
                (None, Some(current)) if current > limit || group.kind == GroupKind::Share => {
                    Some(current.min(limit))
                }
                (None, _) => None,
            };
            if let Some(offset) = offset {
                self.consumer_offsets.insert(name, commit_of(offset));
            }
        }
    }

    /// Returns the next offset to commit while a recreated log grows back to `goal`, the offset
    /// that the group lost.
    fn restore(
        &mut self,
        name: &TopicPartition,
        goal: i64,
        current: Option<i64>,
        logs: &Logs,
        desired: DesiredState,
    ) -> Option<i64> {
        let Some(log) = logs.get(name) else {
            self.progress = Progress::Unknown;
            return None;
        };

        // Once mirroring has stopped, clients may have appended to the topic, so its end offset
        // does not show how far it was mirrored.
        let is_stopped = desired == DesiredState::Stopped;
        let mut safe = log.clone();
        if is_stopped {
            safe = *log.start()..=current.unwrap_or(0);
        }

        let offset = step_towards(goal, &mut self.record, name.partition, current, &safe);
        if offset < goal && !is_stopped {
            self.progress = self.progress.max(Progress::AwaitsCopy);
        }
        (Some(offset) != current).then_some(offset)
    }

    fn change(&self) -> Change {
        let value = GroupValue::Commits(self.record.clone());
        (group_offsets_key(&self.topic, &self.group), Some(value))
    }
}

/// Returns true if mirroring of the topic has stopped, and truemirror now leaves its consumer
/// offsets to the clients. That is not yet so while new source partitions are being mirrored before
/// the stop, because the final offset sync is still to come.
pub(super) fn is_given_back(record: &TopicValue) -> bool {
    record.desired == DesiredState::Stopped
        && (record.last_round_made || (record.stop_adds.is_none() && !record.is_to_be_given_back()))
}

/// Returns the topics whose inherited offsets can be processed now, each with its log end offsets
/// from when mirroring started.
pub(super) fn due(
    context: &MirrorContext,
    records: &GroupRecords,
) -> BTreeMap<Arc<str>, OffsetsByPartition> {
    let mut topics = inherited_topics(records);
    // It is too early to rewind groups during a repair, because they can still read the records
    // that are about to be removed.
    topics.retain(|topic, _| !context.is_recreating(topic));
    topics
}

/// Writes state records for the inherited offsets, and rewinds groups. Returns false if there was
/// nothing to do.
pub(super) async fn take_over(
    context: &MirrorContext,
    records: &mut RoundRecords,
    stats: &mut RoundStats,
) -> Result<bool, Unavailable> {
    let topics = due(context, &records.all);
    let waiting: BTreeSet<Arc<str>> = rewinds(context, &records.all)
        .into_iter()
        .map(|rewind| rewind.group)
        .collect();
    if topics.is_empty() && waiting.is_empty() {
        return Ok(false);
    }

    // While a topic's inherited offsets are unprocessed, all groups are read, because any of them
    // can have offsets in it.
    let is_needed = |group: &str| !topics.is_empty() || waiting.contains(group);
    let groups = read_groups(context, is_needed, &records.groups(), stats).await;

    let inherited = inherit(&records.all, &topics, &groups);
    records.write(inherited).await?;

    move_back(context, records, groups, stats).await?;
    Ok(true)
}

/// Clears the limits of groups that are only waiting for a log to grow, if they have offsets in
/// `at_source`. Normal offset sync advances them from then on.
///
/// The exception is a group that has kept running on this destination after a planned switch moved
/// its topic to the source. It keeps its limits, because its offset on the source is only the one
/// that the switch copied there, and does not show its progress since.
pub(super) async fn leave_to_offset_sync(
    context: &MirrorContext,
    records: &mut RoundRecords,
    at_source: &OffsetsByGroup,
) -> Result<(), Unavailable> {
    if records.awaiting_copy.is_empty() {
        return Ok(());
    }

    let pairing = context.states.pairing(&context.mirror);
    let pair = pairing
        .as_deref()
        .and_then(|pairing| pairing.records().migrating_pair());
    let is_synced = |group: &Arc<str>, name: &TopicPartition, offset: i64| {
        pair.as_ref()
            .is_none_or(|pair| !pair.has_copied(group, name, offset))
    };

    let mut changes = Vec::new();
    for key in &records.awaiting_copy {
        if let GroupKey::Commits { topic, group } = key
            && let Some(offsets) = at_source.get(group)
            && let Some(record) = own_offsets(&records.all, topic, group)
        {
            // The offset sync commits nothing for a group in a topic where it has limits. So if one
            // partition is to be synced, the limits of all partitions are cleared. The others keep
            // their current offsets, at which they skip nothing.
            let mut of_topic = offsets.iter().filter(|(name, _)| name.topic == *topic);
            if of_topic.any(|(name, committed)| is_synced(group, name, committed.offset)) {
                let mut record = record.clone();
                record.limits.clear();
                changes.push((key.clone(), Some(GroupValue::Commits(record))));
            }
        }
    }
    records.write(changes).await
}

/// Returns the groups that must be rewound, except in topics that are still being repaired.
fn rewinds(context: &MirrorContext, records: &GroupRecords) -> Vec<Rewind> {
    all_recorded_offsets(records)
        .filter(|(topic, _, own)| !own.limits.is_empty() && !context.is_recreating(topic))
        .map(|(topic, group, own)| Rewind {
            topic: Arc::clone(topic),
            group: Arc::clone(group),
            record: own.clone(),
            consumer_offsets: Offsets::new(),
            progress: Progress::Complete,
            has_resumed: false,
        })
        .collect()
}

/// Reads groups of the destination with their offsets.
async fn read_groups(
    context: &MirrorContext,
    is_needed: impl Fn(&str) -> bool + Send + Sync,
    known: &BTreeSet<Arc<str>>,
    stats: &mut RoundStats,
) -> Groups {
    let failed_before = stats.failed;
    let listing = GroupListing::read(
        &context.destination,
        &is_needed,
        known,
        context.request_timeout,
    )
    .await;
    stats.note_coverage(&context.destination, &listing.coverage);
    stats.note_unread_groups(&context.destination, &listing.by_broker);

    let mut by_name = BTreeMap::new();
    for (broker, response) in listing.by_broker {
        let response = response.unwrap_or_default();
        for (name, offsets) in response.offsets {
            let Ok(offsets) = offsets else { continue };
            let group = Group {
                coordinator: broker,
                kind: if response.shares.contains(&name) {
                    GroupKind::Share
                } else {
                    GroupKind::Consumer
                },
                offsets,
            };
            by_name.insert(name, group);
        }
    }

    let is_complete = stats.failed == failed_before;
    Groups {
        by_name,
        is_complete,
    }
}

/// Returns a state record for each group with offsets in these topics. Once all groups are known,
/// the last changes remove the `Inherited` state records that mark the topics as unprocessed.
fn inherit(
    records: &GroupRecords,
    topics: &BTreeMap<Arc<str>, OffsetsByPartition>,
    groups: &Groups,
) -> Vec<Change> {
    let mut changes = Vec::new();
    for (name, group) in &groups.by_name {
        for (topic, offsets) in by_topic(&group.offsets) {
            let Some(ends) = topics.get(&topic) else {
                continue;
            };

            // An existing state record is written again, because the topic may have been marked as
            // `Inherited` a second time, with the same end offsets.
            let own = own_offsets(records, &topic, name)
                .cloned()
                .unwrap_or_else(|| {
                    let mut own = OwnCommits::inherited(offsets, ends);
                    // A share group also remembers acknowledged records after its start offset, and
                    // forgets them when that offset is set. So it gets limits in all partitions,
                    // which makes sure that its offsets are set.
                    if group.kind == GroupKind::Share {
                        own.limits.clone_from(ends);
                    }
                    own
                });
            changes.push((
                group_offsets_key(&topic, name),
                Some(GroupValue::Commits(own)),
            ));
        }
    }

    if groups.is_complete {
        let done = topics.keys().cloned();
        changes.extend(done.map(|topic| (GroupKey::Inherited { topic }, None)));
    }
    changes
}

/// Adds the groups that lost their offsets and that the brokers no longer list. Kafka drops a group
/// along with its last offset.
async fn find_forgotten(
    context: &MirrorContext,
    due: &[Rewind],
    groups: &mut Groups,
    stats: &mut RoundStats,
) {
    let forgotten = due.iter().filter(|rewind| {
        !groups.by_name.contains_key(&rewind.group)
            && !rewind.lost_partitions(&Offsets::new()).is_empty()
    });
    let names: BTreeSet<_> = forgotten.map(|rewind| Arc::clone(&rewind.group)).collect();
    let names = Vec::from_iter(names);

    let found = read_destination(context, &names, &BTreeSet::new(), stats).await;
    groups.is_complete &= found.len() == names.len();
    for (name, found) in found {
        let group = Group {
            coordinator: found.coordinator,
            kind: GroupKind::Consumer,
            offsets: found.offsets,
        };
        groups.by_name.insert(name, group);
    }
}

/// Chooses the offsets for the groups that have limits.
async fn plan_rewinds(
    context: &MirrorContext,
    records: &GroupRecords,
    groups: &mut Groups,
    stats: &mut RoundStats,
) -> Vec<Rewind> {
    let mut due = rewinds(context, records);
    find_forgotten(context, &due, groups, stats).await;
    // If not all groups could be read, a missing group may still exist. Skip it, so that it keeps
    // its limits.
    due.retain(|rewind| groups.is_complete || groups.by_name.contains_key(&rewind.group));

    let mut lost = BTreeSet::new();
    for rewind in &due {
        if let Some(group) = groups.by_name.get(&rewind.group) {
            lost.extend(rewind.lost_partitions(&group.offsets));
        }
    }
    let (logs, _) = logs(&context.destination, lost.clone(), context.request_timeout).await;
    if let Some(name) = lost.iter().find(|name| !logs.contains_key(*name)) {
        context.destination.request_refresh();
        stats.note_retriable(format!(
            "the destination did not report the end offset of {name}"
        ));
    }

    // The topic states are read after the log end offsets. So if a topic is still mirrored now,
    // those offsets cover only mirrored records, and none that clients wrote.
    let model = context.states.model();
    for rewind in &mut due {
        if let Some(group) = groups.by_name.get(&rewind.group) {
            let record = model.topic(&context.mirror, &rewind.topic);
            let desired = record.map_or(DesiredState::Stopped, |record| record.desired);
            rewind.choose_offsets(group, &logs, desired);
        }
    }
    due
}

/// Moves the groups that have limits, and removes the limits that they have reached.
async fn move_back(
    context: &MirrorContext,
    records: &mut RoundRecords,
    mut groups: Groups,
    stats: &mut RoundStats,
) -> Result<(), Unavailable> {
    let due = plan_rewinds(context, &records.all, &mut groups, stats).await;
    let mut intended: Vec<Change> = due.iter().map(Rewind::change).collect();
    intended.retain(|(key, value)| records.all.get(key) != value.as_ref());
    records.write(intended).await?;

    let groups = &groups;
    let sent = stream::iter(due).map(|rewind| async move {
        let Some(group) = groups.by_name.get(&rewind.group) else {
            return (rewind, Ok(Vec::new()));
        };
        let responses = commit_at(
            &context.destination,
            group.coordinator,
            CommitLane::SHARED,
            &rewind.group,
            group.kind,
            &rewind.consumer_offsets,
            context.request_timeout,
        )
        .await;
        (rewind, responses)
    });
    let outcomes: Vec<_> = sent.buffered(COMMITS_AT_ONCE).collect().await;

    let mut changes = Vec::new();
    for (mut rewind, responses) in outcomes {
        if !is_settled(context, &rewind, responses, stats) {
            continue;
        }
        match rewind.progress {
            Progress::Complete => {
                rewind.record.limits.clear();
                changes.push(rewind.change());
            }
            Progress::AwaitsCopy => {
                let key = group_offsets_key(&rewind.topic, &rewind.group);
                records.awaiting_copy.push(key);
            }
            Progress::Unknown => {}
        }
    }
    records.write(changes).await
}

/// Reports the responses to a group's offset commit. Returns false if the next run of the offset
/// sync must commit again.
fn is_settled(
    context: &MirrorContext,
    rewind: &Rewind,
    responses: Result<Vec<(TopicPartition, ErrorCode)>, GroupCallError>,
    stats: &mut RoundStats,
) -> bool {
    let group = &*rewind.group;
    let responses: BTreeMap<_, _> = match responses {
        Ok(responses) => responses.into_iter().collect(),
        Err(error) => {
            stats.unreached(
                &format!("offset commit for group {}", in_prose(group)),
                &error,
            );
            return false;
        }
    };

    let mut is_settled = true;
    for (name, Committed { offset, .. }) in &rewind.consumer_offsets {
        let mirror = &context.mirror;
        let topic = &name.topic;
        let partition = name.partition;
        let code = responses.get(name).copied();
        let code = code.unwrap_or(ErrorCode::REQUEST_TIMED_OUT);

        if code.is_none() {
            stats.committed += 1;
            info!(
                %mirror, group, %topic, partition, offset,
                "group rewound to the point where the clusters diverged"
            );
            continue;
        }

        let what = format!(
            "group {} may skip records of {name} from offset {offset} onward, because it consumed \
             records there that the destination no longer has; truemirror cannot rewind it",
            in_prose(group)
        );
        let record = context.record(topic);
        // A group with members rejects the commit. After a failover those may be dead members whose
        // sessions are about to expire, so a retry is worthwhile. But once consumers have resumed,
        // a retry would succeed only at their next shutdown, and that rewind would come as a
        // surprise.
        let is_worth_retry =
            is_retriable_group_error(code) || (refuses_for_members(code) && !rewind.has_resumed);
        if !is_worth_retry && record.as_ref().is_some_and(is_given_back) {
            warn!(
                %mirror, %code,
                "{what}. The topic is stopped, so truemirror does not retry: reset the group with \
                 {} --reset-offsets --group {} --topic {} --to-offset {offset} --execute",
                context.destination.tools().command("kafka-consumer-groups.sh"),
                quoted(group),
                quoted(&format!("{topic}:{partition}"))
            );
            continue;
        }

        is_settled = false;
        if refuses_for_members(code) {
            stats.note_members(format!(
                "{what} while it has active members: stop its consumers on {}, and wait for their \
                 session timeout",
                context.destination.name()
            ));
        } else {
            stats.of_group(&context.destination, group, &what, code);
        }
    }
    is_settled
}
