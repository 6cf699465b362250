//! Caches the differences between the clusters and the failures that the sync jobs last found, so
//! that the readiness check behind `status` need not read them again. The `readiness` crate
//! evaluates them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use truemirror_domain::comparison::{ClusterDifference, JobReads};
use truemirror_domain::state_topic::differences::DifferenceKind;
use truemirror_domain::status::JobName;

use super::RoundError;

#[derive(Debug, Default)]
pub(crate) struct LastReads {
    comparisons: BTreeMap<JobName, Dated<Vec<ClusterDifference>>>,
    failures: BTreeMap<JobName, Dated<ClusterDifference>>,
    unequal_groups: Option<Dated<BTreeSet<Arc<str>>>>,
    /// The result of the last offset sync that could read all groups.
    synced: SyncedGroups,
    /// The number of groups with members on the destination, plus the number of offsets that are
    /// higher there than on the source.
    conflicting_groups: u64,
    /// The topics for which the destination would reject the configs that are to be restored when
    /// mirroring stops.
    final_configs: Option<Dated<Vec<ClusterDifference>>>,
    /// A warning that both clusters may hand out the same producer IDs.
    producer_ids: Option<ClusterDifference>,
    /// Why the offsets of deleted groups remain on the destination.
    deleted_groups: Option<ClusterDifference>,
    /// The followers of the shared address that are missing or stuck.
    followers: Vec<ClusterDifference>,
    /// True if something has changed that affects readiness. The truemirror processes at the other
    /// cluster should learn of it before the next regular readiness check.
    pub(super) has_readiness_change: bool,
}

#[derive(Debug, Default)]
pub(crate) struct SyncedGroups {
    /// See [`JobReads::synced_topics`].
    pub(crate) topics: Arc<BTreeSet<Arc<str>>>,
    /// See [`JobReads::other_inputs`].
    pub(crate) other_inputs: BTreeMap<Arc<str>, Arc<str>>,
}

#[derive(Debug)]
struct Dated<T> {
    at: Instant,
    value: T,
}

impl<T> Dated<T> {
    fn now(value: T) -> Self {
        Self {
            at: Instant::now(),
            value,
        }
    }

    fn within(&self, max_age: Duration) -> Option<&T> {
        (self.at.elapsed() <= max_age).then_some(&self.value)
    }
}

impl LastReads {
    /// Stores the differences that a run of the job found, before it changed anything.
    pub(crate) fn compared(&mut self, job: JobName, differences: Vec<ClusterDifference>) {
        self.comparisons.insert(job, Dated::now(differences));
    }

    /// Stores the result of an offset sync of all groups. `unequal` has the groups that are out of
    /// sync, and is `None` if not all groups could be read.
    pub(crate) fn compared_groups(
        &mut self,
        unequal: Option<BTreeSet<Arc<str>>>,
        conflicting: u64,
    ) {
        self.has_readiness_change |= conflicting > self.conflicting_groups;
        self.conflicting_groups = conflicting;
        self.unequal_groups = unequal.map(Dated::now);
    }

    pub(crate) fn synced_groups(&mut self, synced: SyncedGroups) {
        self.has_readiness_change |= !synced
            .other_inputs
            .keys()
            .eq(self.synced.other_inputs.keys());
        self.synced = synced;
    }

    pub(super) fn validated_final_configs(&mut self, blockers: Vec<ClusterDifference>) {
        self.has_readiness_change |= blockers.len()
            != self
                .final_configs
                .as_ref()
                .map_or(0, |earlier| earlier.value.len());
        self.final_configs = Some(Dated::now(blockers));
    }

    pub(super) fn compared_producer_ids(&mut self, warning: Option<ClusterDifference>) {
        let [new, old] = [&warning, &self.producer_ids].map(|one| Some(&one.as_ref()?.subject));
        self.has_readiness_change |= new != old;
        self.producer_ids = warning;
    }

    pub(crate) fn deleted_groups(&mut self, failure: Option<ClusterDifference>) {
        self.has_readiness_change |= failure != self.deleted_groups;
        self.deleted_groups = failure;
    }

    pub(super) fn watched_followers(&mut self, problems: Vec<ClusterDifference>) {
        self.has_readiness_change |= problems != self.followers;
        self.followers = problems;
    }

    pub(super) fn ended(&mut self, job: JobName, outcome: &Result<(), RoundError>) {
        let (cause, has_known_cause) = match outcome {
            Ok(()) => {
                self.has_readiness_change |= self.failures.remove(&job).is_some();
                return;
            }
            Err(RoundError::Unreached(what)) => {
                (format!("a request received no response: {what}"), false)
            }
            Err(RoundError::Retriable(error)) => (error.clone(), false),
            Err(RoundError::Failed(error) | RoundError::AlreadyLogged(error)) => {
                (error.clone(), true)
            }
        };

        let (subject, done) = job.words();
        let detail = format!("{subject} are not {done}: {cause}");
        let failure = ClusterDifference {
            has_known_cause,
            ..ClusterDifference::named(DifferenceKind::JobFailed, None, job.name(), detail)
        };
        let is_new = self.failures.insert(job, Dated::now(failure)).is_none();
        self.has_readiness_change |= is_new && has_known_cause;
    }

    pub(super) fn forget(&mut self, job: JobName) {
        self.comparisons.remove(&job);
        self.has_readiness_change |= self.failures.remove(&job).is_some();
        if job == JobName::Groups {
            self.unequal_groups = None;
            self.synced_groups(SyncedGroups::default());
        }
    }

    /// Returns the results that are not older than `max_age`. Errors expire too, since a job that
    /// keeps failing stores its error again in each run.
    pub(super) fn recent(&self, max_age: Duration) -> JobReads {
        let mut reads = JobReads {
            synced_topics: Arc::clone(&self.synced.topics),
            other_inputs: self.synced.other_inputs.clone(),
            ..JobReads::default()
        };
        for (job, comparison) in &self.comparisons {
            reads.ages.insert(*job, comparison.at.elapsed());
            // If a job is failing, only the failure is reported, because it explains the job's
            // differences.
            if !self.failures.contains_key(job) {
                reads
                    .differences
                    .extend(comparison.within(max_age).into_iter().flatten().cloned());
            }
        }

        let failures = self
            .failures
            .values()
            .filter_map(|failure| failure.within(max_age));
        let final_configs = self
            .final_configs
            .iter()
            .filter_map(|blockers| blockers.within(max_age));
        reads
            .differences
            .extend(failures.chain(final_configs.flatten()).cloned());
        reads.differences.extend(self.producer_ids.clone());
        reads.differences.extend(self.deleted_groups.clone());
        reads.differences.extend(self.followers.iter().cloned());

        if let Some(groups) = &self.unequal_groups {
            reads.ages.insert(JobName::Groups, groups.at.elapsed());
            reads.unequal_groups = groups.within(max_age).cloned();
        }
        reads
    }
}
