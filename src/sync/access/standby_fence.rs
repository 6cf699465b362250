//! Implements the `fence_standby` setting: keeps applications from writing to the standby cluster
//! with a *fence*, one ACL that denies Write for each principal that is allowed to produce. The job
//! also warns if someone removes such an ACL. Each ACL is listed in the topic's state record before
//! it is created, and is removed when mirroring of the topic is stopped to make it writable.
//!
//! A *switch* (a planned move of the clients) can leave a fence of its own on the old cluster. The
//! reverse mirror takes that one over in `sync/topics/hand_over.rs`, not here.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tracing::{debug, info, warn};
use truemirror_coordinator::Pairing;
use truemirror_domain::access::acls::{AclRule, Permission};
use truemirror_domain::failback::planner::Standby;
use truemirror_domain::names::abridged;
use truemirror_domain::shard::FenceChange;
use truemirror_domain::state_topic::notes::Note;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::write_fence::{KEEP_FENCE, denial, is_taking_over, may_take_over};

use super::read_only::ReadOnly;
use super::standbys::standbys;
use crate::access::acl_error::AclError;
use crate::access::denials::Denials;
use crate::jobs::RoundError;
use crate::jobs::context::MirrorContext;
use crate::jobs::periodic::{Pause, Periodic, repeat};

const SPACING: Duration = Duration::from_millis(100);
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Runs until the mirror stops. Without `sets_fences`, it creates no ACLs, and only watches the
/// fences that switches have left.
#[truemirror_host::boxed]
pub async fn run(
    context: MirrorContext,
    pairing: Option<Arc<Pairing>>,
    read_only: Arc<ReadOnly>,
    sets_fences: bool,
) {
    let job = StandbyFence {
        context: context.clone(),
        pairing,
        read_only,
        sets_fences,
        checked: FenceInputs::default(),
        next_check: Instant::now(),
        applied: BTreeSet::new(),
        warned: None,
    };
    repeat(&context, job).await;
}

/// The inputs of a check. A change triggers the next check immediately.
#[derive(Default, PartialEq, Eq)]
struct FenceInputs {
    topics: BTreeSet<Arc<str>>,
    /// The Allow ACLs that the mirror syncs from the source. They are listed in the state topic
    /// before they are created, so a new producer is fenced at about the time that it is granted
    /// Write.
    copied_grants: BTreeSet<AclRule>,
}

struct StandbyFence {
    context: MirrorContext,
    pairing: Option<Arc<Pairing>>,
    read_only: Arc<ReadOnly>,
    sets_fences: bool,
    checked: FenceInputs,
    next_check: Instant,
    /// The ACLs that existed after the last complete check. The state records can list more, if a
    /// check was interrupted before it created them.
    applied: BTreeSet<AclRule>,
    /// The last error that was logged, so that it is not repeated.
    warned: Option<String>,
}

impl Periodic for StandbyFence {
    async fn round(&mut self) -> Pause {
        let MirrorContext {
            mirror,
            states,
            refresh_interval,
            ..
        } = self.context.clone();
        let mut due = FenceInputs::default();
        if states.coordinates(&mirror) {
            let mut topics = states.model().topics(&mirror);
            let their_fences = self.their_fences();
            topics.retain(|name, record| self.is_due(record, their_fences.get(name)));
            due.topics = topics.into_keys().collect();
        }

        self.checked.topics.retain(|name| due.topics.contains(name));
        self.applied
            .retain(|rule| due.topics.contains(&rule.resource_name));
        if due.topics.is_empty() {
            return Pause::UntilChange(SPACING, Some(Instant::now() + refresh_interval));
        }

        if self.sets_fences {
            due.copied_grants = states.model().copied_acls(&mirror);
            due.copied_grants
                .retain(|rule| rule.permission == Permission::Allow);
        }
        if due != self.checked || Instant::now() >= self.next_check {
            match self.check(&due).await {
                Ok(()) | Err(AclError::NoAuthorizer(_)) => self.warned = None,
                Err(AclError::Round(RoundError::Failed(error))) => {
                    if self.warned.replace(error.clone()).as_ref() != Some(&error) {
                        warn!(
                            %mirror, error,
                            "cannot fence the standby, so a forgotten producer can write there, \
                             retrying"
                        );
                    }
                }
                Err(error) => {
                    debug!(%mirror, ?error, "the fence of the standby is checked again");
                    return Pause::For(RETRY_PAUSE);
                }
            }
            self.checked = due;
            self.next_check = Instant::now() + refresh_interval;
        }
        Pause::UntilChange(SPACING, Some(self.next_check))
    }
}

impl StandbyFence {
    /// Returns the fences that switches of the opposite mirror have left on our destination, as a
    /// fence ID for each topic.
    fn their_fences(&self) -> BTreeMap<Arc<str>, i64> {
        let pairing = self.pairing.as_ref();
        pairing
            .map(|pairing| pairing.their_fences())
            .unwrap_or_default()
    }

    /// True if this job manages the fence of a topic. It skips a topic whose fence from a switch
    /// has not been taken over yet, and one that already has an ACL that denies Write to all users.
    fn is_due(&self, record: &TopicValue, their_fence: Option<&i64>) -> bool {
        let has_no_other_fence =
            their_fence.is_none_or(|id| record.write_fences.taken == Some(*id));

        // A mirror that has an opposite mirror learns from `standbys` whether this cluster is the
        // standby. For a one-way mirror, only truemirror's config overrides on the topic show that
        // it is a mirrored copy without clients of its own.
        let is_copy = self.pairing.is_some() || record.may_be_denied();

        is_copy
            && may_take_over(record)
            && !is_taking_over(record)
            && !record.write_denied
            && (!record.write_fences.denied.is_empty() || (self.sets_fences && has_no_other_fence))
    }

    /// Returns the topics that may be fenced, each with a `Standby` value that proves that this is
    /// not its active cluster. Empty if the job only watches.
    async fn standbys(
        &self,
        topics: &BTreeSet<Arc<str>>,
    ) -> Result<BTreeMap<Arc<str>, Standby>, AclError> {
        if !self.sets_fences {
            return Ok(BTreeMap::new());
        }
        let standbys = standbys(&self.context, topics.iter().cloned().collect()).await?;
        Ok(standbys.into_iter().collect())
    }

    async fn check(&mut self, due: &FenceInputs) -> Result<(), AclError> {
        // This call can wait for the source, which may be down. A failover needs the lock, so the
        // lock is taken only afterward.
        let standbys = self.standbys(&due.topics).await?;

        let MirrorContext {
            mirror,
            states,
            destination,
            request_timeout,
            ..
        } = &self.context;
        let denials = Denials {
            cluster: destination,
            timeout: *request_timeout,
        };

        // The state records are read under the lock that stopping a topic needs to remove its ACLs.
        // So no ACL is created for a topic that has already been made writable.
        let _lock = self.read_only.exclusive_lock().await;
        let (_, mut records) = states.records_here(mirror).await?;
        let their_fences = self.their_fences();
        records.retain(|name, record| {
            self.is_due(record, their_fences.get(name))
                && (!self.sets_fences || standbys.contains_key(name))
        });

        let own_principal = destination.tools().own_principal();
        let acls = denials.all_acls().await?.with(due.copied_grants.clone());
        let exists = |rule: &AclRule| acls.on_topic(&rule.resource_name).contains(&rule);

        let mut changes = Vec::new();
        let mut removed = Vec::new();
        let mut unprotected = Vec::new();
        let mut against_truemirror = Vec::new();
        let mut lacks_denials = false;
        for (name, record) in records {
            let writers = acls.writers(
                &name,
                states.topic_name().map_or("", |name| name),
                own_principal.as_deref(),
            );
            let (mut denied, mut gone): (Vec<_>, Vec<_>) = record
                .write_fences
                .denied
                .into_iter()
                .partition(|principal| exists(&denial(&name, principal)));

            // After truemirror gets a new principal, that principal looks like an application until
            // it has all of truemirror's permissions, and may have been fenced. Find such ACLs, to
            // remove them.
            let is_own = |principal: &mut Arc<str>| {
                writers
                    .as_ref()
                    .is_some_and(|writers| writers.own.contains(principal))
            };
            let own: Vec<_> = denied
                .extract_if(.., is_own)
                .chain(gone.extract_if(.., is_own))
                .collect();
            against_truemirror.extend(own.iter().map(|principal| denial(&name, principal)));

            // A listed ACL that does not exist was not necessarily removed by somebody: an
            // interrupted check may have listed it without creating it.
            let was_removed =
                |principal| !self.sets_fences || self.applied.contains(&denial(&name, principal));
            if gone.iter().any(was_removed) {
                removed.push(Arc::clone(&name));
            }

            if let Some(standby) = standbys.get(&name) {
                if writers.as_ref().is_none_or(|writers| writers.has_wildcard) {
                    unprotected.push(Arc::clone(&name));
                }
                denied.extend(writers.unwrap_or_default().named.into_iter().chain(gone));
                denied.sort();
                denied.dedup();
                lacks_denials |= denied
                    .iter()
                    .any(|principal| !exists(&denial(&name, principal)));
                changes.push((name, FenceChange::Deny(*standby, denied)));
            } else {
                changes.push((name, FenceChange::Removed([gone, own].concat())));
            }
        }

        // The ACLs are removed before the state records are updated, so that a crash leaves no ACL
        // that is not listed.
        if !against_truemirror.is_empty() {
            denials.remove(&against_truemirror).await?;
            info!(%mirror, acls = against_truemirror.len(), "removed truemirror's own principal from the write fence");
        }

        if !removed.is_empty() {
            let topics = abridged(&removed, 5);
            let is_set_again = self.sets_fences;
            warn!(
                %mirror, topics, is_set_again,
                "the write fence on the standby was removed outside truemirror. {KEEP_FENCE}"
            );
            states
                .set_notes(mirror, removed, Note::FenceRemoved)
                .await?;
        }

        if lacks_denials {
            denials.require_alter().await?;
        }

        let mut recorded = BTreeSet::new();
        for (name, record) in states.record_fences(mirror, changes).await? {
            for principal in &record.write_fences.denied {
                recorded.insert(denial(&name, principal));
            }
        }

        let missing: Vec<_> = recorded
            .iter()
            .filter(|rule| !exists(rule))
            .cloned()
            .collect();
        if !missing.is_empty() {
            denials.create(&missing).await?;
            denials.wait_until_applied(&missing).await?;
            info!(
                %mirror, acls = missing.len(),
                "standby fenced: ACLs deny Write to the other writers until the topics are stopped"
            );
        }
        self.applied = recorded;

        if unprotected.is_empty() {
            return Ok(());
        }
        Err(AclError::failed(format!(
            "the ACLs do not distinguish the producers of {} from truemirror; allow Write only to \
             named principals",
            abridged(&unprotected, 5)
        )))
    }
}
