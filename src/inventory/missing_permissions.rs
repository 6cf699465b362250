//! Compares the permissions that a configuration needs with what a cluster reports, and finds out
//! which of them can be granted without locking out other clients.

use std::collections::BTreeSet;

use truemirror_domain::access::acls::AclRule;
use truemirror_domain::access::authorizer::{Acls, Decision};
use truemirror_domain::seen::Unread;
use truemirror_domain::topics::read_only::topic_of;
use truemirror_kafka::admin::default_access::DefaultAccess;
use truemirror_kafka::admin::permission_set::Permissions;
use truemirror_kafka::admin::permissions::WRITE;
use truemirror_kafka::cluster::grants::{AclResource, Guarded, Kind};

use super::cluster::ClusterReader;
use super::permissions::OwnPermissions;

/// What a cluster has reported about the needed permissions.
#[derive(Default)]
pub struct PermissionSurvey {
    pub guarded: Guarded,
    pub missing: Permissions,
    /// Brokers do not report every operation, such as Write on a transactional ID.
    pub has_unreported: bool,
    /// Why further permissions may be missing.
    pub failure: Option<Unread>,
}

/// Compares `needed` with the cluster. A grant for a prefix or for `*` may be unsafe there, so this
/// also adds the missing permissions on the guarded resources within it to `needed`, except on
/// those that belong to other applications.
pub async fn survey_permissions(
    own: &OwnPermissions,
    needed: &mut Permissions,
    is_relevant: impl Fn(&AclResource) -> bool,
) -> PermissionSurvey {
    let tools = own.reader().cluster.tools();
    let mut survey = PermissionSurvey::default();
    let rules = survey.read_acls(own.reader()).await;

    let (_, unproved) = needed.split(&survey.guarded);
    let resources = rules.iter().filter_map(|rule| tools.resource_of(rule));
    let mut checked = needed.clone();
    for resource in BTreeSet::from_iter(resources) {
        if is_relevant(&resource) {
            checked.add_resource(&resource, &unproved.inherited(&resource));
        }
    }

    let fenced = rules.iter().filter(|rule| topic_of(rule).is_some());
    let fenced = BTreeSet::from_iter(fenced.filter_map(|rule| tools.resource_of(rule)));
    for kind in Kind::ALL {
        if let Err(cause) = survey.compare(own, &checked, kind, &fenced).await {
            survey.failure = Some(cause);
        }
    }

    for resource in survey.missing.resources() {
        needed.add_resource(resource, &unproved.inherited(resource));
    }
    survey
}

impl PermissionSurvey {
    /// Returns the cluster's ACLs, or none if they cannot be read.
    async fn read_acls(&mut self, reader: ClusterReader<'_>) -> BTreeSet<AclRule> {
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
            _ => reader.cluster.tools().guarded_by(&rules),
        };
        rules
    }

    /// `fenced` are the topics on which an ACL denies Write to all users.
    async fn compare(
        &mut self,
        own: &OwnPermissions,
        needed: &Permissions,
        kind: Kind,
        fenced: &BTreeSet<AclResource>,
    ) -> Result<(), Unread> {
        let needed = needed.of(kind);
        let scopes = Vec::from_iter(needed.iter().map(|(resource, _)| resource.scope.clone()));
        let answers = own.on_scopes(kind, &scopes).await?;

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
