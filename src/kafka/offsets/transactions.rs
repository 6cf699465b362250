//! Read-only requests about transactions: the transactional IDs of producers, and the open
//! transactions that coordinators and partition leaders know. A `PendingMarker` is a partition that
//! an open transaction has added, and to which the coordinator will still write a commit or abort
//! marker.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use kafka_protocol::messages::describe_producers_response::ProducerState;
use kafka_protocol::messages::{
    DescribeTransactionsRequest, ListTransactionsRequest, ProducerId as Id,
};
use truemirror_domain::append::is_of_truemirror;
use truemirror_domain::error_chain::chain;
use truemirror_domain::failback::transactions::{PendingMarker, UndecidedRecords};
use truemirror_domain::side::Side;
use truemirror_domain::types::{BrokerId, ProducerId, TopicPartition};
use truemirror_wire::api::admin::text;
use truemirror_wire::error_code::ErrorCode;

use super::log_ends::by_leader;
use super::{PartitionError, describe_producers};
use crate::cluster::coordinators::read_coordinators;
use crate::cluster::tools::in_prose;
use crate::cluster::{Cluster, Lane};
use crate::network::connection::Connection;
use crate::network::errors::{ConnectError, RequestError};

/// The states of a transaction whose markers are not all written.
const OPEN_STATES: [&str; 4] = [
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "PrepareEpochFence",
];

/// The leaders of this topic are the transaction coordinators.
const TRANSACTION_STATE: &str = "__transaction_state";

/// Why the transactions or the producers of a cluster are unknown. The text includes all causes.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TransactionsError {
    #[error("{}", chain(.0))]
    Connect(ConnectError),
    #[error("{}", chain(.0))]
    Request(RequestError),
    /// A coordinator is moving, or is still loading its state.
    #[error("{0}")]
    CoordinatorNotReady(ErrorCode),
    #[error("{side} broker {broker} does not list its transactions: {cause}")]
    NotListed {
        side: Side,
        broker: BrokerId,
        cause: Box<Self>,
    },
    #[error("partition {partition} of {TRANSACTION_STATE} has no leader on the {side}")]
    NoCoordinator { side: Side, partition: i32 },
    #[error("the {0} gives an empty response to DescribeTransactions")]
    EmptyResponse(Side),
    #[error("{partition} has no leader on the {side}")]
    NoLeader {
        side: Side,
        partition: TopicPartition,
    },
    /// The leader does not describe the producers of this partition.
    #[error("{partition}: {cause}")]
    Partition {
        partition: TopicPartition,
        cause: PartitionError,
    },
}

/// Which transactions the coordinators of a cluster list for us.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listing {
    Complete,
    /// We lack the permission to describe every transactional id. Coordinators leave out the ids
    /// that we may not describe, without an error.
    Denied,
    /// The brokers are older than Kafka 3.0, and list none.
    Unsupported,
}

/// The transactional IDs of these producers, or of all if `producers` is empty. A broker returns
/// only IDs on which we have the Describe permission.
pub async fn transactional_ids(
    cluster: &Cluster,
    producers: &[ProducerId],
    timeout: Duration,
) -> BTreeMap<ProducerId, Arc<str>> {
    let filters = producers.iter().map(|id| Id(id.0)).collect();
    let request = &ListTransactionsRequest::default().with_producer_id_filters(filters);
    let brokers: Vec<BrokerId> = cluster.leaders().brokers.keys().copied().collect();
    let requests = brokers.into_iter().map(|broker| async move {
        let connection = cluster.broker(broker, Lane::Groups).await.ok()?;
        connection.call(request, timeout).await.ok()
    });

    let responses = join_all(requests).await.into_iter().flatten();
    let states = responses.flat_map(|response| response.transaction_states);
    states
        .map(|state| {
            (
                ProducerId(state.producer_id.0),
                Arc::from(state.transactional_id.as_str()),
            )
        })
        .collect()
}

/// The partitions that open transactions have added, even without writing a record. A broker
/// returns only IDs on which we have the Describe permission, and none before Kafka 3.0.
pub async fn open_transactions(
    cluster: &Cluster,
    timeout: Duration,
) -> Result<Vec<PendingMarker>, TransactionsError> {
    let brokers: Vec<BrokerId> = cluster.leaders().brokers.keys().copied().collect();
    pending_markers_at_each(cluster, &brokers, timeout).await
}

async fn pending_markers_at_each(
    cluster: &Cluster,
    brokers: &[BrokerId],
    timeout: Duration,
) -> Result<Vec<PendingMarker>, TransactionsError> {
    let requests = brokers
        .iter()
        .map(|broker| pending_markers_at(cluster, *broker, timeout));
    let responses = join_all(requests).await;

    let side = cluster.side();
    let mut markers = Vec::new();
    for (&broker, response) in brokers.iter().zip(responses) {
        let not_listed = |cause| TransactionsError::NotListed {
            side,
            broker,
            cause: Box::new(cause),
        };
        markers.extend(response.map_err(not_listed)?);
    }
    Ok(markers)
}

/// Like [`open_transactions`], but fails unless every coordinator is among the brokers that are
/// asked. While a cluster starts, a partition of `__transaction_state` can have no leader, and then
/// no broker lists its transactions.
pub async fn pending_markers(
    cluster: &Cluster,
    timeout: Duration,
) -> Result<Vec<PendingMarker>, TransactionsError> {
    let connection = cluster.any(Lane::Control).await;
    let connection = connection.map_err(TransactionsError::Connect)?;

    let found = read_coordinators(&connection, TRANSACTION_STATE, timeout).await;
    let found = found.map_err(TransactionsError::Request)?;
    if let Some(partition) = found.leaderless_partition {
        return Err(TransactionsError::NoCoordinator {
            side: cluster.side(),
            partition,
        });
    }

    // A broker that has just joined may be missing from the cached metadata. So refresh it after a
    // failure, for the next attempt.
    let pending = pending_markers_at_each(cluster, &found.brokers, timeout).await;
    pending.inspect_err(|_| cluster.request_refresh())
}

/// Finds out whether [`open_transactions`] is complete.
pub async fn listing(cluster: &Cluster, timeout: Duration) -> Result<Listing, TransactionsError> {
    let connection = cluster.any(Lane::Control).await;
    let connection = connection.map_err(TransactionsError::Connect)?;
    if !lists_transactions(&connection) {
        return Ok(Listing::Unsupported);
    }

    // Test the permission with the ID `*`, which only an ACL for all IDs matches. Any broker will
    // do, because each checks the permission before it looks up the ID.
    let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![text("*")]);
    let response = connection.call(&request, timeout).await;
    let response = response.map_err(TransactionsError::Request)?;

    let state = response.transaction_states.first();
    match state.map(|state| ErrorCode(state.error_code)) {
        Some(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED) => Ok(Listing::Denied),
        Some(_) => Ok(Listing::Complete),
        None => Err(TransactionsError::EmptyResponse(cluster.side())),
    }
}

/// The producers that the leaders of these partitions know. Fails unless every leader responds.
pub async fn producers(
    cluster: &Cluster,
    names: &[TopicPartition],
    timeout: Duration,
) -> Result<BTreeMap<TopicPartition, Vec<ProducerState>>, TransactionsError> {
    let leaders = by_leader(cluster, names).into_iter();
    let requests = leaders.map(|(leader, led)| async move {
        let led: Vec<_> = led.into_iter().map(|(name, _)| name).collect();
        let connection = cluster.broker(leader, Lane::Control).await;
        let connection = connection.map_err(TransactionsError::Connect)?;
        let response = describe_producers(&connection, &led, timeout).await;
        response.map_err(TransactionsError::Request)
    });

    let mut producers = BTreeMap::new();
    for response in join_all(requests).await {
        for (partition, states) in response? {
            match states {
                Ok(states) => producers.insert(partition, states),
                Err(cause) => return Err(TransactionsError::Partition { partition, cause }),
            };
        }
    }

    match names.iter().find(|name| !producers.contains_key(*name)) {
        Some(name) => Err(TransactionsError::NoLeader {
            side: cluster.side(),
            partition: name.clone(),
        }),
        None => Ok(producers),
    }
}

/// What one producer has recently done.
#[derive(Debug, Default)]
pub struct ProducerActivity {
    pub topics: BTreeSet<Arc<str>>,
    pub has_open_transaction: bool,
}

/// The producers that have an open transaction, or a record with a timestamp from `since_ms` on.
pub fn recent_producers(
    states_by_partition: BTreeMap<TopicPartition, Vec<ProducerState>>,
    since_ms: i64,
) -> BTreeMap<i64, ProducerActivity> {
    let mut producers: BTreeMap<i64, ProducerActivity> = BTreeMap::new();
    for (partition, states) in states_by_partition {
        // Skip truemirror's own producer IDs. They are left from the time when this cluster was the
        // standby, and a mirror wrote to it.
        for state in states
            .iter()
            .filter(|state| !is_of_truemirror(ProducerId(state.producer_id.0)))
        {
            let has_open_transaction = state.current_txn_start_offset >= 0;
            if has_open_transaction || state.last_timestamp >= since_ms {
                let activity = producers.entry(state.producer_id.0).or_default();
                activity.topics.insert(Arc::clone(&partition.topic));
                activity.has_open_transaction |= has_open_transaction;
            }
        }
    }
    producers
}

/// The transactions that have records in these partitions, and no marker yet.
pub async fn undecided_records(
    cluster: &Cluster,
    names: &[TopicPartition],
    timeout: Duration,
) -> Result<Vec<UndecidedRecords>, TransactionsError> {
    let mut undecided = Vec::new();
    for (partition, mut states) in producers(cluster, names, timeout).await? {
        states.retain(|state| state.current_txn_start_offset >= 0);
        states.sort_by_key(|state| state.current_txn_start_offset);
        undecided.extend(states.into_iter().map(|state| UndecidedRecords {
            partition: partition.clone(),
            producer_id: ProducerId(state.producer_id.0),
            start_offset: state.current_txn_start_offset,
        }));
    }
    Ok(undecided)
}

fn lists_transactions(connection: &Connection) -> bool {
    let lists = connection.version_of::<ListTransactionsRequest>();
    let describes = connection.version_of::<DescribeTransactionsRequest>();
    lists.is_ok() && describes.is_ok()
}

async fn pending_markers_at(
    cluster: &Cluster,
    broker: BrokerId,
    timeout: Duration,
) -> Result<Vec<PendingMarker>, TransactionsError> {
    let connection = cluster.broker(broker, Lane::Groups).await;
    let connection = connection.map_err(TransactionsError::Connect)?;
    if !lists_transactions(&connection) {
        return Ok(Vec::new());
    }

    let states = OPEN_STATES.into_iter().map(text).collect();
    let request = ListTransactionsRequest::default().with_state_filters(states);
    let listed = connection.call(&request, timeout).await;
    let listed = listed.map_err(TransactionsError::Request)?;
    ensure_coordinator(ErrorCode(listed.error_code))?;
    if listed.transaction_states.is_empty() {
        return Ok(Vec::new());
    }

    let ids = listed.transaction_states.into_iter();
    let ids = ids.map(|state| state.transactional_id).collect();
    let request = DescribeTransactionsRequest::default().with_transactional_ids(ids);
    let described = connection.call(&request, timeout).await;
    let described = described.map_err(TransactionsError::Request)?;

    let mut markers = Vec::new();
    for state in described.transaction_states {
        ensure_coordinator(ErrorCode(state.error_code))?;
        // The transaction has ended since the first request.
        if !OPEN_STATES.contains(&state.transaction_state.as_str()) {
            continue;
        }

        let id: Arc<str> = Arc::from(state.transactional_id.as_str());
        for added in &state.topics {
            let topic: Arc<str> = Arc::from(added.topic.as_str());
            markers.extend(added.partitions.iter().map(|index| PendingMarker {
                transactional_id: Arc::clone(&id),
                producer_id: ProducerId(state.producer_id.0),
                partition: TopicPartition::of(&topic, *index),
            }));
        }
    }
    Ok(markers)
}

/// A message that says which open transaction is being waited for, and how to end it.
pub fn describe_wait(cluster: &Cluster, marker: &PendingMarker) -> String {
    format!(
        "transactional.id {} has an open transaction in topic {} at the {} (partition {}); end \
         the transaction, or wait for its transaction.timeout.ms",
        in_prose(&marker.transactional_id),
        marker.partition.topic,
        cluster.side(),
        marker.partition.partition
    )
}

/// A coordinator that is moving or loading may have transactions that it does not list, so its
/// response is an error. Other codes are ignored, because a retry would not change them.
fn ensure_coordinator(code: ErrorCode) -> Result<(), TransactionsError> {
    if code.is_coordinator_error() {
        return Err(TransactionsError::CoordinatorNotReady(code));
    }
    Ok(())
}
