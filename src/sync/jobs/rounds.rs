//! Repeats a job on its schedule, in the process that coordinates the mirror; every round has a deadline. Must not know the job.

use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout};
use truemirror_domain::status::JobName;

use crate::jobs::RoundError;
use crate::jobs::context::MirrorContext;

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
    mut work: impl Round,
) {
    let MirrorContext {
        mirror,
        jobs,
        states,
        stop,
        ..
    } = context;
    let mut next = Instant::now();
    loop {
        let round = async {
            sleep_until(next).await;
            if !states.coordinates(mirror) {
                jobs.rest(job);
                // The next call does what is left.
                timeout(schedule.deadline, work.rest()).await.ok();
                return;
            }
            // A model that is read only in part may show a stopped topic as mirrored.
            let model = states.model();
            let mut changes = model.watch();
            while !model.is_loaded() {
                if changes.changed().await.is_err() {
                    return;
                }
            }
            let begun = Instant::now();
            match timeout(schedule.deadline, work.round()).await {
                Ok(None) => {}
                Ok(Some(outcome)) => jobs.ended(job, begun, outcome),
                Err(_) => {
                    let message = format!("the round took longer than {:?}", schedule.deadline);
                    jobs.ended(job, begun, Err(RoundError::Failed(message)));
                }
            }
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            () = round => next = Instant::now() + schedule.interval,
        }
    }
}
