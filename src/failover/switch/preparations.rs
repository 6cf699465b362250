//! The preparation of a switch that its operator has not confirmed yet. The command asks for it, and
//! polls until it is done. It lives only in the memory of the process that coordinates the mirror,
//! so one that nobody confirms leaves nothing behind, and hides nothing from `status`.
//!
//! A preparation only makes the switch fast. The switch reads all its facts again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use truemirror_domain::failover::switch::{Logs, PREPARATION_LIFETIME};
use truemirror_domain::topics::restoration::RecordedConfigs;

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
    /// The number that the command has chosen for which the preparation began.
    pub(super) id: i64,
    /// The numbers of all commands that share the preparation.
    commands: BTreeSet<i64>,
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
    pub(super) settings: SyncedSettings,
    /// They are reported only if the switch reaches its stop.
    pub(super) warnings: Vec<String>,
}

impl Prepared {
    pub(super) fn is_valid(&self) -> bool {
        self.at.elapsed() < PREPARATION_LIFETIME
    }
}

/// What the syncs for one switch have achieved.
#[derive(Clone, Debug, Default)]
pub(super) struct SyncedSettings {
    /// When the last complete sync began. `None` if it does not count any more.
    pub(super) began_at: Option<Instant>,
    /// The values to restore that the destination has accepted in a validation.
    pub(super) validated: BTreeMap<Arc<str>, RecordedConfigs>,
    pub(super) warnings: Vec<String>,
}

impl SyncedSettings {
    /// Makes the next sync due, because the switch was confirmed or has more topics.
    pub(super) const fn outdate(&mut self) {
        self.began_at = None;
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
    /// Starts a preparation for the command `id`, or joins the running one of the same switch. That
    /// of another switch may end first. Returns `None` until there is a result.
    pub async fn poll(
        &self,
        id: i64,
        options: SwitchOptions,
        result: SwitchResult,
    ) -> Option<SwitchResult> {
        self.0.send_modify(|latest| match latest {
            Some(latest) if latest.commands.contains(&id) => {}
            Some(latest) if latest.is_running => {
                latest
                    .commands
                    .extend((latest.options == options).then_some(id));
            }
            // An earlier result may have a blocker that is gone, so the work is repeated. Little is
            // left of it, and the earlier commands keep their share.
            _ => {
                let earlier = latest.take().filter(|earlier| earlier.options == options);
                let (mut commands, facts) = earlier
                    .map(|earlier| (earlier.commands, earlier.facts))
                    .unwrap_or_default();
                commands.insert(id);
                *latest = Some(Preparation {
                    id,
                    commands,
                    options,
                    result,
                    is_running: true,
                    facts,
                });
            }
        });

        let mut latest = self.watch();
        let has_ended =
            |latest: &Option<Preparation>| latest.as_ref().is_none_or(|latest| !latest.is_running);
        let ended = timeout(POLL_TIMEOUT, latest.wait_for(has_ended))
            .await
            .ok()?
            .ok()?;
        ended
            .as_ref()
            .filter(|ended| ended.commands.contains(&id))
            .map(|ended| ended.result.clone())
    }

    /// The command `id` will not confirm. The preparation ends unless another command shares it.
    pub fn decline(&self, id: i64) {
        self.0.send_modify(|latest| {
            latest.take_if(|latest| latest.commands.remove(&id) && latest.commands.is_empty());
        });
    }

    /// Ends the preparation, because a switch begins. Returns its facts if they help that switch.
    pub(super) fn take(&self, options: &SwitchOptions) -> Option<Facts> {
        let latest = self.0.send_replace(None)?;
        latest
            .facts
            .filter(|facts| latest.options == *options && facts.prepared.is_valid())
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
