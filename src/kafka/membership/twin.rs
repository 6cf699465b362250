//! Before this process joins the group, checks whether another running process (a *twin*) already
//! uses the same member ID. With static membership, the coordinator would fence the running process
//! in favour of the one that joins last. So this looks up the address that the group has for our
//! ID, and calls it.

use std::time::Duration;

use tokio_util::task::TaskTracker;
use truemirror_wire::mirror_rpc::{DescribeClusterMirrorsRequest, PEER_CLIENT_ID};

use super::{GroupMember, Identity};
use crate::network::connect::Address;
use crate::network::peer;

/// The timeout for the other process's response. After it, this process joins and replaces the
/// other one.
const TIMEOUT: Duration = Duration::from_secs(2);

impl GroupMember {
    /// The address at which another process with our ID responds. `None` if the `members` of the
    /// group have none, or if that process does not respond.
    pub(super) async fn find_twin(&self, members: &[Identity]) -> Option<Address> {
        let own_identity = &self.options.identity;
        let known = members
            .iter()
            .find(|member| member.sidecar_id == own_identity.sidecar_id)?;
        let address = known.advertised.clone();
        if address == own_identity.advertised {
            return None;
        }

        let tasks = TaskTracker::new();
        let client_id = PEER_CLIENT_ID.into();
        let listener = peer::connect(&address, &self.options.peers, client_id, TIMEOUT, &tasks);
        let listener = listener.await.ok()?;
        let request = DescribeClusterMirrorsRequest::default();
        let response = listener.call(&request, TIMEOUT).await;
        listener.close();

        // An unrelated process may have the port by now, so compare the member ID and the group in
        // the response. truemirror 0.1 does not report its group.
        let response = response.ok()?;
        let is_twin = response.answering.as_ref() == Some(&own_identity.sidecar_id)
            && response
                .group_id
                .is_none_or(|id| id == self.options.group_id);
        is_twin.then_some(address)
    }
}
