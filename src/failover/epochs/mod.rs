//! Raises the destination's leader epochs above the source's. A running consumer remembers the
//! source's epochs, and may skip or reprocess records on a destination whose epochs are lower. So
//! one job records the source's epochs during mirroring. Another raises the destination's through
//! leader elections, when a topic is stopped. A switch runs its elections earlier, while it prepares.
//!
//! `domain::failover::epochs` chooses the elections. `sync::topics` notes in the state topic when a
//! topic has received its last mirrored records, so that its epochs can be raised.

mod elections;
mod forecast;
mod raise;
mod source;
mod survey;
mod wanted;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep};
use tracing::debug;
use truemirror_coordinator::Unavailable;
use truemirror_domain::failover::epochs::{RAISING_LIMIT, not_raised_warnings};
use truemirror_domain::state_topic::switch::{EpochRaising, SwitchOptions};
use truemirror_sync::jobs::context::MirrorContext;
use truemirror_sync::jobs::periodic::{Pause, Periodic, repeat};

pub use self::forecast::forecast;
pub(crate) use self::survey::missing_election_permission;
use self::wanted::Wanted;

/// The pause at the start of each round, after a change in the state topic. It lets topics that are
/// stopped together share their election requests.
const GATHERING_PAUSE: Duration = Duration::from_millis(50);

/// The pause before a retry, if the state topic was unavailable.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The pause between two attempts to restore a replica order.
const RESTORE_PAUSE: Duration = Duration::from_secs(30);

/// Runs the elections of one mirror. Clones share everything.
#[derive(Clone, Debug)]
pub struct EpochRaiser {
    context: MirrorContext,
    /// Locked during elections. Otherwise the job would restore the replica orders that a
    /// preparation is just using.
    electing: Arc<Mutex<()>>,
    /// Until when a command with `--raise-epochs` lets the elections of its stop run. After a crash
    /// they get the usual limit.
    allowed_until: watch::Sender<Instant>,
}

impl EpochRaiser {
    pub fn new(context: MirrorContext) -> Self {
        Self {
            context,
            electing: Arc::default(),
            allowed_until: watch::Sender::new(Instant::now()),
        }
    }

    /// Runs both jobs until the mirror shuts down. They are idle unless this truemirror process is
    /// the one that coordinates the mirror.
    #[truemirror_host::boxed]
    pub async fn run(self) {
        let context = &self.context;
        let job = RaiseJob {
            raiser: &self,
            next_restore: Instant::now(),
        };
        tokio::join!(
            repeat(context, job),
            repeat(context, source::RecordJob::new(context))
        );
    }

    /// Lets the elections of the next stop take this long.
    pub fn allow(&self, time: Duration) {
        if let Some(until) = Instant::now().checked_add(time) {
            self.allowed_until.send_replace(until);
        }
    }

    /// Raises the epochs of the sorted topics of a switch, while they are still mirrored. A failure
    /// needs no report, because the switch compares the epochs again before it stops its topics.
    #[truemirror_host::boxed]
    pub(crate) async fn raise_early(&self, topics: &[Arc<str>], options: &SwitchOptions) {
        let limit = match options.epochs {
            EpochRaising::Off => return,
            EpochRaising::BestEffort => RAISING_LIMIT.min(options.timeout / 3),
            EpochRaising::Requested => options.timeout,
        };

        let _electing = self.electing.lock().await;
        raise::raise(&self.context, Wanted::Early(topics), limit)
            .await
            .ok();
    }

    /// Compares the epochs of the sorted topics of a switch. Returns warnings about the topics whose
    /// epochs cannot rise, or `None` if elections may still be needed.
    #[truemirror_host::boxed]
    pub(crate) async fn compare(
        &self,
        topics: &[Arc<str>],
        options: &SwitchOptions,
    ) -> Option<Vec<String>> {
        if options.epochs == EpochRaising::Off {
            return Some(Vec::new());
        }

        let mut records = self.context.records();
        records.retain(|topic, _| topics.binary_search(topic).is_ok());

        let mut reasons = BTreeMap::new();
        for (partition, epochs) in survey::survey(&self.context, &records).await.ok()? {
            if epochs.missing_steps() > 0 {
                reasons.insert(partition.topic, epochs.blocker()?.into());
            }
        }
        Some(not_raised_warnings(&reasons))
    }

    async fn raise_due_topics(&self) -> Result<(), Unavailable> {
        let _electing = self.electing.lock().await;
        let allowed = self
            .allowed_until
            .borrow()
            .saturating_duration_since(Instant::now());
        raise::raise(&self.context, Wanted::Due, allowed.max(RAISING_LIMIT)).await
    }
}

/// Raises the epochs of topics whose mirroring is being stopped. The elections reorder replicas, so
/// it also restores the original replica orders.
struct RaiseJob<'c> {
    raiser: &'c EpochRaiser,
    /// The earliest time for the next attempt to restore replica orders.
    next_restore: Instant,
}

impl RaiseJob<'_> {
    fn has_work(&self, now: Instant) -> bool {
        let MirrorContext { states, mirror, .. } = &self.raiser.context;
        if !states.coordinates(mirror) {
            return false;
        }

        // A topic that is not due still has work if its replica order must be restored.
        let topics = states.model().pick_topics(mirror, |record| {
            let is_due = wanted::is_due(record);
            (is_due || !record.leader_epochs.origins.is_empty()).then_some(is_due)
        });
        let may_restore = now >= self.next_restore;
        topics.into_values().any(|is_due| is_due || may_restore)
    }
}

impl Periodic for RaiseJob<'_> {
    async fn round(&mut self) -> Pause {
        sleep(GATHERING_PAUSE).await;

        let now = Instant::now();
        if self.has_work(now) {
            if let Err(error) = self.raiser.raise_due_topics().await {
                let mirror = &self.raiser.context.mirror;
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
