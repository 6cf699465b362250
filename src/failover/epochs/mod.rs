//! Implements `stop --raise-epochs`. A running consumer remembers the source's leader epochs, and
//! may skip or reprocess records on a destination whose epochs are lower. So one job records the
//! source's epochs during mirroring. Another raises the destination's epochs above them, through
//! leader elections, when mirroring of a topic is stopped to make it writable.
//!
//! `domain::failover::epochs` chooses the elections. `sync::topics` notes in the state topic when a
//! topic has received its last mirrored records, so that its epochs can be raised.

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
pub(crate) use self::survey::missing_election_permission;

/// The pause at the start of each round, after a change in the state topic. It lets topics that are
/// stopped together share their election requests.
const GATHERING_PAUSE: Duration = Duration::from_millis(50);

/// The pause before a retry, if the state topic was unavailable.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The pause between two attempts to restore a replica order.
const RESTORE_PAUSE: Duration = Duration::from_secs(30);

/// Runs both jobs until the mirror shuts down. They are idle unless this truemirror process is the
/// one that coordinates the mirror.
#[truemirror_host::boxed]
pub async fn run(context: MirrorContext) {
    let raising = repeat(
        &context,
        RaiseJob {
            context: &context,
            next_restore: Instant::now(),
        },
    );
    let recording = repeat(&context, source::RecordJob::new(&context));
    tokio::join!(raising, recording);
}

/// The work that is pending for a topic.
enum EpochWork {
    Raise,
    RestoreOrder,
}

/// Raises the epochs of topics whose mirroring is being stopped. The elections reorder replicas, so
/// it also restores the original replica orders.
struct RaiseJob<'c> {
    context: &'c MirrorContext,
    /// The earliest time for the next attempt to restore replica orders.
    next_restore: Instant,
}

impl RaiseJob<'_> {
    fn has_work(&self, now: Instant) -> bool {
        let MirrorContext { states, mirror, .. } = self.context;
        if !states.coordinates(mirror) {
            return false;
        }

        let work_by_topic = states.model().pick_topics(mirror, |record| {
            let epochs = &record.leader_epochs;
            if epochs.raise == Raise::Due {
                return Some(EpochWork::Raise);
            }
            (!epochs.origins.is_empty()).then_some(EpochWork::RestoreOrder)
        });
        work_by_topic.into_values().any(|work| match work {
            EpochWork::Raise => true,
            EpochWork::RestoreOrder => now >= self.next_restore,
        })
    }
}

impl Periodic for RaiseJob<'_> {
    async fn round(&mut self) -> Pause {
        sleep(GATHERING_PAUSE).await;

        let now = Instant::now();
        if self.has_work(now) {
            if let Err(error) = raise::raise_due_topics(self.context).await {
                let mirror = &self.context.mirror;
                debug!(%mirror, %error, "leader epochs wait for the state topic");
                self.next_restore = Instant::now();
                return Pause::For(RETRY_PAUSE);
            }
            self.next_restore = Instant::now() + RESTORE_PAUSE;
        }

        let wake_at = (now < self.next_restore).then_some(self.next_restore);
        Pause::UntilChange(Duration::ZERO, wake_at)
    }
}
