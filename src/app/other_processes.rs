//! Sends one request to all other truemirror processes of the site, for facts that each of them has
//! only in memory.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use truemirror_kafka::membership::{GroupHandle, Identity};
use truemirror_kafka::network::peer::Peers;
use truemirror_wire::mirror_rpc::MirrorRequest;

/// If a process takes longer to respond, it is left out.
const PEER_TIMEOUT: Duration = Duration::from_millis(1_500);

/// A call that times out closes a connection that other requests share, so the call gets a longer
/// timeout than its caller waits.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The other members of this process's group. Cheap to clone.
#[derive(Clone)]
pub(super) struct OtherProcesses {
    pub(super) own_id: Arc<str>,
    pub(super) group: GroupHandle,
    /// Connections for querying them.
    pub(super) peers: Arc<Peers>,
}

impl OtherProcesses {
    pub(super) fn members(&self) -> Vec<Identity> {
        let mut members = self.group.membership().borrow().members.clone();
        members.retain(|member| member.sidecar_id != self.own_id);
        members
    }

    /// Sends the request to all of them, and returns the responses that arrive in time.
    pub(super) async fn ask<R: MirrorRequest>(&self, request: &R) -> Vec<R::Response> {
        let members = self.members();
        let mut calls = Vec::new();
        for member in &members {
            let call = self.peers.call(&member.advertised, request, CALL_TIMEOUT);
            calls.push(timeout(PEER_TIMEOUT, call));
        }
        let in_time = join_all(calls).await.into_iter().flatten();
        in_time.flatten().collect()
    }
}
