//! Keeps the applications from writing to a cluster that they have left (`fence_standby`), and reports a fence that somebody removes.
//! Must not take over the fence of a switch: `sync/topics/hand_over.rs` does. The stop of a topic removes the ACLs.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tracing::{debug, info, warn};
use truemirror_coordinator::Pairing;
use truemirror_domain::access::acls::AclRule;
use truemirror_domain::names::abridged;
use truemirror_domain::state_topic::group_records::Ends;
use truemirror_domain::state_topic::notes::Note;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::write_fence::FenceChange;
use truemirror_domain::topics::write_fence::KEEP_FENCE;
use truemirror_domain::topics::write_fence::denial;
use truemirror_domain::topics::write_fence::is_taking_over;
use truemirror_domain::topics::write_fence::may_take_over;

use super::read_only::ReadOnly;
use crate::access::acl_error::AclError;
use crate::access::denials::Denials;
use crate::jobs::RoundError;
use crate::jobs::context::MirrorContext;
use crate::jobs::periodic::{Pause, Periodic, repeat};

const SPACING: Duration = Duration::from_millis(100);
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Runs until the mirror stops. Unless the fence `is_wanted`, only watches the fences of switches.
#[truemirror_host::boxed]
pub async fn run(
    context: MirrorContext,
    pairing: Arc<Pairing>,
    read_only: Arc<ReadOnly>,
    is_wanted: bool,
) {
    let job = StandbyFence {
        context: context.clone(),
        pairing,
        read_only,
        is_wanted,
        checked: (BTreeSet::new(), Instant::now()),
        applied: BTreeSet::new(),
        warned: None,
    };
    repeat(&context, job).await;
}

struct StandbyFence {
    context: MirrorContext,
    pairing: Arc<Pairing>,
    read_only: Arc<ReadOnly>,
    is_wanted: bool,
    /// The topics of the last check, and the time of the next one.
    checked: (BTreeSet<Arc<str>>, Instant),
    /// The ACLs after the last check. An interrupted check can have recorded further ACLs.
    applied: BTreeSet<AclRule>,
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
        let mut topics = states.model().topics(&mirror);
        topics.retain(|name, record| states.coordinates(&mirror) && self.is_due(name, record));
        let topics: BTreeSet<_> = topics.into_keys().collect();
        self.checked.0.retain(|name| topics.contains(name));
        self.applied
            .retain(|rule| topics.contains(&rule.resource_name));
        if topics.is_empty() {
            return Pause::UntilChange(SPACING, Some(Instant::now() + refresh_interval));
        }
        if topics != self.checked.0 || Instant::now() >= self.checked.1 {
            match self.check().await {
                Ok(()) | Err(AclError::NoAuthorizer(_)) => self.warned = None,
                Err(AclError::Round(RoundError::Failed(error))) => {
                    if self.warned.replace(error.clone()).as_ref() != Some(&error) {
                        warn!(%mirror, error, "cannot fence the standby, so a forgotten producer can write there: truemirror retries");
                    }
                }
                Err(error) => {
                    debug!(%mirror, ?error, "the fence of the standby is checked again");
                    return Pause::For(RETRY_PAUSE);
                }
            }
            self.checked = (topics, Instant::now() + refresh_interval);
        }
        Pause::UntilChange(SPACING, Some(self.checked.1))
    }
}

impl StandbyFence {
    /// A topic that clients have never used at the destination needs no fence.
    fn is_due(&self, name: &Arc<str>, record: &TopicValue) -> bool {
        let is_left = |theirs: TopicValue| {
            theirs
                .write_fences
                .at_source
                .is_none_or(|id| record.write_fences.taken == Some(id))
        };
        may_take_over(record)
            && !is_taking_over(record)
            && !record.write_denied
            && (!record.write_fences.denied.is_empty()
                || self.is_wanted && self.pairing.records(name).theirs.is_some_and(is_left))
    }

    async fn check(&mut self) -> Result<(), AclError> {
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
        let _lock = self.read_only.exclusive_lock().await;
        let (_, mut records) = states.records_here(mirror).await?;
        records.retain(|name, record| self.is_due(name, record));
        let (acls, own) = (
            denials.all_acls().await?,
            destination.tools().own_principal(),
        );
        let exists = |rule: &AclRule| acls.on_topic(&rule.resource_name).contains(&rule);
        let (mut changes, mut removed, mut open) = (Vec::new(), Vec::new(), Vec::new());
        for (name, record) in records {
            let (mut denied, gone): (Vec<_>, Vec<_>) = record
                .write_fences
                .denied
                .into_iter()
                .partition(|one| exists(&denial(&name, one)));
            if gone
                .iter()
                .any(|one| !self.is_wanted || self.applied.contains(&denial(&name, one)))
            {
                removed.push(Arc::clone(&name));
            }
            if self.is_wanted {
                let writers = acls.writers(&name, &self.pairing.names.state_topic, own.as_deref());
                open.extend(
                    writers
                        .as_ref()
                        .is_none_or(|writers| writers.has_wildcard)
                        .then(|| Arc::clone(&name)),
                );
                denied.extend(writers.unwrap_or_default().named.into_iter().chain(gone));
                denied.sort();
                denied.dedup();
            }
            changes.push((name, FenceChange::Deny(denied)));
        }
        if !removed.is_empty() {
            let (topics, is_set_again) = (abridged(&removed, 5), self.is_wanted);
            warn!(%mirror, topics, is_set_again, "somebody has removed the write fence of the standby. {KEEP_FENCE}");
            states
                .set_notes(mirror, Note::FenceRemoved, removed, Some(Ends::new()))
                .await?;
        }
        let mut all = BTreeSet::new();
        for (name, record) in states.record_fences(mirror, changes).await? {
            all.extend(
                record
                    .write_fences
                    .denied
                    .iter()
                    .map(|one| denial(&name, one)),
            );
        }
        let missing: Vec<_> = all.iter().filter(|rule| !exists(rule)).cloned().collect();
        if !missing.is_empty() {
            denials.create(&missing).await?;
            denials.wait_until_applied(&missing).await?;
            info!(%mirror, acls = missing.len(), "standby fenced: ACLs deny Write to the other writers until the topics are stopped");
        }
        self.applied = all;
        if open.is_empty() {
            return Ok(());
        }
        Err(AclError::Round(RoundError::Failed(format!(
            "no ACL tells the writers of {} from truemirror; allow Write only to named principals",
            abridged(&open, 5)
        ))))
    }
}
