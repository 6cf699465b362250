//! Implements `mirror.read_only = "acl"`: makes mirrored topics read-only on the destination with
//! an ACL that denies Write to everyone, and removes that ACL again. `domain::topics::read_only`
//! decides which topics need it. ACLs that the mirror did not create are never touched.
//!
//! A job in the process that coordinates the mirror creates the ACLs in batches, soon after
//! truemirror has prepared the topics for mirroring by overriding their configs. It checks
//! truemirror's state topic for changes often, and the ACLs rarely. When mirroring of a topic is
//! *stopped* to make it writable, `sync::topics` removes the ACL as it restores the configs. A lock
//! serializes the two, so that a late request from the job cannot deny writes to a stopped topic.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{RwLock, RwLockReadGuard, RwLockWriteGuard, watch};
use tokio::time::Instant;
use tracing::{debug, info, warn};
use truemirror_domain::access::acls::AclRule;
use truemirror_domain::error_chain::chain;
use truemirror_domain::failback::planner::Standby;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::status::JobName;
use truemirror_domain::topics::read_only::{
    AclAction, ReadOnlyChanges, ReadOnlyPolicy, acl_action, rule,
};
use truemirror_domain::types::BrokerId;
use truemirror_kafka::admin::Refusal;
use truemirror_kafka::admin::acls::{ACLS_AT_ONCE, create_acls, delete_acls, describe_acls_like};
use truemirror_kafka::cluster::Lane;
use truemirror_kafka::cluster::tools::Tools;
use truemirror_kafka::network::connection::Connection;
use truemirror_wire::error_code::ErrorCode;

use crate::access::acl_error::{AclError, at_destination, is_certainly_not_created, remedy};
use crate::access::denial_watch::DenialWatch;
use crate::access::standbys::standbys;
use crate::access::super_user::{Principal, wait_for_rules};
use crate::jobs::RoundError;
use crate::jobs::context::MirrorContext;
use crate::jobs::rounds::{ReportedJob, Schedule, run_rounds};

/// Pause between checks of the state topic.
const CHECK_PAUSE: Duration = Duration::from_millis(500);

/// The time limit of one run of the job. Thousands of ACLs take a while, and the next run does the
/// rest.
const DEADLINE: Duration = Duration::from_secs(300);

/// How long to wait before testing again whether truemirror's principal is a superuser, after
/// finding that it is not. Brokers read `super.users` only at startup.
const ORDINARY_FOR: Duration = Duration::from_secs(600);

/// Pause before the next check if a cluster does not respond, or is not ready yet.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The advice to the operator if truemirror cannot deny writes.
const OR_DETECT: &str = "or set mirror.read_only = \"detect\"";

/// Creates and removes the ACLs that make one mirror's topics read-only.
#[derive(Debug)]
pub struct ReadOnly {
    context: MirrorContext,
    policy: ReadOnlyPolicy,
    /// Held exclusively while ACLs that deny Write are created. Removals share it, so that many
    /// topics can be stopped without waiting for each other.
    lock: RwLock<()>,
}

/// Fails with an error that names the first of the `refusals`.
fn fail_if_refused(
    tools: &Tools,
    what: &str,
    refusals: &[(&Arc<str>, Refusal)],
) -> Result<(), AclError> {
    let Some((topic, refusal)) = refusals.first() else {
        return Ok(());
    };

    let remedy = remedy(tools, refusal);
    Err(AclError::failed(format!(
        "the destination rejected the request to {what} {}: {refusal} (affected topics: \
         {}){remedy}",
        rule(topic),
        refusals.len()
    )))
}

impl ReadOnly {
    /// Creates the instance for one mirror. Sends no request yet.
    pub fn new(context: MirrorContext, policy: ReadOnlyPolicy) -> Self {
        Self {
            context,
            policy,
            lock: RwLock::new(()),
        }
    }

    /// Takes the lock for creating deny ACLs on the destination.
    pub(crate) async fn exclusive_lock(&self) -> RwLockWriteGuard<'_, ()> {
        self.lock.write().await
    }

    /// Takes the lock for removing such ACLs.
    pub(crate) async fn shared_lock(&self) -> RwLockReadGuard<'_, ()> {
        self.lock.read().await
    }

    fn mirror(&self) -> Arc<str> {
        Arc::clone(&self.context.mirror)
    }

    /// Creates ACLs that deny Write on these topics to everyone. Each ACL is first recorded in the
    /// state topic as the mirror's. Skips topics that were stopped in the meantime.
    async fn deny(
        &self,
        connection: &Connection,
        topics: &[(Arc<str>, Standby)],
    ) -> Result<(), AclError> {
        let _lock = self.exclusive_lock().await;
        for chunk in topics.chunks(ACLS_AT_ONCE) {
            let names = chunk.iter().map(|(name, _)| Arc::clone(name)).collect();
            let recorded = self
                .context
                .states
                .own_denials(self.mirror(), names)
                .await?;
            if !recorded.is_empty() {
                self.create_denials(connection, Vec::from_iter(recorded))
                    .await?;
            }
        }
        Ok(())
    }

    /// Creates the ACLs of `topics` in one request. The caller has the exclusive lock.
    async fn create_denials(
        &self,
        connection: &Connection,
        topics: Vec<Arc<str>>,
    ) -> Result<(), AclError> {
        let mirror = &self.context.mirror;
        let destination = &self.context.destination;
        let rules: Vec<AclRule> = topics.iter().map(rule).collect();
        let responses = create_acls(connection, &rules, self.context.request_timeout).await;
        let responses = responses.map_err(|error| at_destination(destination, &error))?;

        let mut not_created = Vec::new();
        let mut refusals = Vec::new();
        for (topic, response) in topics.iter().zip(responses) {
            match response {
                Ok(()) => debug!(%mirror, %topic, "Write is denied to all users"),
                Err(refusal) => {
                    if is_certainly_not_created(&refusal) {
                        not_created.push(Arc::clone(topic));
                    }
                    refusals.push((topic, refusal));
                }
            }
        }
        self.forget(not_created).await?;

        let denied = topics.len().saturating_sub(refusals.len());
        if denied > 0 {
            info!(
                %mirror, topics = denied,
                "mirrored topics are read-only: an ACL denies Write to all users except superusers"
            );
        }
        fail_if_refused(&destination.tools(), "create", &refusals)
    }

    /// Removes the ACLs of these topics, so that clients can write to them again. Returns when the
    /// topics' leaders do not apply the ACLs any more.
    #[doc(hidden)]
    pub async fn lift(&self, topics: &[Arc<str>]) -> Result<(), AclError> {
        let _lock = self.shared_lock().await;
        let connection = self.context.destination.any(Lane::Control).await?;
        for chunk in topics.chunks(ACLS_AT_ONCE) {
            self.remove_denials(&connection, chunk).await?;
        }
        Ok(())
    }

    /// Removes the ACLs of `topics` in one request. The caller has the shared lock.
    async fn remove_denials(
        &self,
        connection: &Connection,
        topics: &[Arc<str>],
    ) -> Result<(), AclError> {
        let mirror = &self.context.mirror;
        let destination = &self.context.destination;
        let rules: Vec<AclRule> = topics.iter().map(rule).collect();
        let responses = match delete_acls(connection, &rules, self.context.request_timeout).await {
            Ok(responses) => responses,
            Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => {
                // Nobody is denied anything without an authorizer. The ACL may still be stored, and
                // would apply again if an authorizer is enabled, but no request can show that now.
                warn!(
                    %mirror, ?topics,
                    "topics are writable: the destination has no authorizer any more. If you \
                     enable an authorizer again, old ACLs may deny Write on these topics to \
                     User:*. Look for them with {} --list",
                    destination.tools().command("kafka-acls.sh")
                );
                return self.forget(topics.to_vec()).await;
            }
            Err(error) => return Err(at_destination(destination, &error)),
        };

        let mut gone = Vec::new();
        let mut refusals = Vec::new();
        for (topic, response) in topics.iter().zip(responses) {
            match response {
                Ok(()) => gone.push(Arc::clone(topic)),
                Err(refusal) => refusals.push((topic, refusal)),
            }
        }

        self.wait_until_gone(&gone).await?;
        if !gone.is_empty() {
            info!(
                %mirror, topics = ?gone,
                "topics are no longer read-only: truemirror removed the ACL that denied Write"
            );
        }
        self.forget(gone).await?;
        fail_if_refused(&destination.tools(), "remove", &refusals)
    }

    /// Waits until the topics' leaders no longer enforce these ACLs. Skips an unreachable broker:
    /// the ACLs are already deleted, so at worst it denies writes a little longer.
    async fn wait_until_gone(&self, topics: &[Arc<str>]) -> Result<(), AclError> {
        let rules: BTreeSet<AclRule> = topics.iter().map(rule).collect();
        let metadata = self.context.destination.leaders();
        let leaders: BTreeSet<BrokerId> = topics
            .iter()
            .filter_map(|topic| metadata.topics.get(topic))
            .flat_map(|topic| topic.partitions.values())
            .filter_map(|partition| partition.leader)
            .collect();

        for leader in leaders {
            match self.context.destination.broker(leader, Lane::Control).await {
                Ok(connection) => {
                    let is_gone = |shown: &BTreeSet<AclRule>| shown.is_disjoint(&rules);
                    let cluster = &self.context.destination;
                    let timeout = self.context.request_timeout;
                    wait_for_rules(cluster, timeout, &connection, &rules, is_gone).await?;
                }
                Err(error) => {
                    debug!(
                        mirror = %self.context.mirror, broker = %leader, error = %chain(&error),
                        "a broker cannot be asked"
                    );
                }
            }
        }
        Ok(())
    }

    async fn forget(&self, topics: Vec<Arc<str>>) -> Result<(), AclError> {
        if topics.is_empty() {
            return Ok(());
        }
        let states = &self.context.states;
        Ok(states.forget_denials(self.mirror(), topics).await?)
    }
}

/// Creates and removes ACLs until the mirror stops.
#[truemirror_host::boxed]
pub async fn run(read_only: Arc<ReadOnly>) {
    let schedule = Schedule {
        interval: CHECK_PAUSE,
        deadline: DEADLINE,
    };
    let context = read_only.context.clone();
    let job = ReadOnlyCheck {
        denial_watch: DenialWatch::new(context.clone(), read_only.policy),
        read_only,
        states_version: context.states.model().watch(),
        context: context.clone(),
        checks: CheckSchedule::new(Instant::now()),
        principal: None,
    };
    run_rounds(&context, JobName::ReadOnly, schedule, job).await;
}

/// When to check the ACLs.
#[derive(Debug)]
struct CheckSchedule {
    /// True once the ACLs that an earlier process created for its superuser test have been removed.
    has_removed_probes: bool,
    /// The latest time of the next check.
    next: Instant,
    /// Topics whose ACL still has to be created or removed. A new one triggers a check immediately.
    pending: BTreeSet<Arc<str>>,
}

impl CheckSchedule {
    fn new(now: Instant) -> Self {
        Self {
            has_removed_probes: false,
            next: now,
            pending: BTreeSet::new(),
        }
    }

    /// True if another topic needs a change, or if the interval has elapsed.
    fn is_due(&mut self, pending: BTreeSet<Arc<str>>, now: Instant, interval: Duration) -> bool {
        let is_new = !pending.is_subset(&self.pending);
        self.pending = pending;

        let is_due = is_new || now >= self.next;
        if is_due {
            self.next = now + interval;
        }
        is_due
    }

    /// Records the outcome of a check. After a retriable error, the next check comes sooner.
    fn ended(&mut self, outcome: &Result<(), RoundError>, now: Instant) {
        if let Err(RoundError::Unreached(_) | RoundError::Passing(_)) = outcome {
            self.next = self.next.min(now + RETRY_PAUSE);
        }
    }
}

struct MirroredTopic {
    name: Arc<str>,
    /// The topic's entry in the state topic.
    record: TopicValue,
    /// True if the config overrides of a mirrored topic have been applied.
    is_held: bool,
}

/// Returns the ACL change that each topic needs. `denies` says whether mirrored topics should have
/// the deny ACL.
fn actions(topics: &[MirroredTopic], denies: bool) -> impl Iterator<Item = (&Arc<str>, AclAction)> {
    topics.iter().map(move |topic| {
        let action = acl_action(denies, &topic.record, topic.is_held);
        (&topic.name, action)
    })
}

struct ReadOnlyCheck {
    read_only: Arc<ReadOnly>,
    context: MirrorContext,
    states_version: watch::Receiver<u64>,
    checks: CheckSchedule,
    denial_watch: DenialWatch,
    /// Whether our principal is a superuser, and when that was determined.
    principal: Option<(Principal, Instant)>,
}

impl ReportedJob for ReadOnlyCheck {
    async fn round(&mut self) -> Option<Result<(), RoundError>> {
        let now = Instant::now();
        let outcome = self.check(now).await?;
        self.checks.ended(&outcome, Instant::now());
        Some(outcome)
    }

    async fn rest(&mut self) {
        self.checks = CheckSchedule::new(Instant::now());
    }
}

fn no_authorizer() -> String {
    format!(
        "the destination has no authorizer and cannot deny writes to the mirrored topics: set \
         authorizer.class.name there, {OR_DETECT}"
    )
}

fn round_error(error: AclError) -> RoundError {
    match error {
        AclError::Round(error) => error,
        AclError::NoAuthorizer(_) => RoundError::Failed(no_authorizer()),
    }
}

impl ReadOnlyCheck {
    /// Checks the ACLs and makes the needed changes. Returns `None` if there is nothing to do, or
    /// if the next check is not due yet.
    async fn check(&mut self, now: Instant) -> Option<Result<(), RoundError>> {
        let interval = self.context.refresh_interval;
        if !self.checks.has_removed_probes {
            if now < self.checks.next {
                return None;
            }
            if let Err(error) = self.context.remove_left_probes().await {
                self.checks.next = now + interval;
                return Some(Err(round_error(error)));
            }
            self.checks.has_removed_probes = true;
        }

        // `has_changed` fails only if the sender is gone, which counts as no change.
        let has_changed = self.states_version.has_changed().unwrap_or(false)
            || self.context.topics.has_changed().unwrap_or(false);
        if !has_changed && now < self.checks.next {
            return None;
        }

        let denies = self.read_only.policy == ReadOnlyPolicy::Acl;
        let topics = self.read_topics();
        if actions(&topics, denies).all(|(_, action)| action == AclAction::Nothing) {
            self.checks.pending.clear();
            self.checks.next = now + interval;
            self.context.jobs.rest(JobName::ReadOnly);
            // A topic may have a deny ACL that a planned move of the clients left on this cluster.
            // That needs no action here, but truemirror must warn if somebody removes it.
            if self.denial_watch.is_due(now) {
                self.denial_watch.look(&self.read_only.lock).await;
            }
            return None;
        }

        let pending = actions(&topics, denies)
            .filter(|(_, action)| matches!(action, AclAction::Deny | AclAction::Lift))
            .map(|(topic, _)| Arc::clone(topic))
            .collect();
        if !self.checks.is_due(pending, now, interval) {
            return None;
        }

        // Look for removed ACLs first. `enforce_policy` creates them again, which would hide the
        // removal.
        self.denial_watch.look(&self.read_only.lock).await;
        Some(self.enforce_policy(&topics).await.map_err(round_error))
    }

    /// Returns the mirror's topics, and marks them as seen, so that only later changes trigger the
    /// next check.
    fn read_topics(&mut self) -> Vec<MirroredTopic> {
        self.states_version.mark_unchanged();
        let prepared = Arc::clone(&self.context.topics.borrow_and_update());
        let records = self.context.states.model().topics(&self.context.mirror);

        records
            .into_iter()
            .map(|(name, record)| MirroredTopic {
                is_held: prepared.is_held(&name),
                name,
                record,
            })
            .collect()
    }

    /// Creates and removes ACLs as the policy requires. If truemirror cannot deny writes, it still
    /// removes the ACLs that are due for removal, and then returns the reason as an error.
    async fn enforce_policy(&mut self, topics: &[MirroredTopic]) -> Result<(), AclError> {
        let is_configured = self.read_only.policy == ReadOnlyPolicy::Acl;
        let blocker = if is_configured {
            self.blocker().await?
        } else {
            None
        };

        let denies = is_configured && blocker.is_none();
        self.change_acls(topics, denies).await?;
        blocker.map_or(Ok(()), |reason| Err(AclError::failed(reason)))
    }

    /// True if the last superuser test is still valid.
    fn is_principal_known(&self) -> bool {
        let metadata = self.context.destination.leaders();
        match &self.principal {
            None => false,
            // Each broker reads `super.users` from its own file, so a new broker must be tested
            // too.
            Some((Principal::SuperUser(tested), _)) => metadata
                .brokers
                .keys()
                .all(|broker| tested.contains(broker)),
            Some((Principal::Ordinary(_), tested_at)) => tested_at.elapsed() < ORDINARY_FOR,
        }
    }

    /// Returns why truemirror cannot deny writes, or `None` if it can.
    async fn blocker(&mut self) -> Result<Option<String>, AclError> {
        if !self.is_principal_known() {
            let now_ms = (self.context.wall_clock_ms)();
            let principal = match self.context.test_principal(now_ms).await {
                Err(AclError::NoAuthorizer(_)) => return Ok(Some(no_authorizer())),
                principal => principal?,
            };
            debug!(
                mirror = %self.context.mirror, ?principal,
                "determined whether truemirror is a superuser on the destination"
            );
            self.principal = Some((principal, Instant::now()));
        }

        Ok(match &self.principal {
            Some((Principal::Ordinary(message), _)) => Some(format!(
                "truemirror's principal is not a superuser on the destination ({message}). An ACL \
                 that denies Write would block truemirror too, so none is created: add the \
                 principal to super.users on all brokers and controllers, {OR_DETECT}"
            )),
            _ => None,
        })
    }

    async fn change_acls(&self, topics: &[MirroredTopic], denies: bool) -> Result<(), AclError> {
        let connection = self.context.destination.any(Lane::Control).await?;
        let existing = if denies {
            let timeout = self.context.request_timeout;
            let like = rule(&"".into());
            let existing = describe_acls_like(&connection, &like, true, timeout).await;
            existing.map_err(|error| at_destination(&self.context.destination, &error))?
        } else {
            BTreeSet::new()
        };

        let changes = ReadOnlyChanges::between(actions(topics, denies), &existing);
        self.read_only.lift(&changes.lift).await?;
        let standbys = standbys(&self.context, changes.deny).await?;
        self.read_only.deny(&connection, &standbys).await
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::side::Side;

    use super::*;

    #[test]
    fn acls_are_checked_after_a_change_and_periodically() {
        let interval = Duration::from_secs(30);
        let begin = Instant::now();
        let mut checks = CheckSchedule::new(begin);
        let topics = |names: &str| names.chars().map(|name| name.to_string().into()).collect();
        let at = |seconds| begin + Duration::from_secs(seconds);
        for (seconds, open, due) in [
            (0, "a", true),
            (1, "a", false),
            (2, "ab", true),
            (3, "b", false),
            // Topic a was stopped and started again meanwhile.
            (4, "ab", true),
            (33, "ab", false),
            (34, "ab", true),
            (35, "", false),
            (64, "", true),
        ] {
            let found = checks.is_due(topics(open), at(seconds), interval);
            assert_eq!(found, due, "{seconds}");
        }
        for (outcome, seconds, due) in [
            (Ok(()), 70, false),
            (Err(RoundError::Failed("refused".into())), 70, false),
            (Err(RoundError::Unreached("gone".into())), 70, true),
            (Ok(()), 75, false),
            (Err(RoundError::Passing("not yet".into())), 75, true),
        ] {
            checks.ended(&outcome, at(seconds - 5));
            let found = checks.is_due(topics(""), at(seconds), interval);
            assert_eq!(found, due, "{outcome:?}");
        }
    }

    #[test]
    fn the_error_for_a_rejected_acl_names_the_acl_and_the_remedy() {
        let topic: Arc<str> = "t".into();
        let refusal = |code| Refusal {
            code,
            message: None,
        };
        let tools = Tools::example(Side::Destination);
        assert_eq!(fail_if_refused(&tools, "create", &[]), Ok(()));
        for (code, remedy) in [
            (
                ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
                "--operation Alter --cluster",
            ),
            (
                ErrorCode::POLICY_VIOLATION,
                "POLICY_VIOLATION (44) (affected topics: 1)",
            ),
        ] {
            let logged = fail_if_refused(&tools, "create", &[(&topic, refusal(code))]);
            let Err(AclError::Round(RoundError::Failed(message))) = logged else {
                panic!("{logged:?}");
            };
            assert!(message.contains("DENY WRITE on TOPIC t"), "{message}");
            assert!(message.ends_with(remedy), "{message}");
        }
        let without = round_error(AclError::NoAuthorizer(Side::Destination));
        assert_eq!(without, RoundError::Failed(no_authorizer()));
    }
}
