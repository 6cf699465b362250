//! Reads the facts of one cluster for a verdict. Must not judge them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use truemirror_domain::access::acls::AclRule;
use truemirror_domain::error_chain::chain;
use truemirror_domain::state_topic::group_records::Ends;
use truemirror_kafka::admin::acls::describe_acls;
use truemirror_kafka::admin::describe_broker_configs;
use truemirror_kafka::admin::quotas::describe_scram_users;
use truemirror_kafka::cluster::{Cluster, Lane, Metadata, Topics};
use truemirror_kafka::membership::described::{DescribedMember, describe_members};
use truemirror_kafka::offsets::OffsetKind;
use truemirror_kafka::offsets::log_ends::topic_ends;
use truemirror_wire::error_code::ErrorCode;

use crate::Depth;

pub(crate) struct Access {
    /// `None` without an authorizer.
    pub(crate) acls: Option<BTreeSet<AclRule>>,
    /// The SCRAM users with their mechanisms, if the cluster shows them.
    pub(crate) users: Option<BTreeMap<Arc<str>, Vec<&'static str>>>,
}

pub(crate) struct Seen<'c> {
    pub(crate) cluster: &'c Cluster,
    pub(crate) name: &'c str,
    pub(crate) answer: Option<Result<(), String>>,
    /// All topics.
    pub(crate) listing: Option<Arc<Metadata>>,
    pub(crate) members: Option<Vec<DescribedMember>>,
    pub(crate) access: Result<Access, String>,
}

impl<'c> Seen<'c> {
    pub(crate) async fn read(
        cluster: &'c Cluster,
        name: &'c str,
        group: Option<&Arc<str>>,
        depth: Depth,
        patience: Duration,
    ) -> Self {
        let late = || format!("no response within {patience:?}");
        let mut seen = Self {
            cluster,
            name,
            answer: None,
            listing: None,
            members: None,
            access: Err(late()),
        };
        let topics = match depth {
            Depth::Names => return seen,
            Depth::Contact => Topics::Named(Vec::new()),
            Depth::Findings | Depth::Lag => Topics::All,
        };
        let listing = timeout(patience, cluster.refresh(topics))
            .await
            .map_err(|_| late());
        let listing =
            listing.and_then(|listing| listing.map_err(|error| chain(&error).to_string()));
        seen.answer = Some(listing.clone().map(drop));
        let Ok(listing) = listing else { return seen };
        let members = async {
            seen.members = describe_members(cluster, group?).await;
            Some(())
        };
        let rights = async {
            if depth > Depth::Contact {
                seen.listing = Some(listing);
                seen.access = access(cluster).await;
            }
        };
        // A late fact stays unknown.
        timeout(patience, futures::future::join(members, rights))
            .await
            .ok();
        seen
    }

    /// One offset of each partition. Leaves out a topic whose leaders do not respond.
    pub(crate) async fn ends(
        &self,
        topics: &[Arc<str>],
        kind: OffsetKind,
        patience: Duration,
    ) -> BTreeMap<Arc<str>, Ends> {
        let Some(listing) = &self.listing else {
            return BTreeMap::new();
        };
        timeout(patience, topic_ends(self.cluster, listing, topics, kind))
            .await
            .unwrap_or_default()
    }

    /// False if the cluster refuses a resource without ACLs. Brokers show that the key is set, but
    /// can hide its value.
    pub(crate) async fn may_allow_everyone(&self, patience: Duration) -> bool {
        let reading = async {
            let broker = *self.listing.as_ref()?.brokers.keys().next()?;
            let connection = self.cluster.broker(broker, Lane::Control).await.ok()?;
            let configs = describe_broker_configs(
                &connection,
                broker,
                self.cluster.options().request_timeout,
            )
            .await
            .ok()?;
            Some(
                configs
                    .get("allow.everyone.if.no.acl.found")
                    .is_some_and(|entry| entry.value.as_deref() != Some("false")),
            )
        };
        timeout(patience, reading).await != Ok(Some(false))
    }
}

async fn access(cluster: &Cluster) -> Result<Access, String> {
    if cluster.tools().has_iam() {
        return Err("IAM policies grant its rights".to_owned());
    }
    let connection = cluster
        .any(Lane::Control)
        .await
        .map_err(|error| chain(&error).to_string())?;
    let limit = cluster.options().request_timeout;
    let acls = match describe_acls(&connection, limit).await {
        Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => None,
        acls => Some(acls.map_err(|error| chain(&error).to_string())?),
    };
    Ok(Access {
        acls,
        users: describe_scram_users(&connection, limit).await.ok(),
    })
}
