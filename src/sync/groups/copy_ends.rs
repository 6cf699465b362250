//! A consumer offset is synced only after the records written before it have been mirrored. This
//! file reads the log positions for that: the marks, and how far each partition has been mirrored
//! to the destination (its *copy end*). `commit_wait` decides which offsets wait.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::repeat;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, timeout};
use truemirror_domain::groups::marks::Marks;
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_domain::state_topic::values::PartitionValue;
use truemirror_domain::types::TopicPartition;
use truemirror_domain::types::{BrokerId, LeaderEpoch};
use truemirror_kafka::cluster::{Cluster, Lane, Topics};
use truemirror_kafka::offsets::OffsetKind;
use truemirror_kafka::offsets::PartitionError;
use truemirror_kafka::offsets::log_ends::{EndsError, EndsResult, InEpoch};
use truemirror_kafka::offsets::log_ends::{LogEnds, by_leader};
use truemirror_wire::error_code::ErrorCode;

use super::confirmed_ends::ConfirmedEnds;
use super::scope::receives_records;
use crate::jobs::context::MirrorContext;

/// The longest that an unresponsive broker may delay offsets that do not depend on it.
const BROKER_TIMEOUT: Duration = Duration::from_secs(3);

/// The state of a partition, as far as it matters to the marks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CopyState {
    /// Records are being mirrored. `first_end` is the source's end offset when mirroring began, so
    /// the initial copy ends there.
    Running {
        first_end: i64,
    },
    /// The partition was just added to a topic that is being mirrored, or would be the next one.
    /// Nothing of it is mirrored yet.
    Added,
    /// The partition is PAUSED or FAILED, or the copy of its topic has not begun.
    Halted,
    /// Mirroring of the topic is being stopped, and its log can still grow beyond `copied_end`.
    Stopping {
        copied_end: i64,
    },
    Stopped {
        copied_end: i64,
    },
}

pub(super) type CopyStates = BTreeMap<TopicPartition, CopyState>;

/// The states of all partitions of the mirror, except those of the `left_out` topics.
pub(super) fn copy_states(context: &MirrorContext, left_out: &BTreeSet<Arc<str>>) -> CopyStates {
    let model = context.states.model();
    let mirror = &context.mirror;
    let mut desired_states = model.pick_topics(mirror, |topic| Some(topic.desired));
    desired_states.retain(|topic, _| !left_out.contains(topic));
    let first_ends = model.first_ends(mirror);
    let first_counts = model.pick_topics(mirror, |topic| topic.first_partitions);
    let is_added =
        |topic: &Arc<str>, index| first_counts.get(topic).is_some_and(|count| index >= *count);

    let mut states = CopyStates::new();
    for (key, value) in model.partitions_of(mirror) {
        let TopicPartition { topic, partition } = &key.partition;
        if left_out.contains(topic) {
            continue;
        }

        let state = match desired_states.get(topic) {
            Some(DesiredState::Stopped) if value.state == PartitionState::Stopped => {
                let copied_end = recorded_end(context, &key);
                CopyState::Stopped { copied_end }
            }
            Some(DesiredState::Stopped) => {
                let copied_end = model.history(&key).map_or(0, |turn| turn.copied_end);
                CopyState::Stopping { copied_end }
            }
            Some(DesiredState::Mirroring) | None if receives_records(&value) => {
                let first_end = first_ends.get(topic).and_then(|ends| ends.get(partition));
                let first_end = first_end.copied().unwrap_or(0);
                CopyState::Running { first_end }
            }
            Some(DesiredState::Mirroring) if is_starting(&value) && is_added(topic, *partition) => {
                continue;
            }
            Some(DesiredState::Mirroring | DesiredState::Paused) | None => CopyState::Halted,
        };
        states.insert(key.partition, state);
    }

    // The source can have partitions that the state topic does not list yet, and even some that its
    // last metadata lacks. The next index stands for those.
    let at_source = context.source.leaders();
    for (topic, known) in &at_source.topics {
        if !desired_states.contains_key(topic) {
            continue;
        }

        let first = states.get(&TopicPartition::of(topic, 0));
        let is_running = matches!(first, Some(CopyState::Running { .. }));
        let indexes = known.partitions.keys().copied();
        let next = known
            .partitions
            .keys()
            .last()
            .map(|last| last.saturating_add(1));
        for index in indexes.chain(next.filter(|_| is_running)) {
            let state = if is_running {
                CopyState::Added
            } else {
                CopyState::Halted
            };
            states
                .entry(TopicPartition::of(topic, index))
                .or_insert(state);
        }
    }
    states
}

fn is_starting(partition: &PartitionValue) -> bool {
    matches!(
        partition.state,
        PartitionState::Unknown | PartitionState::LogTruncation
    )
}

/// Returns the end of the mirrored records in a partition whose mirroring has stopped. Its log can
/// be longer, because of the control record that truemirror writes when it stops, and records
/// written by clients.
fn recorded_end(context: &MirrorContext, key: &MirrorPartition) -> i64 {
    let model = context.states.model();
    let of_history = model.history(key).map(|turn| turn.copied_end);

    // `history` is stored only for topics that have a topic ID. For the others, use the offset that
    // was stored when mirroring stopped.
    let of_stop = || Some(model.last_mirror(key)?.last_mirror_offset);
    of_history.or_else(of_stop).unwrap_or(0)
}

/// Reads the source's log end offsets that `marks` is missing. Returns false if the source did not
/// return all of them.
pub(super) async fn read_marks(
    context: &MirrorContext,
    states: &CopyStates,
    marks: &mut Marks<Instant>,
) -> bool {
    let is_needed = |name: &&TopicPartition| states.get(*name) != Some(&CopyState::Halted);
    let unread: Vec<_> = marks.unread().filter(is_needed).cloned().collect();

    let known = context.source.leaders();

    // A partition that the source does not have holds no records to wait for.
    let (absent, mut ends) = tokio::join!(
        absent_partitions(&context.source, &unread),
        read_ends(&context.source, &unread, OffsetKind::LogEnd)
    );

    // The search for absent partitions may have found the leaders of others.
    let mut rest = unread.clone();
    rest.retain(|name| {
        !ends.contains_key(name) && !absent.contains(name) && known.leader(name).is_none()
    });
    ends.extend(read_ends(&context.source, &rest, OffsetKind::LogEnd).await);
    ends.extend(absent.into_iter().map(|name| (name, 0)));

    for (name, end) in &ends {
        marks.set_log_end(name, *end);
    }
    ends.len() == unread.len()
}

/// Looks up the partitions without a known leader, and returns those that the cluster lacks.
async fn absent_partitions(
    cluster: &Cluster,
    names: &[TopicPartition],
) -> BTreeSet<TopicPartition> {
    let known = cluster.leaders();
    let mut unknown = names.to_vec();
    unknown.retain(|name| known.leader(name).is_none());

    let mut absent = unknown_to_brokers(cluster, &unknown).await;
    unknown.retain(|name| !absent.contains(name));
    if unknown.is_empty() {
        return absent;
    }

    let topics: BTreeSet<_> = unknown.iter().map(|name| Arc::clone(&name.topic)).collect();
    let refresh = cluster.refresh(Topics::Named(topics.into_iter().collect()));
    let Ok(Ok(metadata)) = timeout(BROKER_TIMEOUT, refresh).await else {
        return absent;
    };

    unknown.retain(|name| match metadata.topics.get(&name.topic) {
        Some(topic) if topic.error.is_none() => !topic.partitions.contains_key(&name.partition),
        _ => metadata.id_of(&name.topic).is_none(),
    });
    absent.extend(unknown);
    absent
}

/// Asks the leader of each topic's first partition for the offsets of these partitions, and returns
/// those that it has never heard of. Each round asks this about every topic, for which a Metadata
/// request would be too heavy.
async fn unknown_to_brokers(
    cluster: &Cluster,
    names: &[TopicPartition],
) -> BTreeSet<TopicPartition> {
    let known = cluster.leaders();
    let mut by_broker = BTreeMap::<_, Vec<_>>::new();
    for name in names {
        if let Some((broker, _)) = known.leader(&TopicPartition::of(&name.topic, 0)) {
            by_broker
                .entry(broker)
                .or_default()
                .push((name.clone(), LeaderEpoch::NONE));
        }
    }

    let results = ask_brokers(cluster, by_broker, OffsetKind::LogStart).await;
    let is_unknown = |result: &EndsResult<1>| {
        matches!(
            result,
            Err(EndsError::Partition(PartitionError::Refused { code, .. }))
                if *code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        )
    };
    results
        .into_iter()
        .filter(|(_, result)| is_unknown(result))
        .map(|(name, _)| name)
        .collect()
}

/// Tells `marks` how far its partitions have been mirrored, and refreshes `states`. Returns false
/// if the destination did not return all end offsets.
pub(super) async fn read_copy_ends(
    context: &MirrorContext,
    left_out: &BTreeSet<Arc<str>>,
    states: &mut CopyStates,
    confirmed_ends: &mut ConfirmedEnds,
    marks: &mut Marks<Instant>,
) -> bool {
    let is_running =
        |name: &&TopicPartition| matches!(states.get(*name), Some(CopyState::Running { .. }));
    let running: Vec<_> = marks.partitions().filter(is_running).cloned().collect();
    let mut ends = read_ends(&context.destination, &running, OffsetKind::HighWatermark).await;
    confirmed_ends.limit(context, &mut ends).await;

    // Read the states again, because mirroring may have begun to stop during the requests. The end
    // offset could then include truemirror's control record, which is not a mirrored record.
    let earlier = std::mem::replace(states, copy_states(context, left_out));

    // The offsets that wait may have output in a partition that has only now become known.
    if let Some(oldest) = marks.holders().map(|(_, read_at)| read_at).min() {
        for name in states.keys().filter(|name| !earlier.contains_key(*name)) {
            marks.expect(name, oldest);
        }
    }
    for (name, state) in &*states {
        match (*state, ends.get(name)) {
            (CopyState::Running { first_end }, Some(end)) if *end >= first_end => {
                marks.set_copy_end(name, *end);
            }
            (CopyState::Running { .. }, None) => {}
            (CopyState::Added, _) => marks.set_copy_end(name, 0),
            (CopyState::Running { .. } | CopyState::Halted, _) => marks.set_exempt(name),
            (CopyState::Stopping { copied_end } | CopyState::Stopped { copied_end }, _) => {
                marks.set_copy_end(name, copied_end);
            }
        }
    }
    ends.len() == running.len()
}

/// Reads an end offset of each partition. Leaves out a partition whose leader does not respond in
/// time.
async fn read_ends(
    cluster: &Cluster,
    names: &[TopicPartition],
    kind: OffsetKind,
) -> BTreeMap<TopicPartition, i64> {
    let results = ask_brokers(cluster, by_leader(cluster, names), kind).await;
    let asked = results.len();
    let ends: BTreeMap<_, _> = results
        .into_iter()
        .filter_map(|(name, result)| Some((name, result.ok().map(|[end]| end)?)))
        .collect();

    // A partition may be missing because its leader has changed.
    if ends.len() < asked {
        cluster.request_refresh();
    }
    ends
}

async fn ask_brokers(
    cluster: &Cluster,
    by_broker: BTreeMap<BrokerId, Vec<InEpoch>>,
    kind: OffsetKind,
) -> Vec<(TopicPartition, EndsResult<1>)> {
    let request_timeout = cluster.options().request_timeout;
    let log_ends = LogEnds::new(cluster, Lane::Groups, request_timeout, [kind]);
    let requests = by_broker
        .iter()
        .map(|(broker, partitions)| timeout(BROKER_TIMEOUT, log_ends.at(*broker, partitions)));
    let responses = join_all(requests).await;

    let mut results = Vec::new();
    for (partitions, response) in by_broker.into_values().zip(responses) {
        let unanswered = repeat(Err(PartitionError::LeftOut.into()));
        let names = partitions.into_iter().map(|(name, _)| name);
        results.extend(names.zip(response.into_iter().flatten().chain(unanswered)));
    }
    results
}
