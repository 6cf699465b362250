//! `stop --raise-epochs`: records the leader epochs of the source, and raises those of stopped
//! topics above them. Must not choose an election: `domain::failover::epochs` does. Must not decide
//! when a topic has its last records: `sync::topics` records that.

mod elections;
mod forecast;
mod raise;
mod source;
mod survey;

use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::debug;
use truemirror_domain::state_topic::values::Raise;
use truemirror_sync::jobs::context::MirrorContext;
use truemirror_sync::jobs::periodic::{Pause, Periodic, repeat};

pub use self::forecast::forecast;
pub(crate) use self::survey::missing_right;

/// The pause after a change of the state topic: topics that stop together then share their
/// requests.
const GATHERING: Duration = Duration::from_millis(50);

/// The pause before a retry, if the state topic was unavailable.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The pause between two attempts to set a replica order back.
const SET_BACK_PAUSE: Duration = Duration::from_secs(30);

/// Runs until the mirror stops. Works while this process coordinates the mirror.
#[truemirror_host::boxed]
pub async fn run(context: MirrorContext) {
    let raising = repeat(&context, Raising(&context, Instant::now()));
    let recording = repeat(
        &context,
        source::Recording(&context, context.source.watch()),
    );
    tokio::join!(raising, recording);
}

/// True if the epochs of a topic are due. With `with_origins` also if a topic waits for its replica
/// order.
fn has_work(context: &MirrorContext, with_origins: bool) -> bool {
    if !context.states.coordinates(&context.mirror) {
        return false;
    }
    let waiting = context
        .states
        .model()
        .pick_topics(&context.mirror, |record| {
            let epochs = &record.leader_epochs;
            let is_due = epochs.raise == Raise::Due;
            (is_due || !epochs.origins.is_empty()).then_some(is_due)
        });
    waiting.into_values().any(|is_due| is_due || with_origins)
}

/// With the time of the next attempt to set replica orders back.
struct Raising<'c>(&'c MirrorContext, Instant);

impl Periodic for Raising<'_> {
    async fn round(&mut self) -> Pause {
        let Self(context, set_back_at) = self;
        sleep(GATHERING).await;
        let mut waits = Instant::now() < *set_back_at;
        if has_work(context, !waits) {
            if let Err(error) = raise::raise(context).await {
                debug!(mirror = %context.mirror, %error, "leader epochs wait for the state topic");
                *set_back_at = Instant::now();
                return Pause::For(RETRY_PAUSE);
            }
            waits = true;
            *set_back_at = Instant::now() + SET_BACK_PAUSE;
        }
        Pause::UntilChange(Duration::ZERO, waits.then_some(*set_back_at))
    }
}
