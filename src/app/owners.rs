//! Asks every truemirror process about the partitions that it replicates for a mirror. Only that
//! process, the partition's *owner*, knows how old the copy is and how the partition was stopped.
//! These *observations* are only collected here; the callers evaluate them.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use truemirror_domain::failover::observation::Observations;
use truemirror_kafka::membership::{GroupHandle, Identity};
use truemirror_kafka::network::peer::Peers;
use truemirror_mirror::observer::Observer;
use truemirror_wire::mirror_rpc::DescribeCopiesRequest;

/// If a process takes longer to respond, its partitions are left without an observation.
const PEER_TIMEOUT: Duration = Duration::from_millis(1_500);

/// A call that times out closes a connection that other requests share, so the call gets a longer
/// timeout than its caller waits.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The processes that can own partitions of one mirror. Cheap to clone.
#[derive(Clone)]
pub(super) struct Owners {
    pub(super) mirror: Arc<str>,
    /// Reports on the partitions that this process replicates itself.
    pub(super) observer: Observer,
    pub(super) sidecar_id: Arc<str>,
    pub(super) group: GroupHandle,
    pub(super) peers: Arc<Peers>,
}

impl Owners {
    pub(super) async fn observe(&self) -> Observations {
        let members = self.group.membership().borrow().members.clone();
        let mut calls = Vec::new();
        for member in &members {
            if member.sidecar_id != self.sidecar_id {
                calls.push(self.ask(member));
            }
        }

        let (mut observations, of_others) = tokio::join!(self.observer.observe(), join_all(calls));
        observations.extend(of_others.into_iter().flatten().flatten());
        observations
    }

    async fn ask(&self, member: &Identity) -> Option<Observations> {
        let request = DescribeCopiesRequest {
            mirror_name: Arc::clone(&self.mirror),
            is_forwarded: true,
        };
        let call = self.peers.call(&member.advertised, &request, CALL_TIMEOUT);
        let response = timeout(PEER_TIMEOUT, call).await.ok()?.ok()?;
        Some(response.into_observations())
    }
}
