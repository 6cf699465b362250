//! Keeps what the jobs have last read on both clusters, so that the verdict need not read it again.
//! Must not judge a difference.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use truemirror_domain::comparison::{Difference, JobReads};
use truemirror_domain::state_topic::differences::DifferenceKind;
use truemirror_domain::status::JobName;

use super::RoundError;

#[derive(Debug, Default)]
pub(crate) struct LastReads {
    comparisons: BTreeMap<JobName, Dated<Vec<Difference>>>,
    failures: BTreeMap<JobName, Dated<Difference>>,
    unequal_groups: Option<Dated<BTreeSet<Arc<str>>>>,
    groups_with_members: u64,
    /// The other site should not wait for the next regular comparison.
    pub(super) has_news: bool,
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
    /// Takes the differences that a round has found, before it has changed anything.
    pub(crate) fn compared(&mut self, job: JobName, differences: Vec<Difference>) {
        self.comparisons.insert(job, Dated::now(differences));
    }

    /// Takes a round for all groups. `unequal` is `None` if it could not read all of them.
    pub(crate) fn compared_groups(
        &mut self,
        unequal: Option<BTreeSet<Arc<str>>>,
        with_members: u64,
    ) {
        self.has_news |= with_members > self.groups_with_members;
        self.groups_with_members = with_members;
        self.unequal_groups = unequal.map(Dated::now);
    }

    pub(super) fn ended(&mut self, job: JobName, outcome: &Result<(), RoundError>) {
        let (cause, has_known_cause) = match outcome {
            Ok(()) => {
                self.has_news |= self.failures.remove(&job).is_some();
                return;
            }
            Err(RoundError::Unreached(what)) => {
                (format!("a request received no response: {what}"), false)
            }
            Err(
                RoundError::Passing(error) | RoundError::Failed(error) | RoundError::Said(error),
            ) => (error.clone(), true),
        };

        let (subject, done) = job.words();
        let detail = format!("{subject} are not {done}: {cause}");
        let failure = Difference {
            has_known_cause,
            ..Difference::of_job(DifferenceKind::JobFailed, None, job.name(), detail)
        };
        self.failures.insert(job, Dated::now(failure));
    }

    pub(super) fn forget(&mut self, job: JobName) {
        self.comparisons.remove(&job);
        self.failures.remove(&job);
    }

    /// An error with a known cause stays until a round succeeds. All other reads expire.
    pub(super) fn recent(&self, max_age: Duration) -> JobReads {
        let mut reads = JobReads::default();
        for (job, comparison) in &self.comparisons {
            reads.ages.insert(*job, comparison.at.elapsed());
            // The failure of a job explains its differences.
            if !self.failures.contains_key(job) {
                reads
                    .differences
                    .extend(comparison.within(max_age).into_iter().flatten().cloned());
            }
        }

        for failure in self.failures.values() {
            if failure.value.has_known_cause || failure.within(max_age).is_some() {
                reads.differences.push(failure.value.clone());
            }
        }

        if let Some(groups) = &self.unequal_groups {
            reads.ages.insert(JobName::Groups, groups.at.elapsed());
            reads.unequal_groups = groups.within(max_age).cloned();
        }
        reads
    }
}
