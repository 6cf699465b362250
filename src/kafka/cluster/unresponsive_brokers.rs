//! Limits the damage of an unresponsive broker. Such a broker does not close its connections, so
//! each request to it would wait for its full timeout. Instead, a slow request that any broker can
//! handle is also sent to other brokers, and the connections to a broker are closed once Metadata
//! no longer lists it.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::sleep;
use truemirror_domain::types::BrokerId;
use truemirror_wire::schema::Request;

use super::{Cluster, ClusterState, Lane, Metadata};
use crate::network::connection::{Connection, RequestError};
use crate::network::pool::Key;

/// After this delay, a request that any broker can handle is also sent to another broker.
const NEXT_BROKER_DELAY: Duration = Duration::from_secs(1);
/// While a request has been waiting for longer than this, the metadata is refreshed at this
/// interval.
const STALL_TIME: Duration = Duration::from_secs(2);
/// The maximum number of additional brokers that receive one request.
const FURTHER_BROKERS: u32 = 2;

type BrokerResponse<R> = Result<<R as Request>::Response, RequestError>;

impl Cluster {
    /// Sends a read-only request that any broker can handle, starting with `first`.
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
    /// Sends `request` on `first`, and also to other brokers if `first` is slow. Returns the
    /// outcome of `first` or an earlier response of another broker, with the connection that it
    /// came from.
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
                    *self.preferred.lock() = Some(id);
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

    /// Closes the connections to brokers that `metadata` does not list. A response without any
    /// brokers closes nothing, because a starting broker can send one.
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

    /// Returns when a broker is slow, and there is another broker that can tell whether it is gone.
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
