//! The generic runner for sync jobs whose outcomes appear in the status and the metrics. It runs a
//! job only in the process that coordinates the mirror, on a schedule or on request, and gives each
//! round a deadline.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::status::JobName;

use super::Jobs;
use crate::jobs::RoundError;
use crate::jobs::context::MirrorContext;
use crate::jobs::periodic::{Pause, Periodic, repeat};

/// When the rounds of a job run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Schedule {
    /// The time from the end of one round to the start of the next.
    pub(crate) interval: Duration,
    /// A round that takes longer is cancelled.
    pub(crate) deadline: Duration,
}

/// A job whose rounds have outcomes that the status shows.
pub(crate) trait ReportedJob: Send {
    /// Runs one round. Returns `None` if there was nothing to do, or if the work was not due yet.
    fn round(&mut self) -> impl Future<Output = Option<Result<(), RoundError>>> + Send;

    /// True if the last round has left changes to the next one, which a final round must not do.
    fn has_postponed_changes(&self) -> bool {
        false
    }

    /// Runs instead of a round while another process coordinates the mirror.
    fn rest(&mut self) -> impl Future<Output = ()> + Send {
        async {}
    }
}

/// Runs rounds of a job until the mirror stops, while this process coordinates the mirror.
pub(crate) async fn run_rounds(
    context: &MirrorContext,
    job: JobName,
    schedule: Schedule,
    work: impl ReportedJob,
) {
    let (sender, requests) = mpsc::channel(1);
    context.jobs.requests.lock().insert(job, sender);

    let runner = Runner {
        context,
        job,
        schedule,
        work,
        requests,
    };
    repeat(context, runner).await;
}

/// Receives the outcome of a requested round.
pub(super) type Reply = oneshot::Sender<Result<(), RoundError>>;

impl Jobs {
    /// The jobs that sync changes other than records, topic configs and offsets.
    pub const OF_SETTINGS: [JobName; 3] = [JobName::Acls, JobName::Quotas, JobName::GroupConfigs];

    /// Runs these jobs one final time, so that they copy the latest changes. Returns the jobs that
    /// have failed.
    #[truemirror_host::boxed]
    pub async fn last_rounds(&self, jobs: &[JobName]) -> BTreeMap<JobName, RoundError> {
        let mut failed = BTreeMap::new();
        for &job in jobs {
            let sender = self.requests.lock().get(&job).cloned();
            let (reply, outcome) = oneshot::channel();
            if let Some(sender) = sender
                && sender.send(reply).await.is_ok()
                && let Ok(Err(error)) = outcome.await
            {
                failed.insert(job, error);
            }
        }
        failed
    }
}

/// Runs the rounds of one job, on schedule and on request.
struct Runner<'c, R> {
    context: &'c MirrorContext,
    job: JobName,
    schedule: Schedule,
    work: R,
    requests: mpsc::Receiver<Reply>,
}

impl<R: ReportedJob> Runner<'_, R> {
    async fn run_once(&mut self) -> Result<(), RoundError> {
        let context = self.context;
        let deadline = self.schedule.deadline;
        if !context.states.coordinates(&context.mirror) {
            context.jobs.rest(self.job);
            // After a timeout, the next call does the rest.
            timeout(deadline, self.work.rest()).await.ok();
            return Ok(());
        }

        // Until the state topic has been read completely, a topic that is no longer mirrored may
        // appear to be.
        context.states.model().until_loaded().await;

        let begun = Instant::now();
        let outcome = match timeout(deadline, self.work.round()).await {
            Ok(Some(outcome)) => outcome,
            Ok(None) => return Ok(()),
            // An operator should know, but a switch must wait for the next attempt.
            Err(_) => {
                let cause = format!("the sync took longer than {deadline:?}");
                context
                    .jobs
                    .ended(self.job, begun, Err(RoundError::Failed(cause.clone())));
                return Err(RoundError::Retriable(cause));
            }
        };

        context.jobs.ended(self.job, begun, outcome.clone());
        outcome
    }
}

impl<R: ReportedJob> Periodic for Runner<'_, R> {
    async fn round(&mut self) -> Pause {
        let context = self.context;
        let has_work = || {
            context.states.coordinates(&context.mirror)
                && context.has_topic(|desired| desired != DesiredState::Stopped)
        };
        let had_work = has_work();
        self.run_once().await.ok();

        let MirrorContext { mirror, states, .. } = self.context;
        let interval = self.schedule.interval;
        loop {
            let is_due = async {
                if had_work {
                    sleep(interval).await;
                } else {
                    // The first round with work is not put off for a whole interval.
                    timeout(interval, states.model().until(has_work)).await.ok();
                }
                states.model().give_way_to_move(mirror).await;
            };
            let reply = tokio::select! {
                biased;
                Some(reply) = self.requests.recv() => reply,
                () = is_due => return Pause::For(Duration::ZERO),
            };

            let mut outcome = self.run_once().await;
            if self.work.has_postponed_changes() {
                outcome = outcome.and(self.run_once().await);
            }
            // The caller may have given up.
            reply.send(outcome).ok();
        }
    }
}
