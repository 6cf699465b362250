//! The task that carries out the requested `preparations`, and then watches the source while the
//! operator stops the clients.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use truemirror_domain::failover::switch::Logs;
use truemirror_domain::state_topic::switch::SwitchOptions;

use super::context::Switcher;
use super::dry_run::Check;
use super::ends::read_ends;
use super::preparations::{Facts, Preparation, Prepared, Quiet};

/// The pause between two reads of the source's end offsets, while the operator stops the clients.
const QUIET_POLL: Duration = Duration::from_millis(500);

impl Switcher {
    /// Runs each requested preparation, until the mirror shuts down.
    #[truemirror_host::boxed]
    pub async fn prepare_on_request(self) {
        let mut latest = self.preparations.watch();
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
        let topics = result.topics.clone();
        let checked = self.run_check(&topics, &options, Check::Preparation).await;
        result.active = self.describe_clients(&topics, &options).await;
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

        // A switch with a fence counts the quiet only from the fence on.
        if let Some(prepared) = prepared.filter(|_| !options.fence.is_on()) {
            self.watch_quiet(id, &prepared, &topics, &options).await;
        }
    }

    /// Keeps track of when the source has last received a record, so that the quiet that the switch
    /// needs passes while the operator confirms. The switch compares the ends with its own reads.
    async fn watch_quiet(
        &self,
        id: i64,
        prepared: &Prepared,
        topics: &[Arc<str>],
        options: &SwitchOptions,
    ) {
        let Ok(partitions) = self.list_partitions(topics, &options.patterns).await else {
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
