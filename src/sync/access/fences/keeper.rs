//! Brings one kind of fence in line with the ACLs of the standby, after each change in the state
//! topic and at each refresh. It also warns if somebody removes a part of the fence.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};
use tracing::{debug, info, warn};
use truemirror_domain::access::acls::{AclRule, ResourceType};
use truemirror_domain::failback::planner::Standby;
use truemirror_domain::names::abridged;
use truemirror_domain::release::check_version;
use truemirror_domain::state_topic::notes::Note;
use truemirror_domain::status::JobName;
use truemirror_domain::topics::fence::{Duties, Duty, FenceChanges, FenceKind};
use truemirror_domain::topics::read_only::ReadOnlyPolicy;
use truemirror_domain::topics::write_fence::KEEP_FENCE;
use truemirror_kafka::membership::described::describe_members;

use super::standby::{NAMED, Records, StandbyFences, topics_of};
use super::standbys::standbys;
use super::survey::{OR_DETECT, Survey, Surveyor};
use crate::access::acl_error::{AclError, is_certainly_not_created};
use crate::access::super_user::Principal;
use crate::jobs::RoundError;
use crate::jobs::context::MirrorContext;

/// The time limit of one check. Thousands of ACLs take a while, and the next check does the rest.
const DEADLINE: Duration = Duration::from_secs(300);

/// The pause before the next check if a cluster does not respond, or is not ready yet.
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// The inputs of a check. A change triggers the next check immediately.
#[derive(PartialEq, Eq)]
struct Inputs {
    duties: Duties,
    /// The ACLs on topics that the mirror syncs.
    synced: BTreeSet<AclRule>,
    with_fillers: BTreeSet<Arc<str>>,
}

pub(super) struct Keeper<'k> {
    fences: &'k StandbyFences,
    context: &'k MirrorContext,
    kind: FenceKind,
    checked: Option<Inputs>,
    next_check: Instant,
    surveyor: Surveyor<'k>,
    /// True until the ACLs that an earlier process created for its superuser test are removed.
    may_have_probes: bool,
    /// The last error that was logged, so that it is not repeated.
    warned: Option<String>,
}

impl<'k> Keeper<'k> {
    pub(super) fn new(fences: &'k StandbyFences, kind: FenceKind) -> Self {
        Self {
            fences,
            context: &fences.context,
            kind,
            checked: None,
            next_check: Instant::now(),
            surveyor: Surveyor::new(fences, kind),
            may_have_probes: kind == FenceKind::ReadOnly,
            warned: None,
        }
    }

    /// Returns the time of the next check.
    pub(super) async fn check_if_due(&mut self, records: &Records) -> Instant {
        let inputs = self.inputs(records);
        let begun = Instant::now();
        if self.checked.as_ref() == Some(&inputs) && begun < self.next_check {
            return self.next_check;
        }

        let is_read_only = self.kind == FenceKind::ReadOnly
            && self.fences.settings.read_only == ReadOnlyPolicy::Acl;
        let check = Box::pin(self.check(inputs.duties.clone(), records));
        let outcome = match timeout(DEADLINE, check).await {
            Ok(Err(AclError::Round(error))) => Err(error),
            Ok(Err(AclError::NoAuthorizer(_))) if is_read_only => {
                Err(RoundError::Failed(no_authorizer()))
            }
            // Without an authorizer there is nothing to fence with, which `status` reports.
            Ok(Ok(()) | Err(AclError::NoAuthorizer(_))) => Ok(()),
            Err(_) => Err(RoundError::Failed(format!(
                "it took longer than {DEADLINE:?}"
            ))),
        };

        let mut pause = self.context.refresh_interval;
        if let Err(RoundError::Unreached(_) | RoundError::Retriable(_)) = outcome {
            pause = pause.min(RETRY_PAUSE);
        }
        self.report(&inputs.duties, begun, outcome);
        self.checked = Some(inputs);
        self.next_check = Instant::now() + pause;
        self.next_check
    }

    fn inputs(&self, records: &Records) -> Inputs {
        let MirrorContext { mirror, states, .. } = self.context;
        let duties = self.fences.duties(self.kind, records);

        let mut synced = BTreeSet::new();
        if !duties.is_empty() {
            synced = states.model().copied_acls(mirror);
            synced.retain(|rule| rule.resource_type == ResourceType::Topic);
        }
        let mut with_fillers = BTreeSet::new();
        if self.kind == FenceKind::Read {
            with_fillers = states.model().topics_with_fillers(mirror);
        }
        Inputs {
            duties,
            synced,
            with_fillers,
        }
    }

    /// `read_only` is a task in the status and the metrics. The other fences log their errors, and
    /// the readiness rules compare them with the ACLs.
    fn report(&mut self, duties: &Duties, begun: Instant, outcome: Result<(), RoundError>) {
        let MirrorContext { mirror, jobs, .. } = self.context;
        if self.kind == FenceKind::ReadOnly {
            if duties.values().any(|duty| *duty != Duty::Watch) {
                return jobs.ended(JobName::ReadOnly, begun, outcome);
            }
            jobs.rest(JobName::ReadOnly);
        }

        let fence = self.kind.name();
        match outcome {
            Ok(()) => self.warned = None,
            Err(RoundError::Failed(error)) => {
                if self.warned.replace(error.clone()).as_ref() != Some(&error) {
                    warn!(%mirror, error, "cannot update the {fence} of the standby, retrying");
                }
            }
            Err(error) => debug!(%mirror, ?error, "the {fence} is checked again"),
        }
    }

    async fn check(&mut self, mut duties: Duties, records: &Records) -> Result<(), AclError> {
        if self.may_have_probes {
            self.context.remove_left_probes().await?;
            self.may_have_probes = false;
        }

        // If the ACL for all users would deny truemirror itself, it is removed as with "detect".
        let mut blocker = None;
        if self.kind == FenceKind::ReadOnly && duties.values().any(|duty| *duty == Duty::Enforce) {
            blocker = self.read_only_blocker().await?;
        }
        if blocker.is_some() {
            duties = self
                .fences
                .read_only_duties(ReadOnlyPolicy::Detect, records);
        }

        let unwanted = duties.extract_if(.., |_, duty| *duty == Duty::Remove);
        let unwanted: Vec<_> = unwanted.map(|(topic, _)| topic).collect();
        if !unwanted.is_empty() {
            self.fences.lift(self.kind, &unwanted).await?;
        }

        self.surveyor
            .seen
            .retain(|rule| duties.contains_key(&rule.resource_name));
        let mut outcome = Ok(());
        if !duties.is_empty() {
            outcome = match self.update(&duties).await {
                Ok(incomplete) => incomplete.map_or(Ok(()), |cause| Err(AclError::Round(cause))),
                Err(error) => Err(error),
            };
        }
        blocker.map_or(outcome, |reason| Err(AclError::failed(reason)))
    }

    /// Returns why truemirror cannot deny Write to all users, or `None` if it can.
    async fn read_only_blocker(&mut self) -> Result<Option<String>, AclError> {
        match self.surveyor.principal.get(self.context).await {
            Ok(Principal::SuperUser(_)) => Ok(None),
            Ok(Principal::Ordinary(message)) => Ok(Some(format!(
                "truemirror's principal is not a superuser on the destination ({message}). An ACL \
                 that denies Write would block truemirror too, so none is created: add the \
                 principal to super.users on all brokers and controllers, {OR_DETECT}"
            ))),
            Err(AclError::NoAuthorizer(_)) => Ok(Some(no_authorizer())),
            Err(error) => Err(error),
        }
    }

    /// Returns why the fence is incomplete even now, if it is.
    pub(super) async fn update(&mut self, duties: &Duties) -> Result<Option<RoundError>, AclError> {
        // A failover needs the lock, so it is taken only if there is something to change, and only
        // after the requests that can wait for the source, which may be down.
        let mut survey = self.surveyor.survey(duties).await?;
        let standbys = standbys(self.context, topics_of(&survey.changes.create)).await?;
        if !standbys.is_empty() {
            self.require_current_versions().await?;
            self.context.destination_denials().require_alter().await?;
        }

        if !standbys.is_empty() || !survey.changes.delist.is_empty() {
            // A stop or a hand-over may have changed the fence before this task got the lock.
            let _lock = self.fences.exclusive_lock().await;
            survey = self.surveyor.survey(duties).await?;
            self.apply(&mut survey, standbys).await?;
        }
        Ok(survey.incomplete)
    }

    /// An older process at the other site would sync the read fence to the active cluster.
    async fn require_current_versions(&self) -> Result<(), AclError> {
        if self.kind != FenceKind::Read || !self.fences.settings.denies_consumers {
            return Ok(());
        }

        for cluster in [&self.context.source, &self.context.destination] {
            let site = cluster.name();
            let members = describe_members(cluster, &self.fences.settings.group).await;
            let members = members.unwrap_or_default();
            if members.is_empty() {
                return Err(AclError::unreached(format!(
                    "the truemirror version at {site} is unknown"
                )));
            }

            for member in members {
                let process = format!("process {} at {site}", member.identity.sidecar_id);
                check_version(process, &member.identity.version)
                    .map_err(|older| AclError::failed(older.to_string()))?;
            }
        }
        Ok(())
    }

    /// The caller holds the exclusive lock.
    #[truemirror_host::boxed]
    async fn apply(
        &mut self,
        survey: &mut Survey,
        standbys: BTreeMap<Arc<str>, Standby>,
    ) -> Result<(), AclError> {
        let MirrorContext { mirror, states, .. } = self.context;
        let FenceChanges {
            remove,
            delist,
            create,
        } = std::mem::take(&mut survey.changes);
        let denials = self.context.destination_denials();
        let fence = self.kind.name();

        // Without the proof of a standby, an operator may have removed the fence to fail over.
        survey
            .lost
            .retain(|rule| delist.contains(rule) || standbys.contains_key(&rule.resource_name));
        self.report_lost(&survey.lost).await?;

        if !remove.is_empty() {
            let acls = remove.len();
            denials.remove(&Vec::from_iter(remove)).await?;
            info!(%mirror, acls, "removed ACLs that the {fence} no longer needs");
        }
        states.delist_denials(mirror, self.kind, delist).await?;

        let kind = self.kind;
        let listed = states.decide(mirror, move |draft, mirror| {
            draft.list_denials(mirror, kind, create, &standbys)
        });
        let listed = Vec::from_iter(listed.await?);
        if listed.is_empty() {
            return Ok(());
        }

        let rejected = denials.try_create(&listed).await?;
        if let Some((rule, refusal)) = rejected.first() {
            // Otherwise the ACL would count as ours if an administrator now creates it.
            let absent = rejected
                .iter()
                .filter(|(_, refusal)| is_certainly_not_created(refusal));
            let absent = absent.map(|(rule, _)| rule.clone()).collect();
            states.delist_denials(mirror, self.kind, absent).await?;
            return Err(denials.rejected("create", rule, refusal));
        }

        denials.wait_until_applied(&listed).await?;
        let acls = listed.len();
        info!(%mirror, acls, "standby fenced: clients are denied until the {fence} is removed");
        self.surveyor.seen.extend(listed);
        Ok(())
    }

    async fn report_lost(&mut self, lost: &BTreeSet<AclRule>) -> Result<(), AclError> {
        if lost.is_empty() {
            return Ok(());
        }

        let MirrorContext { mirror, states, .. } = self.context;
        let topics = Vec::from_iter(topics_of(lost));
        warn!(
            %mirror, topics = abridged(&topics, NAMED),
            "the {} on the standby was removed outside truemirror. {KEEP_FENCE}", self.kind.name()
        );

        // The note is about a standby that producers could write to.
        let is_noted = match self.kind {
            FenceKind::ReadOnly => states.pairing(mirror).is_some(),
            FenceKind::Write => true,
            FenceKind::Read => false,
        };
        if is_noted {
            states.set_notes(mirror, topics, Note::FenceRemoved).await?;
        }
        self.surveyor.seen.retain(|rule| !lost.contains(rule));
        Ok(())
    }
}

fn no_authorizer() -> String {
    format!(
        "the destination has no authorizer and cannot deny writes to the mirrored topics: set \
         authorizer.class.name there, {OR_DETECT}"
    )
}
