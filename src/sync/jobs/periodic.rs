//! The generic loops that run a mirror's periodic jobs until the mirror stops. After each round, a
//! job says how long to pause, and whether a change in the state topic should wake it.

use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};

use super::context::MirrorContext;

/// The time between two rounds.
#[derive(Clone, Copy, Debug)]
pub enum Pause {
    For(Duration),
    /// Wait at least this long. Then wait until the deadline, if any, or until the state topic or
    /// the process that writes it has changed since the round began.
    UntilChange(Duration, Option<Instant>),
}

/// A job that runs in rounds. Each round says when the next one is due.
pub trait Periodic: Send {
    fn round(&mut self) -> impl Future<Output = Pause> + Send;

    /// Completes when a job-specific event should end a `Pause::UntilChange`. Must be cancel safe.
    fn changed(&mut self) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }
}

/// Runs rounds until the mirror stops. It never returns earlier, because a mirror shuts down when
/// one of its jobs ends.
pub async fn repeat(context: &MirrorContext, mut job: impl Periodic) {
    let mut records = context.states.model().watch();
    let mut loaded = context.states.watch_loaded();

    let rounds = async {
        loop {
            records.mark_unchanged();
            loaded.mark_unchanged();
            let pause = job.round().await;

            let (Pause::For(least) | Pause::UntilChange(least, _)) = pause;
            if !least.is_zero() {
                sleep(least).await;
            }
            if let Pause::UntilChange(_, deadline) = pause {
                let wake_at = deadline.unwrap_or_else(Instant::now);
                tokio::select! {
                    biased;
                    () = job.changed() => {}
                    Ok(()) = records.changed() => {}
                    Ok(()) = loaded.changed() => {}
                    () = sleep_until(wake_at), if deadline.is_some() => {}
                }
            }
        }
    };

    tokio::select! {
        biased;
        () = context.stop.cancelled() => {}
        () = Box::pin(rounds) => {}
    }
}

/// Runs `work` after each `pause` while this process coordinates the mirror, until the mirror
/// stops. Unlike [`repeat`], it begins with the pause, and work that is due at the moment of the
/// shutdown still begins.
pub(crate) async fn repeat_after_pause<F: Future>(
    context: &MirrorContext,
    pause: Duration,
    work: impl Fn() -> F,
) {
    let rounds = async move {
        loop {
            sleep(pause).await;
            if context.states.coordinates(&context.mirror) {
                work().await;
            }
        }
    };
    context.stop.run_until_cancelled(rounds).await;
}
