//! Determines whether our principal is a superuser on the destination, and so exempt from ACLs. The
//! test never denies access to anything that is in use.
//!
//! No Kafka request reveals this. Brokers hide `super.users`, and ACLs can allow an ordinary
//! principal everything. A DENY tells the two apart, because it overrides every ALLOW and only
//! superusers are exempt. So a test ACL denies Describe on a nonexistent group to all users. Each
//! broker is asked to describe that group, and the ACL is then removed. Simpler requests come
//! first, and may already rule out a superuser.
//!
//! The state topic lists the test ACL as the mirror's before it is created, and until after it is
//! removed, as for synced ACLs. If this process crashes in between, the next one finds the ACL
//! there and removes it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tracing::debug;
use truemirror_domain::access::acls::AclRule;
use truemirror_domain::backoff::Backoff;
use truemirror_domain::error_chain::chain;
use truemirror_domain::topics::read_only::{is_probe, probe, probe_group};
use truemirror_domain::types::BrokerId;
use truemirror_host::random::random;
use truemirror_kafka::admin::acls::{
    create_acls, delete_acls, describe_acls_like, describe_acls_of_kind, may_describe_group,
    no_super_user,
};
use truemirror_kafka::cluster::{Cluster, Lane};
use truemirror_kafka::network::connection::Connection;
use truemirror_wire::error_code::ErrorCode;

use crate::access::acl_error::{AclError, acl_error, at_destination};
use crate::jobs::RoundError;
use crate::jobs::context::MirrorContext;
use crate::jobs::polls::Polls;

/// How long brokers may take to apply a created or removed ACL. Each broker learns of it
/// separately.
const APPLIED_WITHIN: Duration = Duration::from_secs(15);

/// How long to wait before testing again, after finding that our principal is not a superuser.
/// Brokers read `super.users` only at startup.
const ORDINARY_FOR: Duration = Duration::from_secs(600);

/// The pauses between checks of whether a broker has applied an ACL change.
const POLL_PAUSES: Backoff = Backoff {
    first: Duration::from_millis(20),
    cap: Duration::from_millis(500),
};

/// Whether our principal is a superuser.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Principal {
    /// ACLs do not apply to it at these brokers.
    SuperUser(BTreeSet<BrokerId>),
    /// ACLs apply to it. The text says how that was found out.
    Ordinary(String),
}

/// Remembers the result of the superuser test.
#[derive(Debug, Default)]
pub(super) struct PrincipalCache(Option<(Principal, Instant)>);

impl PrincipalCache {
    /// Repeats the test if its last result may be outdated.
    pub(super) async fn get(&mut self, context: &MirrorContext) -> Result<&Principal, AclError> {
        let metadata = context.destination.leaders();
        let valid = self
            .0
            .take()
            .filter(|(principal, tested_at)| match principal {
                // Each broker reads `super.users` from its own file, so a new broker must be tested too.
                Principal::SuperUser(tested) => {
                    metadata.brokers.keys().all(|id| tested.contains(id))
                }
                Principal::Ordinary(_) => tested_at.elapsed() < ORDINARY_FOR,
            });

        let result = match valid {
            Some(result) => result,
            None => {
                let test = context.test_principal((context.wall_clock_ms)());
                (Box::pin(test).await?, Instant::now())
            }
        };
        Ok(&self.0.insert(result).0)
    }
}

fn retriable(message: String) -> AclError {
    AclError::Round(RoundError::Retriable(message))
}

impl MirrorContext {
    /// Determines whether our principal is a superuser on every reachable broker. `now_ms` is the
    /// Unix time in milliseconds.
    pub(crate) async fn test_principal(&self, now_ms: i64) -> Result<Principal, AclError> {
        let timeout = self.request_timeout;
        let connection = self.destination.any(Lane::Changes).await?;
        let group = probe_group(random());
        let rule = probe(&group);

        // These read-only requests always succeed for a superuser. If one is denied, no test ACL is
        // needed.
        match describe_acls_like(&connection, &rule, false, timeout).await {
            Err(error) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
                let message = "it is not authorized to describe ACLs";
                return Ok(Principal::Ordinary(message.to_owned()));
            }
            described => described.map_err(|error| at_destination(&self.destination, &error))?,
        };
        let evidence = no_super_user(&connection, &group, timeout).await;
        let evidence = evidence.map_err(|error| at_destination(&self.destination, &error))?;
        if let Some(message) = evidence {
            return Ok(Principal::Ordinary(message));
        }

        // The test ACL is listed in the state topic first, so that the next process removes it
        // after a crash.
        let rules = vec![rule.clone()];
        let written = self.states.own_acls(&self.mirror, rules, now_ms).await?;
        if written.is_err() {
            return Err(retriable("the mirror is being deleted".to_owned()));
        }

        let principal = self.deny_and_probe(&connection, &group, &rule).await;
        // Remove the test ACL after every outcome.
        self.remove_probes(&connection, &[rule]).await?;
        principal
    }

    /// Creates the test ACL `rule`, and asks each broker whether it applies to our principal.
    async fn deny_and_probe(
        &self,
        connection: &Connection,
        group: &Arc<str>,
        rule: &AclRule,
    ) -> Result<Principal, AclError> {
        let created = create_acls(connection, std::slice::from_ref(rule), self.request_timeout);
        let created = created
            .await
            .map_err(|error| at_destination(&self.destination, &error))?;
        if let Some(Err(refusal)) = created.into_iter().next() {
            if refusal.code == ErrorCode::CLUSTER_AUTHORIZATION_FAILED {
                let message = "it is not authorized to create ACLs";
                return Ok(Principal::Ordinary(message.to_owned()));
            }
            let message = format!("cannot create {rule}: {refusal}");
            return Err(AclError::failed(message));
        }

        let mut tested = BTreeSet::new();
        for broker in self.destination.leaders().brokers.keys().copied() {
            // An unreachable broker is not in `tested`, so the next check repeats the test.
            let connection = match self.destination.broker(broker, Lane::Control).await {
                Ok(connection) => connection,
                Err(error) => {
                    debug!(
                        mirror = %self.mirror, %broker, error = %chain(&error),
                        "a broker cannot be asked"
                    );
                    continue;
                }
            };

            if !self.is_exempt_from(&connection, group, rule).await? {
                let message = format!(
                    "an ACL that denies access to all users applies to it on broker {broker}"
                );
                return Ok(Principal::Ordinary(message));
            }
            tested.insert(broker);
        }

        if tested.is_empty() {
            return Err(AclError::unreached("no destination broker is reachable"));
        }
        Ok(Principal::SuperUser(tested))
    }

    /// Waits until a broker has applied the test ACL. True if it still lets us describe the group.
    async fn is_exempt_from(
        &self,
        connection: &Connection,
        group: &Arc<str>,
        rule: &AclRule,
    ) -> Result<bool, AclError> {
        let rules = BTreeSet::from([rule.clone()]);
        let is_applied = |shown: &BTreeSet<AclRule>| shown.contains(rule);
        wait_for_rules(
            &self.destination,
            self.request_timeout,
            connection,
            &rules,
            is_applied,
        )
        .await?;

        let is_allowed = may_describe_group(connection, group, self.request_timeout).await;
        let is_allowed = is_allowed.map_err(|error| at_destination(&self.destination, &error))?;

        // The response proves something only if the ACL existed both before and after it, so check
        // that it is still there.
        let shown = describe_acls_like(connection, rule, false, self.request_timeout).await;
        let shown = shown.map_err(|error| at_destination(&self.destination, &error))?;
        if !shown.contains(rule) {
            return Err(retriable(format!("{rule} was removed outside truemirror")));
        }
        Ok(is_allowed)
    }

    /// Removes test ACLs that an earlier process has left.
    pub(crate) async fn remove_left_probes(&self) -> Result<(), AclError> {
        let owned = self.states.copied_acls_here(&self.mirror).await?;
        let left: Vec<AclRule> = owned.into_iter().filter(is_probe).collect();
        if left.is_empty() {
            return Ok(());
        }

        let connection = self.destination.any(Lane::Changes).await?;
        self.remove_probes(&connection, &left).await
    }

    /// Removes test ACLs, and then their entries in the state topic. Each ACL names a random group
    /// that nobody uses.
    async fn remove_probes(
        &self,
        connection: &Connection,
        rules: &[AclRule],
    ) -> Result<(), AclError> {
        match delete_acls(connection, rules, self.request_timeout).await {
            Ok(responses) => {
                let mut outcomes = rules.iter().zip(responses);
                let refused = outcomes.find_map(|(rule, response)| Some((rule, response.err()?)));
                if let Some((rule, refusal)) = refused {
                    return Err(AclError::failed(format!("cannot remove {rule}: {refusal}")));
                }
            }
            // Without an authorizer there are no rules.
            Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => {}
            Err(error) => return Err(at_destination(&self.destination, &error)),
        }

        let rules = rules.to_vec();
        Ok(self.states.forget_acls(&self.mirror, rules).await?)
    }
}

/// Waits until the broker of `connection` shows ACLs that satisfy `is_applied`. `rules` may differ
/// only in the name of their resource, and in their principal.
pub(crate) async fn wait_for_rules(
    cluster: &Cluster,
    timeout: Duration,
    connection: &Connection,
    rules: &BTreeSet<AclRule>,
    is_applied: impl Fn(&BTreeSet<AclRule>) -> bool + Send,
) -> Result<(), AclError> {
    let Some(first) = rules.first() else {
        return Ok(());
    };

    let mut polls = Polls::new(POLL_PAUSES, APPLIED_WITHIN);
    loop {
        let shown = if rules.len() == 1 {
            describe_acls_like(connection, first, false, timeout).await
        } else {
            describe_acls_of_kind(connection, first, timeout).await
        };
        let shown = shown.map_err(|error| acl_error(&cluster.tools(), &error, "Alter"))?;
        if is_applied(&shown) {
            return Ok(());
        }
        if !polls.next().await {
            return Err(retriable(format!(
                "a broker of the {} has not applied an ACL change yet, such as {first}",
                cluster.side()
            )));
        }
    }
}
