//! Jobs that report the outcome of each round. They run in the process that coordinates the mirror; every round
//! has a deadline. Must not know the job.

use std::time::Duration;

use tokio::time::{Instant, timeout};
use truemirror_domain::status::JobName;

use crate::jobs::RoundError;
use crate::jobs::context::MirrorContext;
use crate::jobs::periodic::{Pause, Periodic, repeat};

/// When the rounds of a job run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Schedule {
    /// From the end of one round to the begin of the next.
    pub(crate) interval: Duration,
    /// A round that takes longer is given up.
    pub(crate) deadline: Duration,
}

/// A job that runs in rounds.
pub(crate) trait Round: Send {
    /// Runs one round. `None` says that there was nothing to do.
    fn round(&mut self) -> impl Future<Output = Option<Result<(), RoundError>>> + Send;

    /// Runs instead of a round while another process coordinates the mirror.
    fn rest(&mut self) -> impl Future<Output = ()> + Send {
        async {}
    }
}

/// Runs rounds of a job until the mirror stops, while this process coordinates the mirror.
pub(crate) async fn rounds(
    context: &MirrorContext,
    job: JobName,
    schedule: Schedule,
    work: impl Round,
) {
    repeat(context, Reported(context, job, schedule, work)).await;
}

struct Reported<'c, R>(&'c MirrorContext, JobName, Schedule, R);

impl<R: Round> Periodic for Reported<'_, R> {
    async fn round(&mut self) -> Pause {
        let Self(context, job, Schedule { interval, deadline }, work) = self;
        if !context.states.coordinates(&context.mirror) {
            context.jobs.rest(*job);
            // The next call does what is left.
            timeout(*deadline, work.rest()).await.ok();
            return Pause::For(*interval);
        }
        // A model that is read only in part may show a stopped topic as mirrored.
        context.states.model().until_loaded().await;
        let late = || RoundError::Failed(format!("the round took longer than {deadline:?}"));
        let (begun, outcome) = (Instant::now(), timeout(*deadline, work.round()).await);
        if let Some(outcome) = outcome.unwrap_or_else(|_| Some(Err(late()))) {
            context.jobs.ended(*job, begun, outcome);
        }
        Pause::For(*interval)
    }
}
