//! Creates and removes the deny ACLs of fences, and waits until the brokers enforce the change. The
//! caller chooses the ACLs and lists them in the state topic. All ACLs in one call must deny the
//! same operation.

use std::collections::BTreeSet;
use std::slice::from_ref;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use tracing::warn;
use truemirror_domain::access::acls::AclRule;
use truemirror_domain::access::deletions;
use truemirror_domain::topics::read_fence::read_denial;
use truemirror_domain::topics::read_only::rule;
use truemirror_domain::topics::write_fence::ClusterAcls;
use truemirror_domain::types::BrokerId;
use truemirror_kafka::admin::acls::{
    create_acls, delete_matching_acls, describe_acls, describe_acls_of_kind,
};
use truemirror_kafka::admin::permissions::{ALTER, WRITE, allowed, lacks};
use truemirror_kafka::admin::{AdminError, Refusal, describe_cluster};
use truemirror_kafka::cluster::{Cluster, Lane};

use crate::access::acl_error::{AclError, acl_error, remedy};
use crate::access::super_user::wait_for_rules;

/// The denials in one request. Clients lose access from the first request of a fence on, so there
/// should be few. A controller accepts 10,000, but ZooKeeper needs milliseconds for each.
const CREATED_AT_ONCE: usize = 2_500;

/// What a broker shows when it has applied a change of ACLs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Expected {
    Present,
    Absent,
}

/// The ACLs of one cluster that deny an operation on a topic.
#[derive(Clone, Copy, Debug)]
pub struct Denials<'c> {
    pub cluster: &'c Cluster,
    /// How long each response may take.
    pub timeout: Duration,
}

impl Denials<'_> {
    pub fn error(self, error: &AdminError) -> AclError {
        let tools = self.cluster.tools();
        // A service without the ACL requests can hold no fence, whatever it grants.
        if error.is_unsupported() {
            return AclError::NoAuthorizer(tools.side());
        }
        acl_error(&tools, error, "Alter")
    }

    /// All ACLs of the cluster.
    pub async fn all_acls(self) -> Result<ClusterAcls, AclError> {
        Ok(ClusterAcls::new(self.all_rules().await?))
    }

    pub(super) async fn all_rules(self) -> Result<BTreeSet<AclRule>, AclError> {
        let connection = self.cluster.any(Lane::Control).await?;
        let rules = describe_acls(&connection, self.timeout).await;
        rules.map_err(|error| self.error(&error))
    }

    /// Fails if truemirror is not permitted to change ACLs. Call it before listing an ACL in the
    /// state topic. Otherwise every run of a job would list ACLs whose creation is then rejected.
    pub(crate) async fn require_alter(self) -> Result<(), AclError> {
        let connection = self.cluster.any(Lane::Control).await?;
        let cluster = describe_cluster(&connection, self.timeout).await;
        let cluster = cluster.map_err(|error| acl_error(&self.cluster.tools(), &error, "Alter"))?;

        if lacks(cluster.cluster_authorized_operations, ALTER) {
            let remedy = self.cluster.tools().remedy(&["Alter"], &["--cluster"]);
            return Err(AclError::failed(format!(
                "not authorized to change ACLs; {remedy}"
            )));
        }
        Ok(())
    }

    /// The denials of Write that exist.
    pub async fn existing(self) -> Result<BTreeSet<AclRule>, AclError> {
        self.existing_like(&rule(&"".into())).await
    }

    pub(crate) async fn existing_for_reads(self) -> Result<BTreeSet<AclRule>, AclError> {
        let any = Arc::default();
        self.existing_like(&read_denial(&any, &any)).await
    }

    /// The ACLs that differ from `example` at most in their topic and principal.
    async fn existing_like(self, example: &AclRule) -> Result<BTreeSet<AclRule>, AclError> {
        let connection = self.cluster.any(Lane::Control).await?;
        let rules = describe_acls_of_kind(&connection, example, self.timeout).await;
        rules.map_err(|error| self.error(&error))
    }

    /// True if every broker lets truemirror write to `topic`, which must have an ACL that denies
    /// Write to all users. Only a superuser can do that.
    pub async fn is_exempt(self, topic: &Arc<str>) -> Result<bool, AclError> {
        let brokers: Vec<BrokerId> = self.cluster.leaders().brokers.keys().copied().collect();
        let answers = brokers
            .into_iter()
            .map(|broker| self.may_write_at(broker, topic));
        let answers = try_join_all(answers).await?;
        Ok(!answers.is_empty() && !answers.contains(&false))
    }

    async fn may_write_at(self, broker: BrokerId, topic: &Arc<str>) -> Result<bool, AclError> {
        let connection = self.cluster.broker(broker, Lane::Control).await?;
        let permissions = allowed(&connection, from_ref(topic), self.timeout).await;
        let permissions = permissions.map_err(|error| self.error(&error.into()))?;
        Ok(permissions
            .get(topic)
            .is_some_and(|bits| !lacks(*bits, WRITE)))
    }

    /// Creates denials. Does not wait for the brokers: see [`Self::wait_until_applied`].
    pub async fn create(self, rules: &[AclRule]) -> Result<(), AclError> {
        match self.try_create(rules).await?.first() {
            Some((rule, refusal)) => Err(self.rejected("create", rule, refusal)),
            None => Ok(()),
        }
    }

    /// Like [`Self::create`], but returns the ACLs that the cluster has rejected.
    pub(super) async fn try_create(
        self,
        rules: &[AclRule],
    ) -> Result<Vec<(AclRule, Refusal)>, AclError> {
        let connection = self.cluster.any(Lane::Changes).await?;
        let mut rejected = Vec::new();
        for chunk in rules.chunks(CREATED_AT_ONCE) {
            let responses = create_acls(&connection, chunk, self.timeout).await;
            let responses = responses.map_err(|error| self.error(&error))?;
            for (rule, response) in chunk.iter().zip(responses) {
                rejected.extend(response.err().map(|refusal| (rule.clone(), refusal)));
            }
        }
        Ok(rejected)
    }

    /// Waits until every broker applies these denials. An unreachable broker is an error: clients
    /// may still reach it.
    pub async fn wait_until_applied(self, rules: &[AclRule]) -> Result<(), AclError> {
        self.wait(&rules.iter().cloned().collect(), Expected::Present)
            .await
    }

    /// Removes denials, and waits until no reachable broker applies them.
    pub async fn remove(self, rules: &[AclRule]) -> Result<(), AclError> {
        let rules: BTreeSet<AclRule> = rules.iter().cloned().collect();
        let Some(example) = rules.first() else {
            return Ok(());
        };

        let existing = match self.existing_like(example).await {
            Err(AclError::NoAuthorizer(_)) => {
                // Nobody is denied anything without an authorizer, and no request can reach the
                // ACLs that may still be stored.
                let tools = self.cluster.tools();
                warn!(
                    "{} has no authorizer any more. If you enable one again, old ACLs may deny \
                     access, such as {example}. Look for them with {} --list",
                    tools.name(),
                    tools.command("kafka-acls.sh")
                );
                return Ok(());
            }
            existing => existing?,
        };

        for filters in deletions::requests(&rules, &existing) {
            let connection = self.cluster.any(Lane::Changes).await?;
            let deleted = delete_matching_acls(&connection, example, &filters, self.timeout).await;
            let deleted = deleted.map_err(|error| self.error(&error))?;
            self.restore(&deleted.rules - &rules).await?;

            // A cluster that rejects the removal may also have rejected the creation of a denial
            // that the state topic lists. If none of the ACLs exists, there is nothing to remove.
            if let Some(refusal) = deleted.refusal
                && let Some(rule) = rules.intersection(&existing).next()
            {
                return Err(self.rejected("remove", rule, &refusal));
            }
        }
        self.wait(&rules, Expected::Absent).await
    }

    /// Creates the denials of others again. A filter matches one if it is newer than the list of
    /// ACLs that the filter was chosen from.
    async fn restore(self, rules: BTreeSet<AclRule>) -> Result<(), AclError> {
        if rules.is_empty() {
            return Ok(());
        }

        for rule in &rules {
            warn!(
                cluster = self.cluster.name(), %rule,
                "an ACL that somebody had just created was removed with a fence, creating it again"
            );
        }
        self.create(&Vec::from_iter(rules)).await
    }

    pub(super) fn rejected(self, what: &str, rule: &AclRule, refusal: &Refusal) -> AclError {
        let tools = self.cluster.tools();
        AclError::failed(format!(
            "the {} rejected the request to {what} {rule}: {refusal}{}",
            tools.side(),
            remedy(&tools, refusal)
        ))
    }

    async fn wait(self, rules: &BTreeSet<AclRule>, expected: Expected) -> Result<(), AclError> {
        if rules.is_empty() {
            return Ok(());
        }

        let mut waits = Vec::new();
        for broker in self.cluster.leaders().brokers.keys() {
            waits.push(self.wait_at(*broker, rules, expected));
        }
        try_join_all(waits).await.map(drop)
    }

    async fn wait_at(
        self,
        broker: BrokerId,
        rules: &BTreeSet<AclRule>,
        expected: Expected,
    ) -> Result<(), AclError> {
        let connection = match self.cluster.broker(broker, Lane::Control).await {
            Ok(connection) => connection,
            // The ACL is already deleted, so at worst a lagging broker denies writes a little
            // longer.
            Err(_) if expected == Expected::Absent => return Ok(()),
            Err(error) => {
                self.cluster.request_refresh();
                return Err(error.into());
            }
        };

        let is_applied = |shown: &BTreeSet<AclRule>| match expected {
            Expected::Present => rules.is_subset(shown),
            Expected::Absent => rules.is_disjoint(shown),
        };
        wait_for_rules(self.cluster, self.timeout, &connection, rules, is_applied).await
    }
}
