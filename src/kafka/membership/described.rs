//! Discovers the truemirror processes that run alongside a cluster, by describing the Kafka group
//! that they form and decoding each member's metadata. It does not join the group, so commands can
//! use it.

use std::sync::Arc;

use futures::future::{FutureExt, select_ok};
use truemirror_domain::assign::offers::Offer;
use truemirror_wire::consumer_protocol::{ConsumerProtocolSubscription, MemberData, decode};
use truemirror_wire::member_page::{self, MemberPage};
use truemirror_wire::paths;

use super::Identity;
use super::offering::offer_of;
use crate::admin::describe_group;
use crate::cluster::{Cluster, Lane};

pub struct DescribedMember {
    pub identity: Identity,
    /// The address from which it connects to the broker.
    pub host: String,
    /// The mirrors that it can run. `None` if its version does not report them.
    pub offer: Option<Offer>,
    /// Where its status page is.
    pub page: Option<MemberPage>,
}

/// The members of `group`. `None` if no broker describes the group, or during a rebalance.
#[truemirror_host::boxed]
pub async fn describe_members(cluster: &Cluster, group: &Arc<str>) -> Option<Vec<DescribedMember>> {
    // Ask all brokers, because FindCoordinator would make a new cluster create
    // `__consumer_offsets`.
    let mut requests = Vec::new();
    for id in cluster.leaders().brokers.keys().copied() {
        let request = async move {
            let connection = cluster.broker(id, Lane::Control).await.map_err(drop)?;
            describe_group(&connection, group, cluster.options().request_timeout)
                .await
                .map_err(drop)
        };
        requests.push(request.boxed());
    }
    if requests.is_empty() {
        return None;
    }

    // Only the coordinator of the group responds without an error.
    let (described, _) = select_ok(requests).await.ok()?;
    let members = described.members.into_iter().map(|member| {
        let subscription: ConsumerProtocolSubscription = decode(member.member_metadata).ok()?;
        let bytes = subscription.user_data?;
        let data: MemberData = decode(bytes.clone()).ok()?;
        Some(DescribedMember {
            page: member_page::decode(bytes.clone()),
            offer: offer_of(&data, &paths::decode::<MemberData>(Some(bytes))),
            identity: Identity::from_data(data),
            host: member.client_host.trim_start_matches('/').to_owned(),
        })
    });
    members.collect()
}
