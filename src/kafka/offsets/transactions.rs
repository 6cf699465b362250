//! Requests the transactional ids of producers, and the partitions of open transactions. Must not change a transaction.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use kafka_protocol::messages::{
    DescribeTransactionsRequest, ListTransactionsRequest, ProducerId as Id,
};
use truemirror_domain::error_chain::chain;
use truemirror_domain::types::{BrokerId, ProducerId};
use truemirror_wire::api::admin::text;
use truemirror_wire::error_code::ErrorCode;

use crate::cluster::{Cluster, Lane};

/// The states of a transaction whose markers are not all written.
const OPEN: [&str; 4] = [
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "PrepareEpochFence",
];

/// A transactional id, and a topic that will get a marker of its transaction.
pub type OpenTransaction = (Arc<str>, Arc<str>);

/// The transactional ids of those producers that a broker names. A broker names only ids on which we have the right Describe.
pub async fn transactional_ids(
    cluster: &Cluster,
    producers: &[ProducerId],
    timeout: Duration,
) -> BTreeMap<ProducerId, Arc<str>> {
    let filters = producers.iter().map(|id| Id(id.0)).collect();
    let request = &ListTransactionsRequest::default().with_producer_id_filters(filters);
    let brokers: Vec<BrokerId> = cluster.leaders().brokers.keys().copied().collect();
    let requests = brokers.into_iter().map(|broker| async move {
        let connection = cluster.broker(broker, Lane::Compare).await.ok()?;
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

/// The topics that open transactions have added, also without a record. A broker names only ids on which we have the right Describe, and
/// none before Kafka 3.0.
pub async fn open_transactions(
    cluster: &Cluster,
    timeout: Duration,
) -> Result<Vec<OpenTransaction>, String> {
    let brokers: Vec<BrokerId> = cluster.leaders().brokers.keys().copied().collect();
    let requests = brokers
        .iter()
        .map(|broker| open_at(cluster, *broker, timeout));
    let responses = join_all(requests).await;
    let (side, mut open) = (cluster.side(), Vec::new());
    for (broker, response) in brokers.iter().zip(responses) {
        let unlisted = |error: String| {
            format!("{side} broker {broker} does not list its transactions: {error}")
        };
        open.extend(response.map_err(unlisted)?);
    }
    Ok(open)
}

async fn open_at(
    cluster: &Cluster,
    broker: BrokerId,
    timeout: Duration,
) -> Result<Vec<OpenTransaction>, String> {
    let connection = cluster.broker(broker, Lane::Control).await;
    let connection = connection.map_err(|error| chain(&error).to_string())?;
    let mut open = Vec::new();
    if connection.version_of::<ListTransactionsRequest>().is_err()
        || connection
            .version_of::<DescribeTransactionsRequest>()
            .is_err()
    {
        return Ok(open);
    }
    let states = OPEN.into_iter().map(text).collect();
    let request = ListTransactionsRequest::default().with_state_filters(states);
    let listed = connection.call(&request, timeout).await;
    let listed = listed.map_err(|error| chain(&error).to_string())?;
    ensure_coordinator(ErrorCode(listed.error_code))?;
    if listed.transaction_states.is_empty() {
        return Ok(open);
    }
    let ids = listed.transaction_states.into_iter();
    let ids = ids.map(|state| state.transactional_id).collect();
    let request = DescribeTransactionsRequest::default().with_transactional_ids(ids);
    let described = connection.call(&request, timeout).await;
    let described = described.map_err(|error| chain(&error).to_string())?;
    for state in described.transaction_states {
        ensure_coordinator(ErrorCode(state.error_code))?;
        let id: Arc<str> = Arc::from(state.transactional_id.as_str());
        for added in state.topics {
            if OPEN.contains(&state.transaction_state.as_str()) && !added.partitions.is_empty() {
                open.push((Arc::clone(&id), Arc::from(added.topic.as_str())));
            }
        }
    }
    Ok(open)
}

/// A coordinator that moves or loads may have transactions that it does not show. Other errors do not pass by a retry.
fn ensure_coordinator(code: ErrorCode) -> Result<(), String> {
    match code.is_of_coordinator() {
        true => Err(code.to_string()),
        false => Ok(()),
    }
}
