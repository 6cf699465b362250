//! The requests for syncing consumer offsets: list the groups that a broker coordinates, fetch
//! their committed offsets, find coordinators, and commit offsets for a group without members. The
//! caller decides which offsets to commit.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt, TryStreamExt, stream};
use kafka_protocol::messages::FindCoordinatorRequest;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{ListGroupsRequest, OffsetCommitRequest, OffsetFetchRequest};
use kafka_protocol::protocol::StrBytes;
use truemirror_domain::groups::{GroupKind, group_kind};
use truemirror_domain::types::{BrokerId, TopicPartition, by_topic};
use truemirror_wire::api::admin::text;
use truemirror_wire::api::coordinators::{
    Coordinator, FIRST_BATCHED, GROUP, find_coordinators, found_coordinators,
};
use truemirror_wire::error_code::ErrorCode;

use crate::cluster::{Cluster, Lane};
use crate::consumer_groups::commit_lanes::CommitLane;
use crate::consumer_groups::committed::GROUPS_AT_ONCE;
pub use crate::consumer_groups::committed::{Committed, GroupOffsets, is_retriable_group_error};
use crate::consumer_groups::share_lanes::read_share_offsets;
use crate::consumer_groups::share_offsets::{alter_share_offsets, knows_share_groups};
use crate::network::connect::ConnectError;
use crate::network::connection::{Connection, RequestError};
use crate::offsets::OffsetKind;
use crate::offsets::log_ends::{EndsError, LogEnds};

/// The first version of OffsetFetch that asks for several groups at once.
const FIRST_BATCHED_OFFSET_FETCH: i16 = 8;

/// The maximum number of keys in one FindCoordinator request. The response has only one broker for
/// each key.
const COORDINATORS_AT_ONCE: usize = 1_000;

/// The number of batched OffsetFetch requests in flight, so that thousands of groups do not cost
/// one round trip per batch.
const BATCHES_IN_FLIGHT: usize = 20;

/// Why a request about groups has no usable response.
#[derive(Clone, Debug, thiserror::Error)]
pub enum GroupCallError {
    /// The broker cannot be reached.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The broker did not respond.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The broker rejected the whole request.
    #[error("{api} was rejected: {code}")]
    Refused {
        /// The name of the request.
        api: &'static str,
        /// The error code.
        code: ErrorCode,
    },
}

/// Lists the groups that a broker coordinates.
///
/// # Errors
/// [`GroupCallError`].
#[truemirror_host::boxed]
pub async fn list_groups(
    connection: &Connection,
    timeout: Duration,
) -> Result<Vec<ListedGroup>, GroupCallError> {
    let response = connection
        .call(&ListGroupsRequest::default(), timeout)
        .await?;

    let refused = |code| GroupCallError::Refused {
        api: "ListGroups",
        code,
    };
    ErrorCode(response.error_code).ok().map_err(refused)?;
    Ok(response.groups)
}

/// Lists the share groups that a broker coordinates.
///
/// # Errors
/// [`GroupCallError`].
pub async fn list_share_groups(
    connection: &Connection,
    timeout: Duration,
) -> Result<Vec<Arc<str>>, GroupCallError> {
    if !knows_share_groups(connection) {
        return Ok(Vec::new());
    }

    let listed = list_groups(connection, timeout).await?.into_iter();
    let shares = listed
        .filter(|group| group_kind(&group.protocol_type, &group.group_type) == GroupKind::Share);
    Ok(shares.map(|group| group.group_id.as_str().into()).collect())
}

/// True if a listed group has members. Brokers before 2.6 do not report this.
pub fn has_members(group: &ListedGroup) -> bool {
    !matches!(group.group_state.as_str(), "" | "Empty" | "Dead")
}

/// True if this error of an offset commit means that the group has members.
pub fn refuses_for_members(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::UNKNOWN_MEMBER_ID
            | ErrorCode::NON_EMPTY_GROUP
            | ErrorCode::ILLEGAL_GENERATION
            | ErrorCode::REBALANCE_IN_PROGRESS
    )
}

/// The groups that a broker coordinates.
#[derive(Debug, Default)]
pub struct BrokerGroups {
    /// The selected groups, with their committed offsets.
    pub offsets: Vec<(Arc<str>, GroupOffsets)>,
    /// The selected groups that are share groups.
    pub shares: Vec<Arc<str>>,
    /// The number of groups of a kind that truemirror does not copy.
    pub others: usize,
    /// The number of selected groups with an open transactional offset commit. They are listed with
    /// their last completed commits.
    pub unstable: u64,
    /// The names of the groups that `unstable` counts.
    pub open: Vec<Arc<str>>,
}

/// Asks a broker for its groups, and for the committed offsets of the selected ones. For a share
/// group, these are its start offsets. On a source cluster, they are the offsets from which it can
/// resume on the destination. These can be higher than its start offsets, which trail behind what
/// it has processed.
///
/// # Errors
/// [`GroupCallError`].
pub async fn read_groups(
    cluster: &Cluster,
    broker: BrokerId,
    is_selected: impl Fn(&str) -> bool,
    timeout: Duration,
) -> Result<BrokerGroups, GroupCallError> {
    let connection = cluster.broker(broker, Lane::Groups).await?;
    let mut groups = read_consumer_groups(&connection, is_selected, timeout).await?;
    let shares = read_share_offsets(cluster, broker, &groups.shares, timeout).await;
    groups.offsets.extend(shares);
    Ok(groups)
}

/// The selected groups of a broker. The share groups among them have no offsets yet.
async fn read_consumer_groups(
    connection: &Connection,
    is_selected: impl Fn(&str) -> bool,
    timeout: Duration,
) -> Result<BrokerGroups, GroupCallError> {
    let knows_shares = knows_share_groups(connection);
    let mut consumers = Vec::new();
    let mut groups = BrokerGroups::default();
    for listed in list_groups(connection, timeout).await? {
        let is_requested = is_selected(&listed.group_id);
        let group = listed.group_id.as_str().into();
        match group_kind(&listed.protocol_type, &listed.group_type) {
            GroupKind::Consumer if is_requested => consumers.push(group),
            GroupKind::Share if is_requested && knows_shares => groups.shares.push(group),
            GroupKind::Consumer | GroupKind::Share if !is_requested => {}
            GroupKind::Consumer | GroupKind::Share | GroupKind::Other => groups.others += 1,
        }
    }

    // Only a request for stable offsets reveals open transactional commits. But it then hides the
    // completed commits of those partitions, so such groups are read again.
    let mut unstable = Vec::new();
    let responses = fetch_committed(connection, &consumers, OpenCommits::Refuse, timeout).await?;
    for (group, offsets) in responses {
        match offsets {
            Err(ErrorCode::UNSTABLE_OFFSET_COMMIT) => unstable.push(group),
            offsets => groups.offsets.push((group, offsets)),
        }
    }

    groups.unstable = u64::try_from(unstable.len()).unwrap_or(u64::MAX);
    let rest = fetch_offsets(connection, &unstable, timeout).await?;
    groups.offsets.extend(rest);
    groups.open = unstable;
    Ok(groups)
}

/// Asks a broker for the committed offsets of groups that it coordinates. Share groups are read as
/// by [`read_groups`], and left out if the broker does not know them.
///
/// # Errors
/// If the broker cannot be reached or does not respond.
pub async fn read_offsets_at(
    cluster: &Cluster,
    coordinator: BrokerId,
    groups: &[Arc<str>],
    is_share: impl Fn(&Arc<str>) -> bool,
    timeout: Duration,
) -> Result<Vec<(Arc<str>, GroupOffsets)>, GroupCallError> {
    let connection = cluster.broker(coordinator, Lane::Groups).await?;
    let (shares, consumers): (Vec<_>, Vec<_>) = groups.iter().cloned().partition(is_share);

    let mut offsets = fetch_offsets(&connection, &consumers, timeout).await?;
    if knows_share_groups(&connection) {
        offsets.extend(read_share_offsets(cluster, coordinator, &shares, timeout).await);
    }
    Ok(offsets)
}

/// The start and the high watermark of each log.
pub type Logs = BTreeMap<TopicPartition, RangeInclusive<i64>>;

/// Asks the leaders of these partitions for the log start offset and the high watermark. Also
/// returns the leaders that did not respond. Omits a partition without a leader, or whose leader
/// has just changed.
pub async fn logs(
    cluster: &Cluster,
    names: impl IntoIterator<Item = TopicPartition>,
    timeout: Duration,
) -> (Logs, Vec<(BrokerId, GroupCallError)>) {
    let names: Vec<_> = names.into_iter().collect();
    let kinds = [OffsetKind::LogStart, OffsetKind::HighWatermark];
    let ends = LogEnds::new(cluster, Lane::Groups, timeout, kinds);

    let mut logs = Logs::new();
    let mut silent = BTreeMap::new();
    for (name, result) in ends.of_all(&names).await {
        match result {
            Ok([start, end]) => logs.extend([(name, start..=end)]),
            Err(EndsError::Connect { broker, source, .. }) => {
                silent.extend([(broker, source.into())])
            }
            Err(EndsError::Request { broker, source, .. }) => {
                silent.extend([(broker, source.into())])
            }
            Err(EndsError::NoLeader(_) | EndsError::Partition(_)) => {}
        }
    }
    (logs, silent.into_iter().collect())
}

/// Asks the coordinator of these groups for their committed offsets. A partition with an open
/// transactional offset commit has the offset of its last completed one.
///
/// # Errors
/// [`RequestError`] if the broker does not respond.
pub async fn fetch_offsets(
    connection: &Connection,
    groups: &[Arc<str>],
    timeout: Duration,
) -> Result<Vec<(Arc<str>, GroupOffsets)>, RequestError> {
    fetch_committed(connection, groups, OpenCommits::Ignore, timeout).await
}

/// How OffsetFetch treats a group with an open transactional commit.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OpenCommits {
    /// The group's result has the offsets from its completed offset commits.
    Ignore,
    /// The group's result is UNSTABLE_OFFSET_COMMIT.
    Refuse,
}

#[truemirror_host::boxed]
async fn fetch_committed(
    connection: &Connection,
    groups: &[Arc<str>],
    open_commits: OpenCommits,
    timeout: Duration,
) -> Result<Vec<(Arc<str>, GroupOffsets)>, RequestError> {
    if groups.is_empty() {
        return Ok(Vec::new());
    }

    let version = connection.version_of::<OffsetFetchRequest>()?;
    let mut offsets = Vec::with_capacity(groups.len());
    if version >= FIRST_BATCHED_OFFSET_FETCH {
        let mut calls = Vec::new();
        for groups in groups.chunks(GROUPS_AT_ONCE) {
            calls.push(fetch_batched(connection, groups, open_commits, timeout));
        }

        let mut responses = stream::iter(calls).buffered(BATCHES_IN_FLIGHT);
        while let Some(response) = responses.try_next().await? {
            offsets.extend(response);
        }
        return Ok(offsets);
    }

    for groups in groups.chunks(GROUPS_AT_ONCE) {
        let calls = groups
            .iter()
            .map(|group| fetch_single(connection, group, open_commits, timeout));
        for response in join_all(calls).await {
            offsets.push(response?);
        }
    }
    Ok(offsets)
}

/// OffsetFetch in the version for one group.
async fn fetch_single(
    connection: &Connection,
    group: &Arc<str>,
    open_commits: OpenCommits,
    timeout: Duration,
) -> Result<(Arc<str>, GroupOffsets), RequestError> {
    let request = OffsetFetchRequest::default()
        .with_group_id(text(group))
        .with_topics(None)
        .with_require_stable(open_commits == OpenCommits::Refuse);

    let response = connection.call(&request, timeout).await?;
    let partitions = response.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| FetchedOffset {
            topic: &topic.name,
            partition: partition.partition_index,
            offset: partition.committed_offset,
            metadata: partition.metadata.as_ref(),
            error_code: ErrorCode(partition.error_code),
        })
    });
    let offsets = group_offsets(response.error_code, partitions);
    Ok((Arc::clone(group), offsets))
}

/// OffsetFetch in a version for several groups.
async fn fetch_batched(
    connection: &Connection,
    groups: &[Arc<str>],
    open_commits: OpenCommits,
    timeout: Duration,
) -> Result<Vec<(Arc<str>, GroupOffsets)>, RequestError> {
    let requested = groups.iter().map(|group| {
        let requested = OffsetFetchRequestGroup::default().with_group_id(text(group));
        requested.with_topics(None)
    });
    let request = OffsetFetchRequest::default()
        .with_groups(requested.collect())
        .with_require_stable(open_commits == OpenCommits::Refuse);

    let response = connection.call(&request, timeout).await?;
    let groups = response.groups.iter().map(|group| {
        let partitions = group.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|partition| FetchedOffset {
                topic: &topic.name,
                partition: partition.partition_index,
                offset: partition.committed_offset,
                metadata: partition.metadata.as_ref(),
                error_code: ErrorCode(partition.error_code),
            })
        });
        let offsets = group_offsets(group.error_code, partitions);
        (group.group_id.as_str().into(), offsets)
    });
    Ok(groups.collect())
}

/// A partition in a response to OffsetFetch. The versions for one group and for many groups have
/// different types with these fields.
struct FetchedOffset<'a> {
    topic: &'a StrBytes,
    partition: i32,
    offset: i64,
    metadata: Option<&'a StrBytes>,
    error_code: ErrorCode,
}

fn group_offsets<'a>(
    group_code: i16,
    partitions: impl Iterator<Item = FetchedOffset<'a>>,
) -> GroupOffsets {
    ErrorCode(group_code).ok()?;

    let mut last_topic = Arc::default();
    let mut last_metadata = Arc::default();
    let mut offsets = BTreeMap::new();
    for fetched in partitions {
        let FetchedOffset {
            topic,
            partition,
            offset,
            metadata,
            error_code,
        } = fetched;
        if error_code == ErrorCode::UNSTABLE_OFFSET_COMMIT {
            return Err(error_code);
        }

        // A partition with an error is treated like one without an offset: nothing is synced for
        // it.
        if error_code.is_none() && offset >= 0 {
            let topic = reuse_text(topic, &mut last_topic);
            let metadata = reuse_text(metadata.map_or("", StrBytes::as_str), &mut last_metadata);
            let committed = Committed { offset, metadata };
            offsets.insert(TopicPartition { topic, partition }, committed);
        }
    }
    Ok(offsets)
}

/// Saves an allocation if the text equals the last one, as for the partitions of one topic.
fn reuse_text(text: &str, last: &mut Arc<str>) -> Arc<str> {
    if **last != *text {
        *last = text.into();
    }
    Arc::clone(last)
}

/// Finds the coordinator of each group, or the error code of a group whose coordinator is unknown
/// now.
///
/// # Errors
/// [`GroupCallError`] if no broker responds.
pub async fn coordinators(
    cluster: &Cluster,
    groups: &[Arc<str>],
    timeout: Duration,
) -> Result<BTreeMap<Arc<str>, Result<BrokerId, ErrorCode>>, GroupCallError> {
    coordinators_of_type(cluster, GROUP, groups, timeout).await
}

/// Like [`coordinators`], for groups or for transactional ids.
#[truemirror_host::boxed]
pub(crate) async fn coordinators_of_type(
    cluster: &Cluster,
    key_type: i8,
    keys: &[Arc<str>],
    timeout: Duration,
) -> Result<BTreeMap<Arc<str>, Result<BrokerId, ErrorCode>>, GroupCallError> {
    let connection = cluster.any(Lane::Control).await?;
    let version = connection.version_of::<FindCoordinatorRequest>();
    let version = version.map_err(RequestError::from)?;
    let at_once = match version {
        ..FIRST_BATCHED => 1,
        _ => COORDINATORS_AT_ONCE,
    };

    let calls = keys.chunks(at_once).map(async |keys| {
        let request = find_coordinators(version, key_type, keys);
        let response = cluster.ask_any(&connection, &request, timeout).await?;
        Ok::<_, RequestError>(found_coordinators(request, response))
    });

    let mut coordinators = BTreeMap::new();
    for found in join_all(calls).await {
        coordinators.extend(
            found?
                .iter()
                .map(|one| (one.key.as_str().into(), broker_of(one))),
        );
    }

    let known = cluster.leaders();
    let is_unknown = |broker: &BrokerId| !known.brokers.contains_key(broker);
    if coordinators.values().flatten().any(is_unknown) {
        cluster.request_refresh();
    }
    Ok(coordinators)
}

fn broker_of(coordinator: &Coordinator) -> Result<BrokerId, ErrorCode> {
    ErrorCode(coordinator.error_code).ok()?;
    if coordinator.node_id.0 < 0 {
        return Err(ErrorCode::COORDINATOR_NOT_AVAILABLE);
    }
    Ok(BrokerId(coordinator.node_id.0))
}

/// Commits offsets of a consumer group, or sets start offsets of a share group, at this
/// coordinator. Sends no request without offsets.
#[truemirror_host::boxed]
pub async fn commit_at(
    cluster: &Cluster,
    coordinator: BrokerId,
    lane: CommitLane,
    group: &Arc<str>,
    kind: GroupKind,
    offsets: &BTreeMap<TopicPartition, Committed>,
    timeout: Duration,
) -> Result<Vec<(TopicPartition, ErrorCode)>, GroupCallError> {
    if offsets.is_empty() {
        return Ok(Vec::new());
    }

    let connection = cluster.broker_on(coordinator, lane.0).await?;
    if kind == GroupKind::Share {
        return Ok(alter_share_offsets(&connection, group, offsets, timeout).await?);
    }
    Ok(commit_offsets(&connection, group, offsets, timeout).await?)
}

/// Commits offsets for a group without members, at its coordinator. Returns an error code for each
/// partition. If the group has members, all offsets are rejected with UNKNOWN_MEMBER_ID
/// (`GroupMetadataManager`, `ConsumerGroup.validateOffsetCommit`). The request has no leader epoch,
/// because the epochs of two clusters are unrelated.
///
/// # Errors
/// [`RequestError`] if the broker does not respond. The offsets may still have been committed.
pub async fn commit_offsets(
    connection: &Connection,
    group: &Arc<str>,
    offsets: &BTreeMap<TopicPartition, Committed>,
    timeout: Duration,
) -> Result<Vec<(TopicPartition, ErrorCode)>, RequestError> {
    let partitions = offsets.iter().map(|(name, committed)| {
        let partition = OffsetCommitRequestPartition::default()
            .with_partition_index(name.partition)
            .with_committed_offset(committed.offset)
            .with_committed_metadata(Some(text(&committed.metadata)));
        (name, partition)
    });
    let topics = by_topic(partitions, |name, partitions| {
        let topic = OffsetCommitRequestTopic::default().with_name(text(&name));
        topic.with_partitions(partitions)
    });
    let request = OffsetCommitRequest::default()
        .with_group_id(text(group))
        .with_topics(topics);

    let response = connection.call(&request, timeout).await?;
    let results = response.topics.into_iter().flat_map(|topic| {
        let name: Arc<str> = topic.name.as_str().into();
        topic.partitions.into_iter().map(move |partition| {
            let committed_at = TopicPartition::of(&name, partition.partition_index);
            (committed_at, ErrorCode(partition.error_code))
        })
    });
    Ok(results.collect())
}
