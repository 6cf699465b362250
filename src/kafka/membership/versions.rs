//! Keeps this process out of a group that has a member older than the previous release. Without a
//! membership it has no partitions and no lease, so it writes no state that the older process would
//! misread.
//!
//! The process waits instead of exiting, because a stopped process stays a member until its session
//! expires. So an upgrade from any release needs no step between stopping and starting.

use std::time::Duration;

use kafka_protocol::messages::DescribeGroupsRequest;
use tokio::time::sleep;
use tracing::{info, warn};
use truemirror_domain::release::{OlderVersion, check_version};
use truemirror_wire::api::admin::text;
use truemirror_wire::consumer_protocol::{ConsumerProtocolSubscription, decode};
use truemirror_wire::error_code::ErrorCode;

use super::{GroupMember, Identity};
use crate::cluster::Lane;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl GroupMember {
    /// The current members. `None` if the coordinator does not respond, or during a rebalance.
    pub(super) async fn describe_group(&mut self) -> Option<Vec<Identity>> {
        let connection = self.calls.connection(Lane::Control).await.ok()?;
        let group = text(&self.options.group_id);
        let request = DescribeGroupsRequest::default().with_groups(vec![group]);
        let response = connection
            .call(&request, self.calls.short_timeout())
            .await
            .ok()?;

        let group = response.groups.into_iter().next()?;
        if ErrorCode(group.error_code).is_coordinator_error() {
            return None;
        }

        let identities = group.members.into_iter().map(|member| {
            let subscription: ConsumerProtocolSubscription = decode(member.member_metadata).ok()?;
            decode(subscription.user_data?)
                .ok()
                .map(Identity::from_data)
        });
        identities.collect()
    }

    /// The member with our own ID does not count: it is our predecessor, which we replace.
    pub(super) fn check_versions(&self, members: &[Identity]) -> Result<(), OlderVersion> {
        let own_id = &self.options.identity.sidecar_id;
        let mut others = members.iter().filter(|member| member.sidecar_id != *own_id);
        others.try_for_each(|member| {
            let process = format!("process {} at {}", member.sidecar_id, member.advertised);
            check_version(process, &member.version)
        })
    }

    /// Waits until the group is known to have no older member.
    pub(super) async fn wait_for_upgrade(&mut self, older: &OlderVersion) {
        warn!(
            group = %self.options.group_id, error = %older,
            "this process mirrors nothing until the older processes have stopped and their \
             sessions have expired"
        );

        loop {
            sleep(POLL_INTERVAL).await;
            match self.describe_group().await {
                Some(members) if self.check_versions(&members).is_ok() => break,
                Some(_) => {}
                None => self.calls.forget_coordinator(),
            }
        }
        info!(group = %self.options.group_id, "the older processes have left the group");
    }
}
