//! Detects whether a cluster is *open*, meaning that everyone may use a resource that has no ACLs,
//! or *closed*. On an open cluster, the first ACL on a resource locks out all other clients, so
//! this file also builds the advice on what to grant first. It creates no ACLs.
//!
//! Brokers hide the value of `allow.everyone.if.no.acl.found`, so truemirror probes a resource that
//! has no ACL. A denial proves that the cluster is closed. A success proves that it is open only if
//! another request is denied, because a superuser may do everything.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::access::acls::{AclRule, ResourceType};
use truemirror_domain::access::authorizer::Acls;
use truemirror_domain::topics::read_only::denied_of_cluster;

use super::acls::may_describe_group;
use super::describe_cluster;
use super::errors::AdminError;
use super::permissions::{Visibility, may_describe_transactional_ids, visibility};
use crate::cluster::Cluster;
use crate::cluster::grants::{AclResource, Grant, Guarded, Kind};
use crate::cluster::tools::Tools;
use crate::network::connection::Connection;

/// A name that no resource has, and that is unlikely to begin with the prefix of an ACL.
const UNUSED_NAME: &str = "--truemirror-probe";

/// The maximum number of topics with ACLs that truemirror probes in search of a denial.
const GUARDED_TOPICS: usize = 100;

/// Whether a cluster allows access to a resource without ACLs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefaultAccess {
    Closed,
    Open,
    /// truemirror may use such a resource, but perhaps only because it is a superuser.
    OpenUnlessSuperuser,
    /// There is no resource without ACLs to probe.
    Unknown,
}

/// Sends the probes to one broker.
pub struct AccessProbe<'c> {
    pub cluster: &'c Cluster,
    pub connection: &'c Connection,
    pub timeout: Duration,
}

impl AccessProbe<'_> {
    /// Finds out whether the cluster is open or closed. `acls` are all ACLs of the cluster.
    pub async fn default_access(&self, acls: &Acls) -> Result<DefaultAccess, AdminError> {
        Ok(match self.may_use_unguarded_resource(acls).await? {
            None => DefaultAccess::Unknown,
            Some(false) => DefaultAccess::Closed,
            Some(true) if self.is_denied_anything(acls).await? => DefaultAccess::Open,
            Some(true) => DefaultAccess::OpenUnlessSuperuser,
        })
    }

    async fn may_use_unguarded_resource(&self, acls: &Acls) -> Result<Option<bool>, AdminError> {
        if !acls.guards(ResourceType::Group, UNUSED_NAME) {
            let group = UNUSED_NAME.into();
            let is_allowed = may_describe_group(self.connection, &group, self.timeout).await?;
            return Ok(Some(is_allowed));
        }
        if !acls.guards(ResourceType::Topic, &self.unused_topic()) {
            return Ok(Some(!self.hides_any(&[self.unused_topic()]).await?));
        }

        if acls.guards(ResourceType::TransactionalId, UNUSED_NAME) {
            return Ok(None);
        }
        let ids = [UNUSED_NAME.into()];
        let answers = may_describe_transactional_ids(self.connection, &ids, self.timeout).await?;
        Ok(answers.into_values().next())
    }

    /// True if the broker denies truemirror an operation on the cluster, or hides a topic that has
    /// ACLs. Such a denial proves that truemirror is not a superuser.
    async fn is_denied_anything(&self, acls: &Acls) -> Result<bool, AdminError> {
        let cluster = describe_cluster(self.connection, self.timeout).await?;
        if !denied_of_cluster(cluster.cluster_authorized_operations).is_empty() {
            return Ok(true);
        }

        let guarded = acls.of_type(ResourceType::Topic);
        let names: BTreeSet<_> = guarded.map(|rule| &rule.resource_name).collect();
        let names = Vec::from_iter(names.into_iter().take(GUARDED_TOPICS).cloned());
        self.hides_any(&names).await
    }

    async fn hides_any(&self, topics: &[Arc<str>]) -> Result<bool, AdminError> {
        let answers = visibility(self.connection, topics, self.timeout).await?;
        Ok(answers.values().any(|answer| *answer == Visibility::Hidden))
    }

    fn unused_topic(&self) -> Arc<str> {
        self.cluster.view().prefix().copy(UNUSED_NAME)
    }
}

/// Advice on what to grant before `rules` become the first ACLs on their resources. It names at most
/// `most_names` resources of each type.
pub fn first_acl_advice(tools: &Tools, rules: &BTreeSet<AclRule>, most_names: usize) -> String {
    let mut by_kind: BTreeMap<Kind, BTreeSet<AclResource>> = BTreeMap::new();
    let mut has_other_resources = false;
    for rule in rules {
        match tools.resource_of(rule) {
            Some(resource) if resource.kind != Kind::Cluster => {
                by_kind.entry(resource.kind).or_default().insert(resource);
            }
            _ => has_other_resources = true,
        }
    }

    let mut lines = Vec::new();
    if has_other_resources {
        lines.push(
            "select only TOPIC, GROUP and TRANSACTIONAL_ID in mirror.acls.include, or first grant \
             the administrators, the brokers and truemirror access to the other resources"
                .to_owned(),
        );
    }
    if !by_kind.is_empty() {
        lines.push(format!(
            "first grant access to the clients that already use these resources on {}, and then \
             to truemirror",
            tools.name()
        ));
    }

    let resources = by_kind.into_values();
    let resources = resources.flat_map(|of_kind| of_kind.into_iter().take(most_names));
    let grant = Grant::new(&["All"], resources);
    lines.extend(tools.grant_lines(&[grant], &Guarded::default()));
    lines.join("\n")
}
