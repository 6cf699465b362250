//! Before this process joins the group, checks whether another running process (a *twin*) already
//! uses the same member ID. With static membership, the coordinator would fence the running process
//! in favour of the one that joins last. So this looks up the address that the group has for our
//! ID, and calls it.

use std::time::Duration;

use kafka_protocol::messages::DescribeGroupsRequest;
use tokio_util::task::TaskTracker;
use truemirror_wire::api::admin::text;
use truemirror_wire::consumer_protocol::{ConsumerProtocolSubscription, MemberData, decode};
use truemirror_wire::mirror_rpc::{DescribeClusterMirrorsRequest, PEER_CLIENT_ID};

use super::{GroupMember, Identity};
use crate::cluster::Lane;
use crate::network::connect::Address;
use crate::network::peer;

/// The timeout for the other process's response. After it, this process joins and replaces the
/// other one.
const TIMEOUT: Duration = Duration::from_secs(2);

impl GroupMember {
    /// The address at which another process with our ID responds. `None` if there is none, or if
    /// the group or that process does not respond.
    pub(super) async fn find_twin(&mut self) -> Option<Address> {
        let connection = self.calls.connection(Lane::Control).await.ok()?;
        let group = text(&self.options.group_id);
        let request = DescribeGroupsRequest::default().with_groups(vec![group]);
        let response = connection
            .call(&request, self.calls.short_timeout())
            .await
            .ok()?;

        let own_identity = &self.options.identity;
        let mut members = response.groups.into_iter().flat_map(|group| group.members);
        let known = members.find(|member| {
            member.group_instance_id.as_deref() == Some(&*own_identity.sidecar_id)
        })?;
        let subscription: ConsumerProtocolSubscription = decode(known.member_metadata).ok()?;
        let data: MemberData = decode(subscription.user_data?).ok()?;
        let address = Identity::from_data(data).advertised;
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
