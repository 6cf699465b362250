//! Compares the permissions that a configuration needs with what a cluster reports, and finds out
//! which of them can be granted without locking out other clients.

use std::collections::BTreeSet;

use truemirror_config::{Config, Mirror};
use truemirror_domain::access::acls::AclRule;
use truemirror_domain::access::authorizer::{Acls, Decision};
use truemirror_domain::seen::Unread;
use truemirror_domain::topics::read_only::topic_of;
use truemirror_kafka::admin::default_access::DefaultAccess;
use truemirror_kafka::admin::permissions::WRITE;
use truemirror_kafka::cluster::grants::{AclResource, Guarded, Kind};

use super::permissions::Permissions;
use crate::survey::Connected;

/// What a cluster has reported about the needed permissions.
#[derive(Default)]
pub(super) struct Observed {
    pub(super) guarded: Guarded,
    pub(super) missing: Permissions,
    /// Brokers do not report every operation, such as Write on a transactional ID.
    pub(super) has_unreported: bool,
    /// Why further permissions may be missing.
    pub(super) failure: Option<Unread>,
}

/// Compares `needed` with the cluster. A grant for a prefix or for `*` may be unsafe there, so this
/// also adds the missing permissions on the guarded resources within it to `needed`.
pub(super) async fn observe(
    config: &Config,
    connected: &Connected,
    needed: &mut Permissions,
) -> Observed {
    let mut observed = Observed::default();
    let rules = observed.read_acls(connected).await;

    let (_, unproved) = needed.split(&observed.guarded);
    let resources = rules
        .iter()
        .filter_map(|rule| connected.tools.resource_of(rule));
    let mut checked = needed.clone();
    for resource in BTreeSet::from_iter(resources) {
        if is_selected(config, &resource) {
            checked.add_resource(&resource, &unproved.inherited(&resource));
        }
    }

    let fenced = rules.iter().filter(|rule| topic_of(rule).is_some());
    let fenced = BTreeSet::from_iter(fenced.filter_map(|rule| connected.tools.resource_of(rule)));
    for kind in Kind::ALL {
        if let Err(cause) = observed.compare(connected, &checked, kind, &fenced).await {
            observed.failure = Some(cause);
        }
    }

    for resource in observed.missing.resources() {
        needed.add_resource(resource, &unproved.inherited(resource));
    }
    observed
}

impl Observed {
    /// Returns the cluster's ACLs, or none if they cannot be read.
    async fn read_acls(&mut self, connected: &Connected) -> BTreeSet<AclRule> {
        let reader = connected.reader();
        let rules = match reader.acls().await {
            Ok(rules) => rules.unwrap_or_default(),
            // Describe on the cluster is missing, which the comparison will find.
            Err(Unread::Blocked(_)) => return BTreeSet::new(),
            Err(cause) => {
                self.failure = Some(cause);
                return BTreeSet::new();
            }
        };

        // Only now can a single denial prove that the whole cluster is closed. Without the list of
        // ACLs, it could be due to an ACL for `*`.
        self.guarded = match reader.default_access(&Acls::new(&rules)).await {
            Ok(DefaultAccess::Closed) => Guarded::everything(),
            _ => connected.tools.guarded_by(&rules),
        };
        rules
    }

    /// `fenced` are the topics on which an ACL denies Write to all users.
    async fn compare(
        &mut self,
        connected: &Connected,
        needed: &Permissions,
        kind: Kind,
        fenced: &BTreeSet<AclResource>,
    ) -> Result<(), Unread> {
        let needed = needed.of(kind);
        let scopes = Vec::from_iter(needed.iter().map(|(resource, _)| resource.scope.clone()));
        let answers = connected.permissions.on_scopes(kind, &scopes).await?;

        for ((resource, operations), authorized) in needed.into_iter().zip(answers) {
            let mut denied = authorized.with(Decision::Denied, &operations);
            if !denied.is_empty() {
                self.guarded.add(resource);
            }

            let mut unreported = authorized.with(Decision::Unknown, &operations);
            // A write fence overrides every grant, so it hides whether Write is granted.
            if fenced.contains(resource) {
                unreported.extend(denied.extract_if(.., |operation| *operation == WRITE));
            }
            self.missing.add_resource(resource, &denied);
            self.has_unreported |= !unreported.is_empty();
        }
        Ok(())
    }
}

/// False for the topics of other applications, on which truemirror needs no permissions.
fn is_selected(config: &Config, resource: &AclResource) -> bool {
    let name = resource.scope.example();
    let selects = |mirror: &Mirror| {
        let filter = &mirror.topics.filter;
        filter.matches(&name) || filter.matches(&filter.prefix.copy(&name))
    };
    resource.kind != Kind::Topic || config.mirrors.iter().any(selects)
}
