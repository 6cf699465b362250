//! Reads the ACLs of the standby and what the state topic lists, and finds out how one kind of fence
//! must change. It changes no fence.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_domain::access::acls::AclRule;
use truemirror_domain::access::authorizer::Acls;
use truemirror_domain::access::first_acls::is_first_acl;
use truemirror_domain::names::abridged;
use truemirror_domain::topics::drill::is_of_drill;
use truemirror_domain::topics::fence::{Duties, Duty, FenceChanges, FenceKind, Listing};
use truemirror_domain::topics::read_fence::Exemptions;
use truemirror_domain::topics::write_fence::{ClusterAcls, Identity, NAME_PRINCIPALS};
use truemirror_kafka::admin::default_access::DefaultAccess;

use super::standby::{NAMED, StandbyFences, topics_of};
use crate::access::acl_error::AclError;
use crate::access::super_user::{Principal, PrincipalCache};
use crate::jobs::RoundError;
use crate::jobs::context::MirrorContext;

/// The advice to the operator if truemirror cannot deny Write to all users.
pub(super) const OR_DETECT: &str = "or set mirror.read_only = \"detect\"";

/// The result of comparing a fence with the ACLs of the standby.
pub(super) struct Survey {
    pub(super) changes: FenceChanges,
    /// Denials that somebody else has removed.
    pub(super) lost: BTreeSet<AclRule>,
    /// Why the fence will be incomplete even after the changes.
    pub(super) incomplete: Option<RoundError>,
}

pub(super) struct Surveyor<'s> {
    fences: &'s StandbyFences,
    context: &'s MirrorContext,
    kind: FenceKind,
    /// The listed denials that are known to have existed. Being listed does not prove that, because
    /// a check may be interrupted before it creates an ACL.
    pub(super) seen: BTreeSet<AclRule>,
    pub(super) principal: PrincipalCache,
}

impl<'s> Surveyor<'s> {
    pub(super) fn new(fences: &'s StandbyFences, kind: FenceKind) -> Self {
        Self {
            fences,
            context: &fences.context,
            kind,
            seen: BTreeSet::new(),
            principal: PrincipalCache::default(),
        }
    }

    #[truemirror_host::boxed]
    pub(super) async fn survey(&mut self, duties: &Duties) -> Result<Survey, AclError> {
        // The duties come from the read model, which can lag behind the state records.
        let MirrorContext { mirror, states, .. } = self.context;
        let (_, records) = states.records_here(mirror).await?;
        let current = self.fences.duties(self.kind, &records);
        let mut duties = duties.clone();
        duties.retain(|topic, _| current.get(topic).is_some_and(|duty| *duty != Duty::Remove));

        let topics = duties.keys().cloned().collect();
        let listing = states.fence_listing(mirror, self.kind, topics).await?;
        let existing = self.context.destination_denials().all_rules().await?;
        let (wanted, unprotected) = self.wanted(&duties, &listing, &existing).await?;
        let mut changes = FenceChanges::between(&wanted, &listing, &existing);

        // A watched fence was taken over from a switch, so its ACLs have existed.
        self.seen.retain(|rule| listing.denials.contains(rule));
        self.seen.extend(&listing.denials & &existing);
        let mut lost = &listing.own() - &existing;
        lost.retain(|rule| {
            self.seen.contains(rule) || duties.get(&rule.resource_name) == Some(&Duty::Watch)
        });

        let mut incomplete = self.hold_back_first_acls(&mut changes, &existing).await?;
        if !unprotected.is_empty() {
            incomplete = Some(RoundError::Failed(format!(
                "the ACLs do not distinguish the clients of {} from truemirror; {NAME_PRINCIPALS}",
                abridged(&unprotected, NAMED)
            )));
        }
        Ok(Survey {
            changes,
            lost,
            incomplete,
        })
    }

    /// Returns the denials that the fence should have, and the topics that they do not protect.
    async fn wanted(
        &mut self,
        duties: &Duties,
        listing: &Listing,
        existing: &BTreeSet<AclRule>,
    ) -> Result<(BTreeSet<AclRule>, Vec<Arc<str>>), AclError> {
        let announced = self.fences.announced.borrow().clone();
        let acls = ClusterAcls::new(existing | &listing.synced).with(announced);
        let own_principal = self.context.destination.tools().own_principal();
        let other_principal = self.context.source.tools().own_principal();
        let settings = &self.fences.settings;
        let is_standby_reader =
            |principal: &str| settings.standby_readers.matches_principal(principal);
        let mut exemptions = Exemptions {
            identity: Identity {
                state_topic: self.context.states.configured_topic(),
                principal: own_principal.as_deref(),
                is_superuser: false,
            },
            other_principal: other_principal.as_deref(),
            is_standby_reader: &is_standby_reader,
        };

        // A new principal of truemirror looks like an application at first, and may be denied.
        let own = acls.own_principals(exemptions.identity);
        let mut wanted = &listing.denials & existing;
        wanted.retain(|rule| {
            duties.get(&rule.resource_name) == Some(&Duty::Watch) && !own.contains(&rule.principal)
        });

        let with_fillers = self
            .context
            .states
            .model()
            .topics_with_fillers(&self.context.mirror);
        let mut unprotected = Vec::new();
        for (topic, _) in duties.iter().filter(|(_, duty)| **duty == Duty::Enforce) {
            // Not even those who are meant to read the standby may see fillers.
            exemptions.is_standby_reader = if with_fillers.contains(topic) {
                &|_| false
            } else {
                &is_standby_reader
            };

            let mut applications = self.kind.applications(&acls, topic, exemptions);
            if !applications.lookalikes.is_empty()
                && let Principal::SuperUser(_) = self.principal.get(self.context).await?
            {
                exemptions.identity.is_superuser = true;
                applications = self.kind.applications(&acls, topic, exemptions);
            }

            let principals = applications.named.iter();
            wanted.extend(principals.map(|principal| self.kind.denial(topic, principal)));
            if applications.has_unnamed {
                unprotected.push(Arc::clone(topic));
            }
        }
        Ok((wanted, unprotected))
    }

    /// On a cluster that is open by default, the first ACL of a topic denies every operation to
    /// everybody. So such a denial is created only on a cluster that is known to be closed.
    async fn hold_back_first_acls(
        &self,
        changes: &mut FenceChanges,
        existing: &BTreeSet<AclRule>,
    ) -> Result<Option<RoundError>, AclError> {
        // Nobody but its drill uses the topic of a drill.
        if changes.create.is_empty() || is_of_drill(&self.context.mirror) {
            return Ok(None);
        }
        let acls = Acls::new(existing);
        let mut first = changes.create.clone();
        first.retain(|rule| is_first_acl(rule, &acls));
        if first.is_empty() {
            return Ok(None);
        }

        if self.context.destination_default(&acls).await? == DefaultAccess::Closed {
            return Ok(None);
        }

        changes.create.retain(|rule| !first.contains(rule));
        let topics = abridged(&Vec::from_iter(topics_of(&first)), NAMED);
        Ok(Some(match self.kind {
            FenceKind::ReadOnly => RoundError::Failed(format!(
                "the destination has no ACL for {topics}. With allow.everyone.if.no.acl.found=true, \
                 an ACL that denies Write would lock out the consumers, so none is created: allow \
                 them to read with an ACL, {OR_DETECT}"
            )),
            // The principals of these fences come from ACLs, which the sync is about to create.
            FenceKind::Write | FenceKind::Read => {
                RoundError::Retriable(format!("the ACLs of {topics} are not synced yet"))
            }
        }))
    }
}
