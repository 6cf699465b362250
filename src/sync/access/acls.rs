//! The periodic job that syncs ACLs. The source ACLs in the mirror's scope are created on the
//! destination, and removed there when they are removed from the source. `domain::job_steps`
//! decides which. Each mirror keeps a list of the ACLs that it *owns* in the state topic. An ACL
//! that is not on that list is never touched.
//!
//! Each round of the job compares the ACLs of both clusters with that list. An ACL is listed before
//! it is created, and delisted after it is removed. A crash in between leaves a listed ACL that
//! does not exist, which the next round creates or delists. If mirroring is stopped for all topics
//! of a mirror, it has failed over, and its ACLs stay as they are.
//!
//! Several mirrors into one destination can list the same ACL. The last one to delist it deletes
//! it.
//!
//! The job also runs without `mirror.acls.include`, for the protective ACLs of `domain::sync_scope`.
//! The ACLs of a fence must never be synced.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tracing::{debug, info};
use truemirror_config::AclFilter;
use truemirror_domain::access::acls::{AclChanges, AclRule};
use truemirror_domain::access::privacy::hides_topics;
use truemirror_domain::comparison::ClusterDifference;
use truemirror_domain::failback::paired_acls::PairedAcls;
use truemirror_domain::failback::snapshot::Link;
use truemirror_domain::job_steps::{AclFacts, acl_step};
use truemirror_domain::references::AclReferences;
use truemirror_domain::seen::Unread;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::differences::DifferenceKind;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::status::JobName;
use truemirror_domain::topics::read_fence::may_be_fence;
use truemirror_kafka::admin::Refusal;
use truemirror_kafka::admin::acls::{ACLS_AT_ONCE, create_acls, delete_acls};
use truemirror_kafka::cluster::Lane;
use truemirror_kafka::cluster::tools::Tools;
use truemirror_kafka::network::connection::Connection;

use crate::access::acl_error::{AclError, at_destination, is_certainly_not_created, remedy};
use crate::access::fences::StandbyFences;
use crate::access::lockout_guard::{LockoutGuard, withhold_unasked};
use crate::access::scope::{ScopeReading, read_acls};
use crate::jobs::RoundError;
use crate::jobs::context::MirrorContext;
use crate::jobs::rounds::{ReportedJob, Schedule, run_rounds};

/// The time limit of one round. Thousands of ACLs take a while, and the next round does the rest.
const DEADLINE: Duration = Duration::from_secs(300);

/// How long after its start the job waits for the source's state topic to load. Only that topic
/// tells whether a deny ACL on the source is a fence.
const LOAD_TIMEOUT: Duration = Duration::from_secs(60);

/// Copies the ACLs that fit `filter` until the mirror stops.
#[truemirror_host::boxed]
pub async fn run(context: MirrorContext, filter: AclFilter, fences: Arc<StandbyFences>) {
    let schedule = Schedule {
        interval: context.refresh_interval,
        deadline: DEADLINE,
    };
    let job = AclCopy {
        context: context.clone(),
        filter,
        fences,
        begun: Instant::now(),
        unwanted: BTreeSet::new(),
        without_authorizer: None,
        lockout_guard: LockoutGuard::default(),
    };
    run_rounds(&context, JobName::Acls, schedule, job).await;
}

/// The results of one round.
#[derive(Debug, Default)]
struct RoundStats {
    copied: u64,
    removed: u64,
    refused: u64,
    first_refusal: Option<String>,
}

impl RoundStats {
    fn refused(&mut self, tools: &Tools, what: &str, rule: &AclRule, refusal: &Refusal) {
        self.refused += 1;
        let remedy = remedy(tools, refusal);
        self.first_refusal
            .get_or_insert_with(|| format!("cannot {what} {rule}: {refusal}{remedy}"));
    }
}

struct AclCopy {
    context: MirrorContext,
    filter: AclFilter,
    fences: Arc<StandbyFences>,
    begun: Instant,
    /// The mirror's ACLs that the last round found unwanted. An ACL is removed only if two rounds
    /// in a row find it unwanted: a broker that lags may not show a new ACL yet.
    unwanted: BTreeSet<AclRule>,
    /// The cluster that was last logged as having no authorizer.
    without_authorizer: Option<Side>,
    lockout_guard: LockoutGuard,
}

impl ReportedJob for AclCopy {
    fn has_postponed_changes(&self) -> bool {
        !self.unwanted.is_empty()
    }

    async fn round(&mut self) -> Option<Result<(), RoundError>> {
        if !self.is_due() {
            debug!(mirror = %self.context.mirror, "nothing is mirrored, ACLs stay as they are");
            self.unwanted.clear();
            self.context.jobs.clear_error(JobName::Acls);
            return None;
        }

        if self.has_nothing_to_protect().await {
            self.unwanted.clear();
            self.context.jobs.rest(JobName::Acls);
            return None;
        }

        match self.copy().await {
            Ok(()) => {
                self.without_authorizer = None;
                Some(Ok(()))
            }
            Err(AclError::Round(error)) => Some(Err(error)),
            Err(AclError::NoAuthorizer(side)) => {
                if self.without_authorizer.replace(side) != Some(side) {
                    info!(
                        mirror = %self.context.mirror, %side,
                        "the cluster has no authorizer: ACLs are not synced until it has one"
                    );
                }
                debug!(mirror = %self.context.mirror, %side, "no authorizer, no ACLs");
                self.context.jobs.rest(JobName::Acls);
                None
            }
        }
    }
}

impl AclCopy {
    /// True if mirroring of at least one topic is not being stopped, and the source is still the
    /// cluster that the mirror started with.
    fn is_due(&self) -> bool {
        self.context
            .has_topic(|desired| desired != DesiredState::Stopped)
    }

    /// True if neither the configuration nor the privacy of a topic asks for a sync. That usually
    /// takes one request. The readiness rules report a source whose ACLs cannot be listed.
    async fn has_nothing_to_protect(&self) -> bool {
        let MirrorContext { mirror, states, .. } = &self.context;
        if !self.filter.is_empty() {
            return false;
        }

        let acls = match self.context.reader(Side::Source).acls().await {
            Ok(Some(acls)) => acls,
            Ok(None) | Err(Unread::Blocked(_) | Unread::Incomplete(_)) => return true,
            Err(Unread::Unreachable(_) | Unread::NotAsked) => BTreeSet::new(),
        };
        let topics = states.model().recorded_topics(mirror);
        let is_needed =
            |rule: &AclRule| hides_topics(rule) && rule.covered_topics(&topics).next().is_some();
        if states.model().copied_acls(mirror).is_empty() && !acls.iter().any(is_needed) {
            return true;
        }

        // The destination may be a service without ACLs.
        let at_destination = self.context.reader(Side::Destination).acls().await;
        matches!(at_destination, Err(Unread::Incomplete(_)))
            || self.context.destination.tools().has_iam()
    }

    async fn copy(&mut self) -> Result<(), AclError> {
        let context = self.context.clone();
        let (source, destination) = tokio::join!(
            read_acls(&context, Side::Source, "Describe"),
            read_acls(&context, Side::Destination, "Alter")
        );
        let mut acls = BySide {
            source: source?,
            destination: destination?,
        };

        // A fence is removed at the next switch, so it is no copy of an identical source ACL. Once
        // such an ACL is listed as synced, the fence gives it up.
        let fences = context.states.model().own_named_denials(&context.mirror);
        acls.destination.retain(|rule| !fences.contains(rule));

        let reading = ScopeReading::with_topics(&context, acls).await;
        let reading = reading.map_err(AclError::Round)?;

        let recorded = context.states.copied_acls_here(&context.mirror).await?;
        let returning = self.returning_acls().await?;
        let paired = self.rules_of_pair()?;

        let theirs = paired.iter().flat_map(|paired| &paired.theirs);
        let copied = recorded.iter().chain(theirs).cloned().collect();
        let filter = self.filter.clone();
        let scope = reading.scope(&context, &filter, copied);

        let model = context.states.model();
        let references = model.acl_references(&context.mirror);
        let mut changes = acl_step(AclFacts {
            scope: &scope,
            recorded,
            returning,
            references: &references,
            paired,
            active_topics: model.active_topics(&context.mirror, context.source.view().prefix()),
        });

        let owned_without_creation = changes.own.difference(&changes.create).cloned().collect();
        self.context.own_acls(owned_without_creation).await?;
        if changes.create.iter().any(may_be_fence) {
            let mut denials = self.denials_of_administrators().await?;
            denials.extend(scope.substitutes());
            changes
                .create
                .retain(|rule| !may_be_fence(rule) || denials.contains(rule));
        }
        withhold_unasked(&context, &filter, scope.acls.destination, &mut changes).await?;
        self.retain_unwanted_twice(&mut changes);
        self.show_missing(&changes.create);

        // If all topics were stopped meanwhile, the mirror has failed over, and its ACLs stay.
        if changes.is_empty() || !self.is_due() {
            return self.fences.extend_to(BTreeSet::new()).await;
        }

        self.leave_to_others(&references, &mut changes.remove)
            .await?;
        if !changes.create.is_empty() || !changes.remove.is_empty() {
            context.destination_denials().require_alter().await?;
        }

        let held_back = self
            .lockout_guard
            .hold_back(&context, scope.acls.destination, &mut changes)
            .await?;
        self.fences.extend_to(changes.create.clone()).await?;
        let destination = context.destination.any(Lane::Changes).await?;
        self.apply_and_report(&destination, changes).await?;
        held_back.map_or(Ok(()), |report| Err(AclError::failed(report)))
    }

    /// Returns the facts that decide which ACLs to sync if the mirror is part of a pair. Returns
    /// `None` for a one-way mirror, or if the facts are unknown.
    fn rules_of_pair(&self) -> Result<Option<PairedAcls>, AclError> {
        let Some(pairing) = self.context.states.pairing(&self.context.mirror) else {
            return Ok(None);
        };

        match pairing.acls() {
            // A process that has just started has not read the source's state topic yet. So it does
            // not know which cluster is active, and thus whose ACLs apply.
            None if pairing.link() == Link::Unreadable && self.begun.elapsed() < LOAD_TIMEOUT => {
                Err(AclError::unreached("the state topic of the source"))
            }
            paired => Ok(paired),
        }
    }

    fn show_missing(&self, rules: &BTreeSet<AclRule>) {
        let texts = rules.iter().map(AclRule::to_string);
        let differences = texts.map(|rule| {
            ClusterDifference::named(
                DifferenceKind::Acl,
                None,
                &rule,
                format!("for example {rule}"),
            )
        });
        self.context
            .jobs
            .last_reads()
            .compared(JobName::Acls, differences.collect());
    }

    /// Postpones the removal of ACLs that were still wanted in the previous round.
    fn retain_unwanted_twice(&mut self, changes: &mut AclChanges) {
        let unwanted = changes.remove.union(&changes.forget).cloned().collect();
        let unwanted_before = std::mem::replace(&mut self.unwanted, unwanted);
        changes.remove.retain(|rule| unwanted_before.contains(rule));
        changes.forget.retain(|rule| unwanted_before.contains(rule));
    }

    async fn apply_and_report(
        &self,
        connection: &Connection,
        changes: AclChanges,
    ) -> Result<(), AclError> {
        let mut stats = RoundStats::default();
        let outcome = self.apply(connection, changes, &mut stats).await;

        let RoundStats {
            copied,
            removed,
            refused,
            first_refusal,
        } = stats;
        if copied + removed > 0 {
            info!(
                mirror = %self.context.mirror, copied, removed, refused,
                "ACLs synced to the destination"
            );
        }

        outcome?;
        match first_refusal {
            None => Ok(()),
            Some(first) => Err(AclError::failed(format!(
                "the destination rejected {refused} ACL changes, starting with: {first}"
            ))),
        }
    }

    /// Takes the ACLs that another mirror references out of `unwanted`, so that they are not
    /// deleted, and off the list of this mirror.
    async fn leave_to_others(
        &self,
        references: &AclReferences,
        unwanted: &mut BTreeSet<AclRule>,
    ) -> Result<(), AclError> {
        let referenced: Vec<_> = unwanted
            .iter()
            .filter(|rule| references.has(rule))
            .cloned()
            .collect();
        if referenced.is_empty() {
            return Ok(());
        }
        self.forget(referenced.clone()).await?;

        // If two mirrors delist an ACL at the same moment, each would leave it to the other, and
        // neither would remove it. So each rereads the lists after its own write, and at least one
        // of them finds the ACL unreferenced.
        let states = &self.context.states;
        if !states.read_to_end(self.context.request_timeout).await {
            self.context.own_acls(referenced).await?;
            return Err(AclError::unreached("the state topic of the destination"));
        }
        let references = states.model().acl_references(&self.context.mirror);
        let (left, unreferenced): (Vec<_>, Vec<_>) = referenced
            .into_iter()
            .partition(|rule| references.has(rule));

        for rule in &left {
            unwanted.remove(rule);
        }
        self.context.own_acls(unreferenced).await?;
        Ok(())
    }

    fn awaits_source_states(&self) -> bool {
        // Whether the source has a state topic at all is known only once its topics have been
        // listed for the first time.
        let is_listed = !self.context.topics.borrow().topics.is_empty();
        let is_loading = self
            .context
            .upstream
            .model()
            .is_some_and(|model| !model.is_loaded());
        (!is_listed || is_loading) && self.begun.elapsed() < LOAD_TIMEOUT
    }

    /// Returns the source ACLs that another mirror has synced there from our destination. Syncing
    /// them back would restore a permission that was revoked on the destination. This is checked
    /// only for a mirror with a topic prefix.
    async fn returning_acls(&self) -> Result<BTreeSet<AclRule>, AclError> {
        if self.context.source.view().prefix().is_empty() {
            return Ok(BTreeSet::new());
        }
        if self.awaits_source_states() {
            return Err(AclError::unreached("the state topic of the source"));
        }

        self.context.upstream.catch_up(&self.context.source).await;
        let source_model = self.context.upstream.model();
        let returning = source_model.map(|model| model.acls_from(&self.context.destination));
        Ok(returning.unwrap_or_default())
    }

    /// Returns the source's deny ACLs that are not fences. A synced fence would lock clients out
    /// after they move to the destination.
    async fn denials_of_administrators(&self) -> Result<BTreeSet<AclRule>, AclError> {
        if self.awaits_source_states() {
            return Ok(BTreeSet::new());
        }

        let fences = self.context.source_fences().await;

        // Read the ACLs again after the state records. A fence's ACL is deleted before its state
        // record, so a fence that was just removed could otherwise look like an administrator's
        // ACL.
        let denials = self.context.source_denials();
        let mut existing = denials.existing().await?;
        existing.extend(denials.existing_for_reads().await?);
        Ok(&existing - &fences)
    }

    async fn apply(
        &self,
        connection: &Connection,
        changes: AclChanges,
        stats: &mut RoundStats,
    ) -> Result<(), AclError> {
        let create: Vec<AclRule> = changes.create.into_iter().collect();
        for rules in create.chunks(ACLS_AT_ONCE) {
            let (owned_first, owned_afterwards) = rules
                .iter()
                .cloned()
                .partition(|rule| changes.own.contains(rule));
            if !self.context.own_acls(owned_first).await? {
                return Ok(());
            }
            self.create(connection, rules, stats).await?;

            // While both clusters have active topics, some ACLs are listed only once they exist. A
            // listed ACL that does not exist would be mistaken for one that was revoked here.
            if stats.refused == 0 {
                self.context.own_acls(owned_afterwards).await?;
            }
        }

        // Only ACLs that the state topic lists as the mirror's are removed, and only those that two
        // rounds in a row have found unwanted and that no other mirror references.
        let remove: Vec<AclRule> = changes.remove.into_iter().collect();
        for rules in remove.chunks(ACLS_AT_ONCE) {
            self.remove(connection, rules, stats).await?;
        }

        self.forget(changes.forget.into_iter().collect()).await
    }

    async fn forget(&self, rules: Vec<AclRule>) -> Result<(), AclError> {
        if rules.is_empty() {
            return Ok(());
        }
        let MirrorContext { mirror, states, .. } = &self.context;
        Ok(states.forget_acls(mirror, rules).await?)
    }

    async fn create(
        &self,
        connection: &Connection,
        rules: &[AclRule],
        stats: &mut RoundStats,
    ) -> Result<(), AclError> {
        let responses = create_acls(connection, rules, self.context.request_timeout).await;
        let responses =
            responses.map_err(|error| at_destination(&self.context.destination, &error))?;

        let mut copied = 0;
        let mut not_created = Vec::new();
        for (rule, response) in rules.iter().zip(responses) {
            match response {
                Ok(()) => {
                    info!(mirror = %self.context.mirror, rule = rule.to_string(), "ACL created");
                    copied += 1;
                }
                Err(refusal) => {
                    // Delist the ACL, so that it does not count as the mirror's if an operator now
                    // creates it by hand.
                    if is_certainly_not_created(&refusal) {
                        not_created.push(rule.clone());
                    }
                    stats.refused(&self.context.destination.tools(), "create", rule, &refusal);
                }
            }
        }

        let metric = &self.context.metrics.acls_copied;
        metric
            .with_label_values(&[&self.context.mirror])
            .inc_by(copied);
        stats.copied += copied;
        self.forget(not_created).await
    }

    async fn remove(
        &self,
        connection: &Connection,
        rules: &[AclRule],
        stats: &mut RoundStats,
    ) -> Result<(), AclError> {
        let responses = delete_acls(connection, rules, self.context.request_timeout).await;
        let responses =
            responses.map_err(|error| at_destination(&self.context.destination, &error))?;

        let mut removed = 0;
        let mut gone = Vec::new();
        for (rule, response) in rules.iter().zip(responses) {
            match response {
                Ok(()) => {
                    info!(mirror = %self.context.mirror, rule = rule.to_string(), "ACL removed");
                    removed += 1;
                    gone.push(rule.clone());
                }
                Err(refusal) => {
                    stats.refused(&self.context.destination.tools(), "remove", rule, &refusal)
                }
            }
        }

        let metric = &self.context.metrics.acls_removed;
        metric
            .with_label_values(&[&self.context.mirror])
            .inc_by(removed);
        stats.removed += removed;
        self.forget(gone).await
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::access::acls::example_rule as rule;
    use truemirror_wire::error_code::ErrorCode;

    use super::*;

    #[test]
    fn counts_rejected_changes_and_reports_the_first() {
        let mut stats = RoundStats::default();
        for code in [
            ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
            ErrorCode::INVALID_REQUEST,
        ] {
            let refusal = Refusal {
                code,
                message: None,
            };
            stats.refused(
                &Tools::example(Side::Destination),
                "create",
                &rule("t"),
                &refusal,
            );
            assert!(is_certainly_not_created(&refusal));
        }
        let first = stats.first_refusal.unwrap();
        assert!(
            first.starts_with("cannot create ALLOW READ on TOPIC t"),
            "{first}"
        );
        assert!(first.ends_with("--operation Alter --cluster"), "{first}");
        assert_eq!(stats.refused, 2);
    }
}
