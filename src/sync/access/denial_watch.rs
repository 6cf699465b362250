//! Detects that someone has removed the ACL with which the mirror denies Write to all users on a
//! destination topic, and warns about it. It changes no ACLs. `standby_fence` watches the ACLs that
//! deny Write to individual principals.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::RwLock;
use tokio::time::Instant;
use tracing::{debug, warn};
use truemirror_domain::names::abridged;
use truemirror_domain::state_topic::notes::Note;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::read_only::{ReadOnlyPolicy, rule};
use truemirror_domain::topics::write_fence::{KEEP_FENCE, may_take_over};

use super::acl_error::AclError;
use super::denials::Denials;
use crate::jobs::context::MirrorContext;

pub(super) struct DenialWatch {
    context: MirrorContext,
    policy: ReadOnlyPolicy,
    /// The topics whose ACL existed at the last check. A topic's state record (its entry in
    /// truemirror's state topic) does not prove that, because it is written first and the ACL's
    /// creation may have been interrupted.
    seen: BTreeSet<Arc<str>>,
    next_look: Instant,
}

/// True if the topic should have the ACL now: its state record lists one, and mirroring is not
/// stopped. Stopping makes the topic writable, so truemirror then removes the ACL itself.
fn expects_acl(record: &TopicValue) -> bool {
    record.write_denied && may_take_over(record)
}

impl DenialWatch {
    pub(super) fn new(context: MirrorContext, policy: ReadOnlyPolicy) -> Self {
        Self {
            context,
            policy,
            seen: BTreeSet::new(),
            next_look: Instant::now(),
        }
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        now >= self.next_look
    }

    /// Checks the ACLs once, and warns about removed ones. `changes` is the lock that truemirror
    /// holds while it creates or removes such ACLs.
    pub(super) async fn look(&mut self, changes: &RwLock<()>) {
        self.next_look = Instant::now() + self.context.refresh_interval;
        if let Err(error) = Box::pin(self.report_removals(changes)).await {
            debug!(mirror = %self.context.mirror, ?error, "the ACLs are checked again later");
        }
    }

    async fn report_removals(&mut self, changes: &RwLock<()>) -> Result<(), AclError> {
        let mut removed = self.missing().await?;
        if removed.is_empty() {
            return Ok(());
        }

        // truemirror may have removed the ACL itself, and this process's cached view of the state
        // records may not show that yet. So take the lock, and read the current state records, as
        // the process that coordinates the mirror has them.
        let MirrorContext { states, mirror, .. } = &self.context;
        let _lock = changes.write().await;
        let (_, records) = states.records_here(mirror).await?;
        removed.retain(|topic| records.get(topic).is_some_and(expects_acl));
        if removed.is_empty() {
            return Ok(());
        }

        warn!(
            %mirror, topics = abridged(&removed, 5),
            "the ACL that denied Write on the destination was removed outside truemirror. \
             {KEEP_FENCE}"
        );
        if states.pairing(mirror).is_some() {
            states
                .set_notes(mirror, removed.clone(), Note::FenceRemoved)
                .await?;
        }
        // With this policy, nothing creates the ACL again. So remove it from the state record. The
        // `fence_standby` job skips a topic that lists this ACL, and can then protect the topic
        // with its own ACLs.
        if self.policy == ReadOnlyPolicy::Detect {
            states.forget_denials(Arc::clone(mirror), removed).await?;
        }
        Ok(())
    }

    /// Returns the topics whose ACL has existed, and does not exist now.
    async fn missing(&mut self) -> Result<Vec<Arc<str>>, AclError> {
        let mut records = self.context.states.model().topics(&self.context.mirror);
        records.retain(|_, record| expects_acl(record));
        self.seen.retain(|topic| records.contains_key(topic));
        if records.is_empty() {
            return Ok(Vec::new());
        }

        let denials = Denials {
            cluster: &self.context.destination,
            timeout: self.context.request_timeout,
        };
        let existing = denials.existing().await?;

        let mut missing = Vec::new();
        for (topic, record) in records {
            // The ACL may be one that the opposite mirror left here in a switch (a planned move of
            // the clients), and that this mirror has taken over. It takes over only an ACL that
            // exists, so the ACL is known to have existed even if no check has seen it.
            let is_adopted =
                self.policy == ReadOnlyPolicy::Detect && record.write_fences.taken.is_some();
            if existing.contains(&rule(&topic)) {
                self.seen.insert(topic);
            } else if self.seen.remove(&topic) || is_adopted {
                missing.push(topic);
            }
        }
        Ok(missing)
    }
}
