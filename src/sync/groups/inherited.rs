//! Takes over the commits that the destination has from before a copy: after a truncation, and on
//! the way back. Moves a group back if it has read records that the log does not have any more.
//! Must not read the source, nor apply the filter of groups: every group of the destination would
//! skip records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::{StreamExt, stream};
use tracing::{info, warn};
use truemirror_coordinator::Unavailable;
use truemirror_domain::groups::GroupKind;
use truemirror_domain::state_topic::group_records::{
    GroupKey, GroupRecords, GroupValue, OffsetsByPartition, OwnCommits, all_commits, commits_key,
    inherited_topics, own_commits,
};
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::types::{BrokerId, TopicPartition};
use truemirror_kafka::cluster::tools::{in_prose, quoted};
use truemirror_kafka::consumer_groups::offsets::{
    Committed, GroupCallError, commit_at, is_retriable_group_error, refuses_for_members,
};
use truemirror_wire::error_code::ErrorCode;

use super::offsets::{COMMITS_AT_ONCE, Offsets, by_topic};
use super::read::read_all;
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
    /// False if a broker or a group has not responded.
    is_complete: bool,
}

/// A group that must go back in a topic: its record has limits.
struct Rewind {
    topic: Arc<str>,
    group: Arc<str>,
    record: OwnCommits,
}

/// True while truemirror truncates the topic. Its groups can still read the records that are to be
/// removed.
fn is_being_cut(context: &MirrorContext, topic: &Arc<str>) -> bool {
    let record = context.states.model().topic(&context.mirror, topic);
    record.is_some_and(|record| record.recreating.is_some())
}

/// True for a topic that was stopped, and whose offsets belong to its clients. A stop that still
/// adds partitions has its last round ahead.
pub(super) fn is_given_back(record: &TopicValue) -> bool {
    record.desired == DesiredState::Stopped
        && (record.last_round_made || (record.stop_adds.is_none() && !record.is_to_be_given_back()))
}

/// The topics whose commits can be taken over now, each with the ends of its logs at the start of
/// the copy.
pub(super) fn due(
    context: &MirrorContext,
    records: &GroupRecords,
) -> BTreeMap<Arc<str>, OffsetsByPartition> {
    let mut topics = inherited_topics(records);
    topics.retain(|topic, _| !is_being_cut(context, topic));
    topics
}

/// Records the inherited commits, and moves groups back. Returns false if there was nothing to do.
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

    // Any group can have commits in an inherited topic.
    let is_needed = |group: &str| !topics.is_empty() || waiting.contains(group);
    let groups = read_groups(context, is_needed, stats).await;

    let inherited = inherit(&records.all, &topics, &groups);
    records.write(inherited).await?;

    let moved = move_back(context, &records.all, &groups, stats).await;
    records.write(moved).await?;
    Ok(true)
}

/// The groups that must go back, except in topics whose truncation is not over.
fn rewinds(context: &MirrorContext, records: &GroupRecords) -> Vec<Rewind> {
    all_commits(records)
        .filter(|(topic, _, own)| !own.limits.is_empty() && !is_being_cut(context, topic))
        .map(|(topic, group, own)| Rewind {
            topic: Arc::clone(topic),
            group: Arc::clone(group),
            record: own.clone(),
        })
        .collect()
}

/// Reads groups of the destination with their offsets.
async fn read_groups(
    context: &MirrorContext,
    is_needed: impl Fn(&str) -> bool + Send + Sync,
    stats: &mut RoundStats,
) -> Groups {
    let responses = read_all(&context.destination, is_needed, context.request_timeout).await;
    let has_brokers = !responses.is_empty();

    let mut by_name = BTreeMap::new();
    let failed_before = stats.failed;
    for (broker, response) in responses {
        let response = response.unwrap_or_else(|error| {
            stats.unreached(&format!("groups of destination broker {broker}"), &error);
            Default::default()
        });
        for (name, offsets) in response.offsets {
            match offsets {
                Ok(offsets) => {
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
                Err(code) => {
                    let what = format!("group {} at the destination", in_prose(&name));
                    stats.of_group(&context.destination, &name, &what, code);
                }
            }
        }
    }

    let is_complete = has_brokers && stats.failed == failed_before;
    Groups {
        by_name,
        is_complete,
    }
}

/// A record for each group with commits in these topics. The record of a topic goes last, when all
/// groups are known.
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

            // A known record is written again: the topic can have been inherited once more since,
            // with the same ends.
            let own = own_commits(records, &topic, name)
                .cloned()
                .unwrap_or_else(|| {
                    let mut own = OwnCommits::inherited(offsets, ends);
                    // A share group also remembers acknowledged records behind its start offset. It
                    // forgets them when the offset is set.
                    if group.kind == GroupKind::Share {
                        own.limits.clone_from(ends);
                    }
                    own
                });
            changes.push((commits_key(&topic, name), Some(GroupValue::Commits(own))));
        }
    }

    if groups.is_complete {
        let done = topics.keys().cloned();
        changes.extend(done.map(|topic| (GroupKey::Inherited { topic }, None)));
    }
    changes
}

/// The commits that move a group back to its limits in a topic.
fn rewinding_commits(group: &Group, topic: &Arc<str>, limits: &OffsetsByPartition) -> Offsets {
    let commits = limits.iter().filter_map(|(partition, limit)| {
        let name = TopicPartition::new(topic, *partition);
        let current = group.offsets.get(&name)?.offset;
        let commit = Committed {
            offset: current.min(*limit),
            metadata: "".into(),
        };
        (current > *limit || group.kind == GroupKind::Share).then_some((name, commit))
    });
    commits.collect()
}

/// Moves the groups back that have limits. Returns the records of the groups that need not go back
/// any more.
async fn move_back(
    context: &MirrorContext,
    records: &GroupRecords,
    groups: &Groups,
    stats: &mut RoundStats,
) -> Vec<Change> {
    let mut due = rewinds(context, records);
    // A group that is missing from an incomplete listing may still exist, and keeps its limits.
    due.retain(|rewind| groups.is_complete || groups.by_name.contains_key(&rewind.group));

    let sent = stream::iter(due).map(|rewind| async move {
        let Some(group) = groups.by_name.get(&rewind.group) else {
            return (rewind, Offsets::new(), Ok(Vec::new()));
        };
        let commits = rewinding_commits(group, &rewind.topic, &rewind.record.limits);
        let limit = context.request_timeout;
        let responses = commit_at(
            &context.destination,
            group.coordinator,
            &rewind.group,
            group.kind,
            &commits,
            limit,
        )
        .await;
        (rewind, commits, responses)
    });
    let outcomes: Vec<_> = sent.buffered(COMMITS_AT_ONCE).collect().await;

    let mut changes = Vec::new();
    for (mut rewind, commits, responses) in outcomes {
        if is_settled(context, &rewind.group, &commits, responses, stats) {
            rewind.record.limits.clear();
            let key = commits_key(&rewind.topic, &rewind.group);
            changes.push((key, Some(GroupValue::Commits(rewind.record))));
        }
    }
    changes
}

/// Reports the responses to the commits of a group. False if the next round must commit again.
fn is_settled(
    context: &MirrorContext,
    group: &str,
    commits: &Offsets,
    responses: Result<Vec<(TopicPartition, ErrorCode)>, GroupCallError>,
    stats: &mut RoundStats,
) -> bool {
    let responses: BTreeMap<_, _> = match responses {
        Ok(responses) => responses.into_iter().collect(),
        Err(error) => {
            stats.unreached(&format!("commit for group {}", in_prose(group)), &error);
            return false;
        }
    };

    let mut is_settled = true;
    for (name, Committed { offset, .. }) in commits {
        let mirror = &context.mirror;
        let topic = &name.topic;
        let partition = name.partition;
        let code = responses.get(name).copied();
        let code = code.unwrap_or(ErrorCode::REQUEST_TIMED_OUT);

        if code.is_none() {
            stats.committed += 1;
            info!(
                %mirror, group, %topic, partition, offset,
                "group moved back to the end of the common records: it reads the records of the \
                 source from there"
            );
            continue;
        }

        let what = format!(
            "group {} can skip records of {name} from offset {offset} on, because it has read \
             records there that the destination no longer has; truemirror cannot move it back",
            in_prose(group)
        );
        let record = context.states.model().topic(mirror, topic);
        if !is_retriable_group_error(code) && record.as_ref().is_some_and(is_given_back) {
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
            let message =
                format!("{what} while it has members: stop its consumers at the destination");
            stats.note_lasting(message);
        } else {
            stats.of_group(&context.destination, group, &what, code);
        }
    }
    is_settled
}
