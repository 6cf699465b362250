//! The preparation of a switch that its operator has not confirmed yet. The command asks for it, and
//! polls until it is done. It lives only in the memory of the process that coordinates the mirror,
//! so one that nobody confirms leaves nothing behind, and hides nothing from `status`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use truemirror_domain::failover::switch::{Logs, PREPARATION_LIFETIME};
use truemirror_domain::state_topic::retention::Retention;
use truemirror_domain::state_topic::switch::SwitchOptions;
use truemirror_wire::switch_record::SwitchResult;

/// How long one request waits for the preparation. Another process may have forwarded it, so this is
/// shorter than the timeout of that process.
const POLL_TIMEOUT: Duration = Duration::from_secs(5);

/// The latest preparation of one mirror. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Preparations(Arc<watch::Sender<Option<Preparation>>>);

#[derive(Clone, Debug)]
pub(super) struct Preparation {
    /// The command chooses it.
    pub(super) id: i64,
    pub(super) options: SwitchOptions,
    /// The response to the command. It gets the blocker and the active clients.
    pub(super) result: SwitchResult,
    pub(super) is_running: bool,
    pub(super) facts: Option<Facts>,
}

/// The result of a preparation. It has no offsets, because those are always read afresh.
#[derive(Clone, Debug)]
pub(super) struct Prepared {
    pub(super) at: Instant,
    /// The topics whose final configs were validated, sorted.
    pub(super) topics: Vec<Arc<str>>,
    /// The source's retention before its configs were synced.
    pub(super) retentions: BTreeMap<Arc<str>, Retention>,
    /// They are reported only if the switch reaches its stop.
    pub(super) warnings: Vec<String>,
}

impl Prepared {
    pub(super) fn is_valid(&self) -> bool {
        self.at.elapsed() < PREPARATION_LIFETIME
    }
}

/// What a preparation hands to its switch.
#[derive(Clone, Debug)]
pub(super) struct Facts {
    pub(super) prepared: Prepared,
    pub(super) quiet: Option<Quiet>,
}

/// The end offsets that the source has had since a given time.
#[derive(Clone, Debug)]
pub(super) struct Quiet {
    pub(super) since: Instant,
    pub(super) logs: Logs,
}

impl Preparations {
    /// Starts the preparation `id` unless it has begun. Returns `None` while it is running.
    pub async fn poll(
        &self,
        id: i64,
        options: SwitchOptions,
        result: SwitchResult,
    ) -> Option<SwitchResult> {
        if !self.has(id) {
            self.0.send_replace(Some(Preparation {
                id,
                options,
                result,
                is_running: true,
                facts: None,
            }));
        }

        let mut latest = self.watch();
        let has_ended =
            |latest: &Option<Preparation>| latest.as_ref().is_some_and(|latest| !latest.is_running);
        let ended = timeout(POLL_TIMEOUT, latest.wait_for(has_ended))
            .await
            .ok()?
            .ok()?;
        ended
            .as_ref()
            .filter(|ended| ended.id == id)
            .map(|ended| ended.result.clone())
    }

    /// Called before a switch begins. Returns true if the preparation `id` is valid. Any other
    /// preparation is dropped, because this switch must not rely on it.
    pub fn confirm(&self, id: Option<i64>) -> bool {
        self.0.send_modify(|latest| {
            latest.take_if(|latest| {
                let is_valid = latest
                    .facts
                    .as_ref()
                    .is_some_and(|facts| facts.prepared.is_valid());
                Some(latest.id) != id || !is_valid
            });
        });
        self.0.borrow().is_some()
    }

    pub(super) fn take(&self, options: &SwitchOptions) -> Option<Facts> {
        let latest = self.0.send_replace(None)?;
        latest.facts.filter(|_| latest.options == *options)
    }

    fn has(&self, id: i64) -> bool {
        self.0
            .borrow()
            .as_ref()
            .is_some_and(|latest| latest.id == id)
    }

    pub(super) fn watch(&self) -> watch::Receiver<Option<Preparation>> {
        self.0.subscribe()
    }

    pub(super) fn update(&self, id: i64, change: impl FnOnce(&mut Preparation)) {
        self.0.send_modify(|latest| {
            if let Some(latest) = latest.as_mut().filter(|latest| latest.id == id) {
                change(latest);
            }
        });
    }
}
