//! The fences of one mirror's destination, as the job and the steps that stop or end a topic share
//! them: which topics should have which fence, the removal of a fence, and the lock that keeps a
//! late request of the job from denying access to a stopped topic.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::sync::OnceCell;
use tokio::sync::{RwLock, RwLockWriteGuard, watch};
use tracing::info;
use truemirror_config::NamePatterns;
use truemirror_domain::access::acls::AclRule;
use truemirror_domain::names::abridged;
use truemirror_domain::state_topic::values::Claim;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::fence::{Duties, Duty, FenceKind};
use truemirror_domain::topics::read_only::{AclAction, ReadOnlyPolicy, acl_action};
use truemirror_domain::topics::write_fence::NO_FENCE;
use truemirror_domain::topics::write_fence::{is_taking_over, may_take_over};

use crate::access::acl_error::AclError;
use crate::jobs::RoundError;
use crate::jobs::context::MirrorContext;

/// The maximum number of topics that a message names.
pub(super) const NAMED: usize = 5;

pub(super) type Records = BTreeMap<Arc<str>, TopicValue>;

#[derive(Debug, Default)]
pub struct Settings {
    pub read_only: ReadOnlyPolicy,
    pub denies_producers: bool,
    pub denies_consumers: bool,
    /// The principals that may still read the standby.
    pub standby_readers: NamePatterns,
    /// The Kafka group of truemirror's processes.
    pub group: Arc<str>,
}

/// The ACLs with which one mirror denies applications access to its destination.
#[derive(Debug)]
pub struct StandbyFences {
    pub(super) context: MirrorContext,
    pub(super) settings: Settings,
    /// Held exclusively from listing denials until the last one is created. So no listed ACL can be
    /// created after its removal. Removals share the lock, so that they do not wait for each other.
    lock: RwLock<()>,
    /// The ACLs that the sync is about to create. Their principals are fenced already.
    pub(super) announced: watch::Sender<BTreeSet<AclRule>>,
    /// Set once the mirror may start, so that its topics share one check.
    admitted: OnceCell<()>,
}

impl StandbyFences {
    /// Sends no request yet.
    pub fn new(context: MirrorContext, settings: Settings) -> Self {
        Self {
            context,
            settings,
            lock: RwLock::new(()),
            announced: watch::Sender::default(),
            admitted: OnceCell::new(),
        }
    }

    /// Keeps a new mirror from starting if it lacks the permission to fence its standby. A mirror
    /// that has run goes on, because a standby without a fence is better than a stale one.
    pub(crate) async fn admit_mirror(&self) -> Result<(), AclError> {
        let check = async || {
            let MirrorContext {
                mirror,
                states,
                destination,
                ..
            } = &self.context;
            if !self.settings.denies_producers || destination.tools().has_iam() {
                return Ok(());
            }

            let has_started = |record: &TopicValue| record.claim != Some(Claim::First);
            let theirs = states
                .pairing(mirror)
                .map(|pairing| pairing.records().their_topics());
            let ours = states.model().all_topics(mirror);
            if ours
                .values()
                .chain(theirs.iter().flat_map(BTreeMap::values))
                .any(has_started)
            {
                return Ok(());
            }

            if let Err(AclError::NoAuthorizer(_)) =
                self.context.destination_denials().existing().await
            {
                return Ok(());
            }

            match self.context.destination_denials().require_alter().await {
                Err(AclError::Round(RoundError::Failed(cause))) => Err(AclError::failed(format!(
                    "mirroring does not start, because truemirror cannot fence {}. {NO_FENCE}, or \
                     fix this: {cause}",
                    destination.name()
                ))),
                outcome => outcome,
            }
        };
        self.admitted.get_or_try_init(check).await.copied()
    }

    pub(crate) async fn exclusive_lock(&self) -> RwLockWriteGuard<'_, ()> {
        self.lock.write().await
    }

    /// Removes a fence from these topics. Returns when the brokers no longer apply it.
    #[truemirror_host::boxed]
    pub(crate) async fn lift(&self, kind: FenceKind, topics: &[Arc<str>]) -> Result<(), AclError> {
        let MirrorContext { mirror, states, .. } = &self.context;
        let listing = states.fence_listing(mirror, kind, topics.to_vec()).await?;
        if listing.denials.is_empty() {
            return Ok(());
        }

        let _lock = self.lock.read().await;
        let listed = self.remove_acls(kind, topics).await?;
        let lifted = Vec::from_iter(topics_of(&listed));
        states.delist_denials(mirror, kind, listed).await?;

        let topics = abridged(&lifted, NAMED);
        info!(%mirror, topics, "{} removed: clients have access again", kind.name());
        Ok(())
    }

    /// Removes the ACLs of a fence, and returns the denials to delist. The caller holds the lock.
    #[truemirror_host::boxed]
    pub(crate) async fn remove_acls(
        &self,
        kind: FenceKind,
        topics: &[Arc<str>],
    ) -> Result<BTreeSet<AclRule>, AclError> {
        let MirrorContext { mirror, states, .. } = &self.context;
        let listing = states.fence_listing(mirror, kind, topics.to_vec()).await?;
        self.context
            .destination_denials()
            .remove(&Vec::from_iter(listing.own()))
            .await?;
        Ok(listing.denials)
    }

    /// Returns what the job has to do about a fence, for the mirrored topics with these records.
    pub(super) fn duties(&self, kind: FenceKind, records: &Records) -> Duties {
        match kind {
            FenceKind::ReadOnly => self.read_only_duties(self.settings.read_only, records),
            FenceKind::Write => self.write_duties(records),
            FenceKind::Read => self.read_duties(records),
        }
    }

    pub(super) fn read_only_duties(&self, policy: ReadOnlyPolicy, records: &Records) -> Duties {
        let prepared = Arc::clone(&self.context.topics.borrow());
        duties_by(records, |topic, record| {
            match acl_action(
                policy == ReadOnlyPolicy::Acl,
                record,
                prepared.is_held(topic),
            ) {
                AclAction::Deny | AclAction::Keep => Some(Duty::Enforce),
                AclAction::Lift => Some(Duty::Remove),
                AclAction::Nothing => {
                    (record.write_denied && may_take_over(record)).then_some(Duty::Watch)
                }
            }
        })
    }

    fn write_duties(&self, records: &Records) -> Duties {
        let pairing = self.context.states.pairing(&self.context.mirror);
        let is_pair = pairing.is_some();
        let their_fences = pairing
            .map(|pairing| pairing.their_fences())
            .unwrap_or_default();

        duties_by(records, |topic, record| {
            // In a pair, `standbys` tells whether this cluster is the standby. For a one-way mirror,
            // only the config overrides show that the topic is a copy without clients of its own.
            let is_copy = may_take_over(record) && (is_pair || record.may_be_denied());
            if !is_copy || is_taking_over(record) || record.write_denied {
                return None;
            }

            let is_listed = !record.write_fences.denied.is_empty();
            let taken = record.write_fences.taken;
            let awaits_hand_over = their_fences.get(topic).is_some_and(|id| taken != Some(*id));
            if self.settings.denies_producers {
                (is_listed || !awaits_hand_over).then_some(Duty::Enforce)
            } else {
                (is_listed && is_pair).then_some(Duty::Watch)
            }
        })
    }

    fn read_duties(&self, records: &Records) -> Duties {
        let model = self.context.states.model();
        let with_fillers = model.topics_with_fillers(&self.context.mirror);
        let mut duties = duties_by(records, |topic, record| {
            let is_wanted = self.settings.denies_consumers || with_fillers.contains(topic);
            (is_wanted && may_take_over(record)).then_some(Duty::Enforce)
        });

        for topic in model.read_fences(&self.context.mirror).into_keys() {
            // The stop of a topic removes its fences, as it hands the topic to its clients.
            if !records
                .get(&topic)
                .is_some_and(TopicValue::is_to_be_given_back)
            {
                duties.entry(topic).or_insert(Duty::Remove);
            }
        }
        duties
    }
}

fn duties_by(records: &Records, duty: impl Fn(&str, &TopicValue) -> Option<Duty>) -> Duties {
    let records = records.iter();
    records
        .filter_map(|(topic, record)| Some((Arc::clone(topic), duty(topic, record)?)))
        .collect()
}

pub(super) fn topics_of(rules: &BTreeSet<AclRule>) -> BTreeSet<Arc<str>> {
    let topics = rules.iter().map(|rule| Arc::clone(&rule.resource_name));
    topics.collect()
}
