//! Tracks the outcomes of a mirror's periodic sync jobs, such as those for configs, consumer
//! offsets and ACLs. Each round updates the metrics and the status, and a failure is logged once
//! instead of in every round. `periodic` and `rounds` run the jobs.

pub(crate) mod commit_age;
pub mod context;
pub mod periodic;
pub(crate) mod polls;
pub(crate) mod reads;
pub(crate) mod rounds;
pub mod source_topics;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use tracing::{debug, info, warn};
use truemirror_domain::comparison::ClusterDifference;
use truemirror_domain::error_chain::chain;
use truemirror_domain::status::{JobName, JobStatus};
use truemirror_metrics::Metrics;

use self::commit_age::CommitAge;
use self::reads::LastReads;

/// Why a round did not do all of its work. The next round tries again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoundError {
    /// A broker is not responding. This is reported once for the cluster, not by each job.
    Unreached(String),
    /// A retriable error, for example while a group coordinator is loading. It is logged only if it
    /// persists.
    Retriable(String),
    /// An error that needs an operator. It says what was rejected, and what to do.
    Failed(String),
    /// Like `Failed`, but already logged.
    AlreadyLogged(String),
}

impl RoundError {
    pub(crate) fn unreached(error: impl std::error::Error + 'static) -> Self {
        Self::Unreached(chain(&error).to_string())
    }
}

/// A retriable error that lasts longer than this is logged.
const LOG_RETRIABLE_AFTER: Duration = Duration::from_secs(30);

/// The outcomes of one mirror's jobs in this process.
#[derive(Debug)]
pub struct Jobs {
    mirror: Arc<str>,
    metrics: Metrics,
    /// Milliseconds since 1970.
    wall_clock_ms: fn() -> i64,
    states: Mutex<BTreeMap<JobName, JobState>>,
    repeats: Mutex<Option<i64>>,
    commit_age: Mutex<Option<CommitAge>>,
    last_reads: Mutex<LastReads>,
    /// For each job, a channel that requests an immediate round.
    requests: Mutex<BTreeMap<JobName, tokio::sync::mpsc::Sender<rounds::Reply>>>,
}

#[derive(Debug)]
struct JobState {
    status: JobStatus,
    /// Time of the first failed round since the last success.
    failing_since: Option<Instant>,
    /// The failure that was logged last.
    logged: Option<String>,
}

impl Jobs {
    /// Starts without outcomes.
    pub fn new(mirror: Arc<str>, metrics: Metrics, wall_clock_ms: fn() -> i64) -> Self {
        Self {
            mirror,
            metrics,
            wall_clock_ms,
            states: Mutex::default(),
            repeats: Mutex::default(),
            commit_age: Mutex::default(),
            last_reads: Mutex::default(),
            requests: Mutex::default(),
        }
    }

    /// The jobs that this process runs, in the order of their names.
    pub fn view(&self) -> Vec<JobStatus> {
        let states = self.states.lock();
        states.values().map(|state| state.status.clone()).collect()
    }

    pub(crate) fn last_reads(&self) -> MutexGuard<'_, LastReads> {
        self.last_reads.lock()
    }

    /// Returns true if, since the last call, a job has failed or recovered, or has found something
    /// that affects whether applications can switch to the destination.
    pub fn take_readiness_change(&self) -> bool {
        std::mem::take(&mut self.last_reads().has_readiness_change)
    }

    /// Stores the topics for which the destination would reject the configs that are to be restored
    /// when mirroring stops.
    pub fn validated_final_configs(&self, blockers: Vec<ClusterDifference>) {
        self.last_reads().validated_final_configs(blockers);
    }

    /// Stores a warning that both clusters may hand out the same producer IDs, or clears it.
    pub fn compared_producer_ids(&self, warning: Option<ClusterDifference>) {
        self.last_reads().compared_producer_ids(warning);
    }

    /// Stores the problems with the followers of the shared address.
    pub fn watched_followers(&self, problems: Vec<ClusterDifference>) {
        self.last_reads().watched_followers(problems);
    }

    /// Clears the error of a job that has no work now, and so has no round that could succeed.
    pub(crate) fn clear_error(&self, job: JobName) {
        self.last_reads().forget(job);

        let mut states = self.states.lock();
        if let Some(state) = states.get_mut(&job) {
            state.status.last_error = None;
            state.failing_since = None;
        }
    }

    /// Records the outcome of a round that began at `begun`. Logs a failure only if it is new, and
    /// then the first success after it.
    pub fn ended(&self, job: JobName, begun: Instant, outcome: Result<(), RoundError>) {
        let labels = [&*self.mirror, job.name()];
        self.metrics
            .sync_round_seconds
            .with_label_values(&labels)
            .set(begun.elapsed().as_secs_f64());

        self.last_reads().ended(job, &outcome);

        let now_ms = (self.wall_clock_ms)();
        let mut states = self.states.lock();
        let state = states.entry(job).or_insert_with(|| JobState {
            status: JobStatus::new(job),
            failing_since: None,
            logged: None,
        });

        match outcome {
            Ok(()) => self.note_success(job, state, now_ms),
            Err(error) => self.note_failure(job, state, error),
        }
    }

    fn note_success(&self, job: JobName, state: &mut JobState, now_ms: i64) {
        let mirror = &*self.mirror;
        let (what, done) = job.words();

        state.status.last_success_ms = Some(now_ms);
        state.status.last_error = None;
        state.failing_since = None;
        if state.logged.take().is_some() {
            info!(mirror, "{what} are {done} again");
        }

        let seconds = Duration::from_millis(u64::try_from(now_ms).unwrap_or(0));
        self.metrics
            .sync_last_success_timestamp_seconds
            .with_label_values(&[mirror, job.name()])
            .set(seconds.as_secs_f64());
    }

    fn note_failure(&self, job: JobName, state: &mut JobState, error: RoundError) {
        let mirror = &*self.mirror;
        let (what, done) = job.words();
        self.metrics
            .sync_failures
            .with_label_values(&[mirror, job.name()])
            .inc();

        let since = *state.failing_since.get_or_insert_with(Instant::now);
        let (error, is_worth_warning) = match error {
            RoundError::Unreached(error) => {
                debug!(mirror, error, "sync of {what} is waiting for a cluster");
                return;
            }
            RoundError::AlreadyLogged(error) => {
                state.logged = Some(error.clone());
                (error, false)
            }
            RoundError::Retriable(error) => (error, since.elapsed() >= LOG_RETRIABLE_AFTER),
            RoundError::Failed(error) => (error, true),
        };

        state.status.last_error = Some(error.clone());
        if is_worth_warning && state.logged.as_ref() != Some(&error) {
            warn!(mirror, error, "{what} are not {done}, retrying");
            state.logged = Some(error);
        } else {
            debug!(mirror, error, "{what} are not {done}, retrying");
        }
    }

    /// Publishes how many records groups would have read again, had a failover happened just before
    /// the last round. `None` removes the metric, because another process syncs the offsets.
    pub fn show_repeats(&self, records: Option<i64>) {
        let labels = [&*self.mirror];
        match records {
            Some(records) => {
                let gauge = self.metrics.group_repeats.with_label_values(&labels);
                gauge.set(records);
            }
            // The metric may not exist yet.
            None => {
                let gauge = &self.metrics.group_repeats;
                gauge.remove_label_values(&labels).ok();
            }
        }
        *self.repeats.lock() = records;
    }

    /// Returns the number that was last passed to `show_repeats`.
    pub fn repeats(&self) -> Option<i64> {
        *self.repeats.lock()
    }

    pub(crate) fn show_commit_age(&self, age: Option<CommitAge>) {
        *self.commit_age.lock() = age;
    }

    pub(crate) fn commit_age(&self, is_source_reachable: bool) -> Option<Duration> {
        let age = self.commit_age.lock();
        age.map(|age| age.now(is_source_reachable))
    }

    /// Forgets the job, because another process runs it now and reports its outcome.
    pub fn rest(&self, job: JobName) {
        self.last_reads().forget(job);
        let mut states = self.states.lock();
        if states.remove(&job).is_some() {
            let labels = [&*self.mirror, job.name()];
            for gauge in [
                &self.metrics.sync_round_seconds,
                &self.metrics.sync_last_success_timestamp_seconds,
            ] {
                // The metric may not exist yet.
                gauge.remove_label_values(&labels).ok();
            }
        }
    }
}
