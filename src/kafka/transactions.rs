//! Requests the transactional ids of producers. Must not change a transaction.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use kafka_protocol::messages::{ListTransactionsRequest, ProducerId as Id};

use super::cluster::{Cluster, Lane};
use crate::domain::types::{BrokerId, ProducerId};

/// The transactional ids of those producers that a broker names. A broker names only ids on which we have the right Describe.
pub(crate) async fn transactional_ids(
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
