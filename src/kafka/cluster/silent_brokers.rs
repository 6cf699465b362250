//! Asks further brokers when one is slow, and closes the connections to a broker that Metadata has
//! dropped. A broker that falls silent closes no connection, so each request to it would otherwise
//! wait for its whole time limit.

use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::sleep;
use truemirror_domain::types::BrokerId;
use truemirror_wire::schema::Request;

use super::{Cluster, ClusterState, Lane, Metadata};
use crate::network::connection::{Connection, RequestError};
use crate::network::pool::Key;

/// After this time a further broker gets a request that any broker can answer.
const NEXT_BROKER_DELAY: Duration = Duration::from_secs(1);
/// While a request waits for longer, the metadata is refreshed at this interval.
const STALL_TIME: Duration = Duration::from_secs(2);
/// The most further brokers that get one request.
const FURTHER_BROKERS: u32 = 2;

type BrokerResponse<R> = Result<<R as Request>::Response, RequestError>;

impl Cluster {
    /// Sends a request that any broker can answer, and that changes nothing. `first` gets it first.
    pub(crate) async fn ask_any<R: Request>(
        &self,
        first: &Connection,
        request: &R,
        limit: Duration,
    ) -> BrokerResponse<R> {
        let (_, outcome) = self.inner.ask_any(first.clone(), request, limit).await;
        outcome
    }
}

impl ClusterState {
    pub(super) fn preferred(&self) -> MutexGuard<'_, Option<BrokerId>> {
        self.preferred
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the outcome of `first`, or an earlier response of another broker.
    pub(super) async fn ask_any<R: Request>(
        &self,
        first: Connection,
        request: &R,
        limit: Duration,
    ) -> (Connection, BrokerResponse<R>) {
        let others = async {
            sleep(NEXT_BROKER_DELAY).await;
            let mut brokers: Vec<_> = self.leaders.borrow().brokers.clone().into_iter().collect();
            // The only broker of a cluster is not asked twice.
            let has_choice = brokers.len() > 1;
            brokers.retain(|(_, node)| has_choice && node.address.to_string() != first.peer());
            super::shuffle(&mut brokers);

            let mut requests = FuturesUnordered::new();
            for (place, (id, node)) in (0..FURTHER_BROKERS).zip(brokers) {
                requests.push(async move {
                    sleep(NEXT_BROKER_DELAY * place).await;
                    let key = Key::Broker(id, Lane::Control.into());
                    let connection = self.pool.connection(key, &node.address).await.ok()?;
                    let response = connection.call(request, limit).await.ok()?;
                    *self.preferred() = Some(id);
                    Some((connection, Ok(response)))
                });
            }

            loop {
                if let Some(answered) = requests.next().await? {
                    return Some(answered);
                }
            }
        };

        tokio::select! {
            biased;
            outcome = first.call(request, limit) => (first.clone(), outcome),
            Some(answered) = others => answered,
        }
    }

    /// Ends the requests to the brokers that `metadata` does not list. A response without any
    /// broker ends nothing, because a broker that is starting can send one.
    pub(super) fn close_unlisted(&self, metadata: &Metadata) {
        let known = Arc::clone(&self.leaders.borrow());
        for (id, node) in &known.brokers {
            let mut listed = metadata.brokers.values();
            let is_listed = metadata.brokers.contains_key(id)
                || listed.any(|other| other.address == node.address);
            if !is_listed && !metadata.brokers.is_empty() {
                self.pool.close_at(&node.address);
            }
        }
    }

    pub(super) async fn until_unlisted(&self, id: BrokerId) {
        self.leaders
            .subscribe()
            .wait_for(|known| !known.brokers.contains_key(&id))
            .await
            .ok();
    }

    /// Ends when a broker is slow, and another broker can say whether it is gone.
    pub(super) async fn until_stalled(&self) {
        loop {
            self.leaders
                .subscribe()
                .wait_for(|known| known.brokers.len() > 1)
                .await
                .ok();
            sleep(STALL_TIME).await;
            if self.pool.is_stalled(STALL_TIME) {
                return;
            }
        }
    }
}
