//! Maintains the *read fence*: ACLs that deny Read to consumers on the standby cluster. It is used
//! with the `shared_address` setting, where clients reach whichever cluster is active through one
//! address. Without the fence, consumers would stay on the old cluster after a move, because
//! mirroring keeps feeding it. `domain::topics::read_fence` decides which principals to deny.
//!
//! Each ACL is listed in truemirror's state topic before it is created, and until after it is
//! removed. When mirroring of a topic is stopped, as in a failover, its fence is removed, which
//! needs only this cluster. This job removes all other fences that are no longer wanted, so it runs
//! even without `shared_address`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tracing::{debug, info, warn};
use truemirror_config::NamePatterns;
use truemirror_coordinator::Handle;
use truemirror_domain::access::acls::{AclRule, Permission};
use truemirror_domain::topics::read_fence::{
    Exemptions, ReadFences, Readers, knows_read_fence, read_denial, read_denials,
};
use truemirror_domain::topics::write_fence::may_take_over;
use truemirror_kafka::membership::described::describe_members;

use super::acl_error::AclError;
use super::denials::Denials;
use super::read_only::ReadOnly;
use super::standbys::standbys;
use crate::jobs::RoundError;
use crate::jobs::context::MirrorContext;
use crate::jobs::periodic::{Pause, Periodic, repeat};

const SPACING: Duration = Duration::from_millis(100);
const RETRY_PAUSE: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub struct Settings {
    /// The principals that may still read the standby.
    pub standby_readers: NamePatterns,
    /// The Kafka group of truemirror's processes.
    pub group: Arc<str>,
}

/// Runs until the mirror stops. Without `settings`, only removes fences.
#[truemirror_host::boxed]
pub async fn run(context: MirrorContext, read_only: Arc<ReadOnly>, settings: Option<Settings>) {
    let job = FenceJob {
        context: &context,
        read_only: &read_only,
        settings: settings.as_ref(),
        checked: FenceInputs::default(),
        next_check: Instant::now(),
        warned: None,
    };
    repeat(&context, job).await;
}

/// Removes the fences of the topics that `is_selected` selects, and then their entries in the state
/// topic.
pub(crate) async fn lift(
    states: &Handle,
    mirror: &Arc<str>,
    denials: Denials<'_>,
    read_only: &ReadOnly,
    is_selected: &(dyn Fn(&Arc<str>) -> bool + Sync),
) -> Result<(), AclError> {
    let mut fences = states.read_fences_here(mirror).await?;
    fences.retain(|topic, _| is_selected(topic));
    if fences.is_empty() {
        return Ok(());
    }

    // The job holds the lock exclusively from listing its ACLs in the state topic until it has
    // created the last one. So none of the listed ACLs can be created after this removal.
    let _lock = read_only.shared_lock().await;
    denials.remove(&read_denials(&fences)).await?;

    let topics = Vec::from_iter(fences.into_keys());
    let count = topics.len();
    states.forget_read_fences(mirror, topics).await?;
    info!(%mirror, topics = count, "read fence removed: consumers can read again");
    Ok(())
}

/// The inputs of a check. A change triggers the next check immediately.
#[derive(Default, PartialEq, Eq)]
struct FenceInputs {
    /// The topics that should have a fence.
    topics: BTreeSet<Arc<str>>,
    /// The Allow ACLs that the mirror syncs from the source. They are listed in the state topic
    /// before they are created, so a new consumer is fenced by the time it is granted Read.
    copied_grants: BTreeSet<AclRule>,
}

struct FenceJob<'j> {
    context: &'j MirrorContext,
    read_only: &'j ReadOnly,
    settings: Option<&'j Settings>,
    checked: FenceInputs,
    next_check: Instant,
    /// The last error that was logged, so that it is not repeated.
    warned: Option<String>,
}

impl Periodic for FenceJob<'_> {
    async fn round(&mut self) -> Pause {
        let MirrorContext { mirror, states, .. } = self.context;
        let inputs = self.inputs();
        let has_work = !inputs.topics.is_empty() || !states.model().read_fences(mirror).is_empty();
        if !has_work || !states.coordinates(mirror) || !states.model().is_loaded() {
            self.next_check = Instant::now();
            return Pause::UntilChange(SPACING, None);
        }
        if inputs == self.checked && Instant::now() < self.next_check {
            return Pause::UntilChange(SPACING, Some(self.next_check));
        }

        match Box::pin(self.check(&inputs)).await {
            Ok(()) | Err(AclError::NoAuthorizer(_)) => self.warned = None,
            Err(AclError::Round(RoundError::Failed(error))) => {
                if self.warned.replace(error.clone()).as_ref() != Some(&error) {
                    warn!(%mirror, error, "cannot update the read fence of the standby, retrying");
                }
            }
            Err(error) => {
                debug!(%mirror, ?error, "the read fence is checked again");
                return Pause::For(RETRY_PAUSE);
            }
        }

        self.checked = inputs;
        self.next_check = Instant::now() + self.context.refresh_interval;
        Pause::UntilChange(SPACING, Some(self.next_check))
    }
}

impl FenceJob<'_> {
    fn inputs(&self) -> FenceInputs {
        if self.settings.is_none() {
            return FenceInputs::default();
        }

        let MirrorContext { mirror, states, .. } = self.context;
        let model = states.model();
        let mirrored = model.pick_topics(mirror, |record| may_take_over(record).then_some(()));

        let mut copied_grants = model.copied_acls(mirror);
        copied_grants.retain(|rule| rule.permission == Permission::Allow);
        FenceInputs {
            topics: mirrored.into_keys().collect(),
            copied_grants,
        }
    }

    const fn denials(&self) -> Denials<'_> {
        Denials {
            cluster: &self.context.destination,
            timeout: self.context.request_timeout,
        }
    }

    async fn check(&self, inputs: &FenceInputs) -> Result<(), AclError> {
        let MirrorContext { mirror, states, .. } = self.context;
        let is_unwanted = |topic: &Arc<str>| !inputs.topics.contains(topic);
        lift(states, mirror, self.denials(), self.read_only, &is_unwanted).await?;

        match self.settings {
            Some(settings) if !inputs.topics.is_empty() => self.update(inputs, settings).await,
            _ => Ok(()),
        }
    }

    /// Adds a deny ACL for each new reader on the standby, and deletes the deny ACLs of principals
    /// that are exempt by now.
    async fn update(&self, inputs: &FenceInputs, settings: &Settings) -> Result<(), AclError> {
        let MirrorContext { mirror, states, .. } = self.context;
        let denials = self.denials();

        // `standbys` confirms for each topic that this cluster is its standby. It does not do so
        // until a planned move away from this cluster can no longer be aborted. The call can wait
        // for the source, which may be down, and a failover needs the lock. So the lock is taken
        // only afterward.
        let standbys = standbys(self.context, inputs.topics.iter().cloned().collect()).await?;
        let recorded = states.read_fences_here(mirror).await?;
        let acls = denials.all_acls().await?.with(inputs.copied_grants.clone());
        let exists = |rule: &AclRule| acls.on_topic(&rule.resource_name).contains(&rule);

        let own_principal = self.context.destination.tools().own_principal();
        let other_principal = self.context.source.tools().own_principal();
        let exemptions = Exemptions {
            state_topic: states.topic_name().map_or("", |name| name),
            own_principal: own_principal.as_deref(),
            other_principal: other_principal.as_deref(),
            is_standby_reader: &|principal| settings.standby_readers.matches(principal),
        };

        let mut fences = Vec::new();
        let mut surplus = ReadFences::new();
        let mut lacks_denials = false;
        for (topic, standby) in standbys {
            let denied = recorded.get(&topic).map_or(&[][..], Vec::as_slice);
            let has_acl = |principal: &Arc<str>| exists(&read_denial(&topic, principal));

            // Leave out readers that an administrator's ACL already denies. That ACL must not be
            // listed as ours, or it would be removed when mirroring stops.
            let mut readers = Readers::of(&acls, &topic, exemptions).named;
            readers.retain(|principal| denied.contains(principal) || !has_acl(principal));
            lacks_denials |= !readers.iter().all(has_acl);

            let exempt = denied.iter().filter(|one| !readers.contains(*one));
            surplus.insert(Arc::clone(&topic), exempt.cloned().collect());
            fences.push((topic, standby, Vec::from_iter(readers)));
        }

        let surplus = read_denials(&surplus);
        if lacks_denials {
            self.require_current_versions(&settings.group).await?;
            denials.require_alter().await?;
        } else if surplus.is_empty() {
            return Ok(());
        }

        let _lock = self.read_only.exclusive_lock().await;
        denials.remove(&surplus).await?;
        let mut missing = read_denials(&states.set_read_fences(mirror, fences).await?);
        missing.retain(|rule| !exists(rule));

        if !missing.is_empty() {
            denials.create(&missing).await?;
            info!(
                %mirror, acls = missing.len(),
                "read fence set: ACLs deny Read to the consumers until the topics are stopped"
            );
        }
        Ok(())
    }

    async fn require_current_versions(&self, group: &Arc<str>) -> Result<(), AclError> {
        for cluster in [&self.context.source, &self.context.destination] {
            let site = cluster.name();
            let members = describe_members(cluster, group).await.unwrap_or_default();
            if members.is_empty() {
                return Err(AclError::unreached(format!(
                    "the truemirror version at {site} is unknown"
                )));
            }

            let mut versions = members.iter().map(|member| &member.identity.version);
            if let Some(older) = versions.find(|version| !knows_read_fence(version)) {
                return Err(AclError::failed(format!(
                    "a process at {site} runs the older version {older}; upgrade it"
                )));
            }
        }
        Ok(())
    }
}
