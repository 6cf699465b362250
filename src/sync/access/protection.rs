//! Gives a copy or a rescue topic its ACLs before it gets a record. `domain::access::privacy`
//! chooses them. From then on, the ACL sync keeps those of a copy up to date.

use std::collections::{BTreeMap, BTreeSet};
use std::slice::from_ref;
use std::sync::Arc;

use tracing::info;
use truemirror_domain::access::acls::AclRule;
use truemirror_domain::access::privacy::{AccessControl, Exposure, Privacy};
use truemirror_domain::seen::Unread;
use truemirror_domain::side::Side;
use truemirror_domain::topics::rescue::RESCUE_PREFIX;
use truemirror_inventory::ClusterReader;

use super::acl_error::AclError;
use super::denials::Denials;
use crate::jobs::context::MirrorContext;

/// A topic whose mirroring is about to start.
pub(crate) struct Starting {
    pub(crate) topic: Arc<str>,
    /// The destination has never had the topic, so it has no clients there.
    pub(crate) is_absent: bool,
}

/// For each topic that is not protected, its exposure or the error of its ACLs.
pub(crate) type Unprotected = BTreeMap<Arc<str>, Result<Exposure, AclError>>;

impl MirrorContext {
    /// Creates the ACLs that the copies of these topics need.
    pub(crate) async fn protect_copies(
        &self,
        topics: Vec<Starting>,
    ) -> Result<Unprotected, AclError> {
        // A fence is listed from before its creation until after its removal. So one of the two
        // lists has each fence among the ACLs that are read between them.
        let mut fences = self.source_fences().await;
        let mut acls = self.reader(Side::Source).acls().await;
        match &mut acls {
            Ok(None) => return Ok(Unprotected::new()),
            Ok(Some(acls)) => {
                fences.append(&mut self.source_fences().await);
                acls.retain(|rule| !fences.contains(rule));
            }
            Err(_) => {}
        }
        let source = self.access_control(Side::Source, acls).await?;
        if topics
            .iter()
            .all(|starting| source.has_nothing_to_hide(&starting.topic))
        {
            return Ok(Unprotected::new());
        }
        let mut destination = self.access_on(Side::Destination).await?;

        let mut changed = BTreeSet::new();
        let mut grants = BTreeSet::new();
        let mut synced = BTreeSet::new();
        for Starting { topic, is_absent } in &topics {
            let protection = Privacy::of_copy(&source, &destination, topic).protection(*is_absent);
            changed.extend(protection.rules().map(|_| topic));
            grants.extend(protection.grants);
            synced.extend(protection.synced);
        }
        let rules = &grants | &synced;
        destination.add(&rules);
        let created = self.create_and_list(rules, synced).await;

        let mut unprotected = Unprotected::new();
        for Starting { topic, .. } in &topics {
            let outcome = match &created {
                Err(error) if changed.contains(topic) => Some(Err(error.clone())),
                _ => Privacy::of_copy(&source, &destination, topic)
                    .exposure()
                    .map(Ok),
            };
            unprotected.extend(outcome.map(|outcome| (Arc::clone(topic), outcome)));
        }
        Ok(unprotected)
    }

    /// Creates the ACLs that make a rescue topic as private as the destination's `topic`. Returns
    /// false if it is exposed nonetheless.
    pub(crate) async fn protect_rescue_topic(
        &self,
        topic: &Arc<str>,
        rescue_topic: &Arc<str>,
    ) -> Result<bool, AclError> {
        let mut cluster = self.access_on(Side::Destination).await?;
        let exposure = |cluster: &AccessControl| {
            Privacy::of_rescue_topic(cluster, topic, rescue_topic).exposure()
        };
        let needs_acls = exposure(&cluster).is_some();

        let mut rules = cluster.reservation(RESCUE_PREFIX);
        cluster.add(&rules);
        // Only a grant for all topics lets in a principal that the topic denies. Nothing removes the
        // denials of a rescue topic, so they are created only then.
        if let Some(Exposure::Denied(_)) = exposure(&cluster) {
            let privacy = Privacy::of_rescue_topic(&cluster, topic, rescue_topic);
            rules.extend(privacy.protection(false).synced);
            cluster.add(&rules);
        }

        // Records that everybody can read are saved even without the permission to create ACLs.
        let created = self.create_and_list(rules, BTreeSet::new()).await;
        if needs_acls {
            created?;
        }
        Ok(exposure(&cluster).is_none())
    }

    /// The fences on the source, according to the current state topics.
    pub(super) async fn source_fences(&self) -> BTreeSet<AclRule> {
        self.upstream.catch_up(&self.source).await;
        self.states.model().fence_rules(self.upstream.model())
    }

    pub(super) fn reader(&self, side: Side) -> ClusterReader<'_> {
        ClusterReader {
            cluster: self.clusters()[side],
            time_limit: self.request_timeout,
        }
    }

    pub(crate) const fn destination_denials(&self) -> Denials<'_> {
        Denials {
            cluster: &self.destination,
            timeout: self.request_timeout,
        }
    }

    pub const fn source_denials(&self) -> Denials<'_> {
        Denials {
            cluster: &self.source,
            timeout: self.request_timeout,
        }
    }

    pub(crate) async fn access_on(&self, side: Side) -> Result<AccessControl, AclError> {
        let acls = self.reader(side).acls().await;
        self.access_control(side, acls).await
    }

    async fn access_control(
        &self,
        side: Side,
        acls: Result<Option<BTreeSet<AclRule>>, Unread>,
    ) -> Result<AccessControl, AclError> {
        let state_topic = self.states.configured_topic();
        let reader = self.reader(side);
        let reading = reader.access_control(acls.as_ref().map(Option::as_ref), state_topic);

        reading.await.map_err(|unread| match unread {
            Unread::Blocked(cause) => AclError::failed(format!(
                "truemirror must list the ACLs to keep the records private: {cause}; {}",
                self.tools(side).remedy(&["Describe"], &["--cluster"])
            )),
            other => AclError::unreached(other.to_string()),
        })
    }

    /// Creates `rules`, and lists those that are `synced` in the state topic. That comes second,
    /// because a pair would take a listed ACL that does not exist for a revoked one.
    async fn create_and_list(
        &self,
        rules: BTreeSet<AclRule>,
        synced: BTreeSet<AclRule>,
    ) -> Result<(), AclError> {
        let rules = Vec::from_iter(rules);
        let Some(last) = rules.last() else {
            return Ok(());
        };

        let denials = self.destination_denials();
        denials.create(&rules).await?;
        for rule in &rules {
            info!(mirror = %self.mirror, rule = rule.to_string(), "ACL created");
        }
        self.own_acls(Vec::from_iter(synced)).await?;

        // Brokers apply ACLs in the order of their creation.
        denials.wait_until_applied(from_ref(last)).await
    }

    /// Lists ACLs in the state topic as owned by this mirror. Returns false if the mirror is being
    /// deleted.
    pub(super) async fn own_acls(&self, rules: Vec<AclRule>) -> Result<bool, AclError> {
        if rules.is_empty() {
            return Ok(true);
        }
        let now_ms = (self.wall_clock_ms)();
        let listing = self.states.own_acls(&self.mirror, rules, now_ms);
        Ok(listing.await?.is_ok())
    }
}
