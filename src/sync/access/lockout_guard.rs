//! Keeps the ACL sync from locking clients out. With `allow.everyone.if.no.acl.found=true`, a
//! resource is open to everyone until it gets its first ACL. On such a destination, this guard
//! holds back those first ACLs and reports them. It never removes an ACL.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;
use truemirror_config::AclFilter;
use truemirror_domain::access::acls::{AclChanges, AclRule};
use truemirror_domain::access::authorizer::Acls;
use truemirror_domain::access::first_acls::first_acls;
use truemirror_domain::side::Side;
use truemirror_kafka::admin::default_access::{DefaultAccess, first_acl_advice};

use super::acl_error::AclError;
use super::super_user::Principal;
use crate::jobs::context::MirrorContext;

/// How long the result of a superuser test stays valid. Brokers read `super.users` only at startup.
const TEST_LIFETIME: Duration = Duration::from_secs(600);

/// The maximum number of resources that the report names. The report is stored in the state topic
/// for `status`, where there is room for only a few names.
const NAMES_IN_COMMAND: usize = 3;

/// Drops the first ACLs that `mirror.acls.include` does not ask for, unless the destination is known
/// to be closed. The readiness rules report the copies that stay exposed.
pub(super) async fn withhold_unasked(
    context: &MirrorContext,
    filter: &AclFilter,
    existing: &BTreeSet<AclRule>,
    changes: &mut AclChanges,
) -> Result<(), AclError> {
    let existing = Acls::new(existing);
    let mut first = first_acls(changes, &existing);
    first.retain(|rule| !filter.matches(rule));

    if !first.is_empty() && context.destination_default(&existing).await? != DefaultAccess::Closed {
        changes.withhold(&first);
    }
    Ok(())
}

impl MirrorContext {
    /// Whether the destination allows access to a resource that none of its `acls` covers.
    pub(super) async fn destination_default(&self, acls: &Acls) -> Result<DefaultAccess, AclError> {
        let access = self.reader(Side::Destination).default_access(acls).await;
        access.map_err(|cause| AclError::unreached(cause.to_string()))
    }
}

#[derive(Default)]
pub(super) struct LockoutGuard {
    last_test: Option<(Principal, Instant)>,
}

impl LockoutGuard {
    /// If the destination is known to be open by default, removes from `changes` the ACLs that
    /// would be the first on their resource, and returns a report about them. `existing` has all
    /// ACLs of the destination.
    #[truemirror_host::boxed]
    pub(super) async fn hold_back(
        &mut self,
        context: &MirrorContext,
        existing: &BTreeSet<AclRule>,
        changes: &mut AclChanges,
    ) -> Result<Option<String>, AclError> {
        let existing = Acls::new(existing);
        let first = first_acls(changes, &existing);
        let Some(example) = first.first() else {
            return Ok(None);
        };
        if !self.is_open(context, &existing).await? {
            return Ok(None);
        }

        changes.withhold(&first);

        let tools = context.destination.tools();
        Ok(Some(format!(
            "{} allows everyone to use a resource without ACLs, so its first ACL would lock out \
             all other clients. truemirror holds back {} of the ACLs, such as {example}. truemirror \
             check lists all resources; {}",
            tools.name(),
            first.len(),
            first_acl_advice(&tools, &first, NAMES_IN_COMMAND)
        )))
    }

    /// True if the destination allows everyone to use a resource without ACLs. False if this cannot
    /// be determined, for example because truemirror is a superuser and is allowed everything
    /// anyway. A request without a response is an error instead.
    async fn is_open(&mut self, context: &MirrorContext, acls: &Acls) -> Result<bool, AclError> {
        match context.destination_default(acls).await? {
            DefaultAccess::Open => Ok(true),
            DefaultAccess::OpenUnlessSuperuser => self.is_ordinary(context).await,
            DefaultAccess::Closed | DefaultAccess::Unknown => Ok(false),
        }
    }

    async fn is_ordinary(&mut self, context: &MirrorContext) -> Result<bool, AclError> {
        self.last_test
            .take_if(|(_, tested_at)| tested_at.elapsed() >= TEST_LIFETIME);
        if self.last_test.is_none() {
            let principal = context.test_principal((context.wall_clock_ms)()).await?;
            self.last_test = Some((principal, Instant::now()));
        }
        Ok(matches!(self.last_test, Some((Principal::Ordinary(_), _))))
    }
}
