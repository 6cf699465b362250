//! Prepares a switch before its operator confirms it. The command asks for the preparation, and
//! polls until it is done. It lives only in the memory of the process that coordinates the mirror,
//! so one that nobody confirms leaves nothing behind, and hides nothing from `status`.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use truemirror_domain::failover::switch::Logs;
use truemirror_domain::state_topic::switch::SwitchOptions;
use truemirror_wire::switch_record::SwitchResult;

use super::context::Switcher;
use super::dry_run::Check;
use super::ends::read_ends;
use super::prerequisites::Prepared;

/// How long one request waits for the preparation. Another process may have forwarded it, so this is
/// shorter than the timeout of that process.
const POLL_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause between two reads of the source's end offsets, while the operator stops the clients.
const QUIET_POLL: Duration = Duration::from_millis(500);

/// The latest preparation of one mirror. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Preparations(Arc<watch::Sender<Option<Preparation>>>);

#[derive(Clone, Debug)]
struct Preparation {
    /// The command chooses it.
    id: i64,
    options: SwitchOptions,
    /// The response to the command. It gets the blocker and the active clients.
    result: SwitchResult,
    is_running: bool,
    facts: Option<Facts>,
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

        let mut latest = self.0.subscribe();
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

    fn update(&self, id: i64, change: impl FnOnce(&mut Preparation)) {
        self.0.send_modify(|latest| {
            if let Some(latest) = latest.as_mut().filter(|latest| latest.id == id) {
                change(latest);
            }
        });
    }
}

impl Switcher {
    /// Runs each requested preparation, until the mirror shuts down.
    #[truemirror_host::boxed]
    pub async fn prepare_on_request(self) {
        let mut latest = self.preparations.0.subscribe();
        let serving = async {
            loop {
                let requested = latest.borrow_and_update().clone();
                let Some(requested) = requested.filter(|requested| requested.is_running) else {
                    latest.changed().await.ok();
                    continue;
                };

                let id = requested.id;
                let is_replaced = |latest: &Option<Preparation>| {
                    latest.as_ref().is_none_or(|latest| latest.id != id)
                };
                tokio::select! {
                    biased;
                    _ = latest.wait_for(is_replaced) => {}
                    () = Box::pin(self.serve(requested)) => {}
                }
            }
        };
        self.context().stop.run_until_cancelled(serving).await;
    }

    async fn serve(&self, requested: Preparation) {
        let Preparation {
            id,
            options,
            mut result,
            ..
        } = requested;
        let checked = self
            .run_check(&result.topics, &options, Check::Preparation)
            .await;
        result.active = self.describe_clients(&result.topics, &options).await;
        result.obstacle = checked
            .as_ref()
            .err()
            .map(|blocker| blocker.as_str().into());

        let prepared = checked.ok().flatten();
        self.preparations.update(id, |preparation| {
            preparation.result = result;
            preparation.is_running = false;
            preparation.facts = prepared.clone().map(|prepared| Facts {
                prepared,
                quiet: None,
            });
        });

        // A switch with a fence does not wait for quiet.
        if let Some(prepared) = prepared.filter(|_| !options.fence) {
            self.watch_quiet(id, &prepared, &options).await;
        }
    }

    /// Keeps track of when the source has last received a record, so that the quiet that the switch
    /// needs passes while the operator confirms. The switch compares the ends with its own reads.
    async fn watch_quiet(&self, id: i64, prepared: &Prepared, options: &SwitchOptions) {
        let Ok(partitions) = self
            .list_partitions(&prepared.topics, &options.patterns)
            .await
        else {
            return;
        };

        while prepared.is_valid() {
            if let Ok(logs) = read_ends(self.context(), &partitions.mirroring).await {
                self.preparations.update(id, |preparation| {
                    if let Some(facts) = &mut preparation.facts
                        && !facts
                            .quiet
                            .as_ref()
                            .is_some_and(|quiet| have_same_ends(&quiet.logs, &logs))
                    {
                        facts.quiet = Some(Quiet {
                            since: Instant::now(),
                            logs,
                        });
                    }
                });
            }
            sleep(QUIET_POLL).await;
        }
    }
}

fn have_same_ends(earlier: &Logs, later: &Logs) -> bool {
    let later_ends = later.values().map(|ends| ends.end);
    earlier.values().map(|ends| ends.end).eq(later_ends)
}
