//! Runs only the first step of a switch, for a dry run or a preparation. It stores no switch,
//! creates no fence, and does not stop mirroring. A dry run syncs nothing either.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use truemirror_domain::failover::switch::{Event, Logs, Progress, SwitchAction};
use truemirror_domain::state_topic::switch::{SwitchOptions, SwitchStep};
use truemirror_wire::switch_record::SwitchResult;

use super::context::Switcher;
use super::ends::read_ends;
use super::preparations::Prepared;

/// The timeout for a dry run. Another truemirror process may have forwarded the command to this
/// one, so this is shorter than the timeout with which that process waits for the response.
const TIMEOUT: Duration = Duration::from_secs(8);

/// The pause between two reads of the end offsets.
const POLL_PAUSE: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    DryRun,
    Preparation,
}

impl Switcher {
    /// Adds the blocker, if any, and the active clients to `result`.
    #[truemirror_host::boxed]
    pub async fn dry_run(&self, options: SwitchOptions, mut result: SwitchResult) -> SwitchResult {
        let options = SwitchOptions {
            timeout: TIMEOUT,
            ..options
        };
        let (checked, active) = tokio::join!(
            self.run_check(&result.topics, &options, Check::DryRun),
            self.describe_clients(&result.topics, &options),
        );

        result.obstacle = checked.err().map(Arc::from);
        result.active = active;
        result
    }

    pub(super) async fn describe_clients(
        &self,
        topics: &[Arc<str>],
        options: &SwitchOptions,
    ) -> Vec<Arc<str>> {
        let active = timeout(TIMEOUT, Box::pin(self.active_clients(topics, options))).await;
        let active = active
            .unwrap_or_else(|_| Err(format!("{} is responding too slowly", self.source_name())));

        let lines = active.unwrap_or_else(|reason| vec![format!("unknown: {reason}")]);
        lines.into_iter().map(Arc::from).collect()
    }

    /// Runs the tasks of the check step within the timeout of the `options`. The error is the
    /// blocker. New partitions are not a blocker, because a switch mirrors them first.
    #[truemirror_host::boxed]
    pub(super) async fn run_check(
        &self,
        topics: &[Arc<str>],
        options: &SwitchOptions,
        check: Check,
    ) -> Result<Option<Prepared>, String> {
        let begun = Instant::now();
        let mut progress = Progress::new(
            SwitchStep::Check,
            options,
            self.source_name(),
            Duration::ZERO,
        );
        let mut task = SwitchAction::Read;
        let mut prepared = None;

        while progress.step() == SwitchStep::Check {
            let asked_at = begun.elapsed();
            let doing = async {
                match (&task, check) {
                    (SwitchAction::Prepare, Check::DryRun) => {
                        self.check_permissions(topics, options).await?;
                        self.validate_final_configs(topics, options).await?;
                    }
                    (SwitchAction::Prepare, Check::Preparation) => {
                        self.check_permissions(topics, options).await?;
                        prepared = Some(self.prepare(topics, options).await?);
                    }
                    _ => {
                        let logs = self.read_logs(topics, options).await?;
                        return Ok(Event::Read { asked_at, logs });
                    }
                }
                Ok(Event::Allowed)
            };

            let outcome = timeout(options.timeout.saturating_sub(asked_at), doing).await;
            task = match outcome {
                Ok(Ok(event) | Err(event)) => progress.on(event, begun.elapsed()),
                Err(_) => progress.timed_out(),
            };
            match task {
                // The real switch need not fail too, because it has more time.
                SwitchAction::GiveUp(reason)
                    if check == Check::DryRun && begun.elapsed() >= TIMEOUT =>
                {
                    return Err(format!(
                        "{reason}; the switch repeats this check within its --timeout"
                    ));
                }
                SwitchAction::GiveUp(reason) => return Err(reason.to_string()),
                SwitchAction::ReadLater => sleep(POLL_PAUSE).await,
                _ => {}
            }
        }
        Ok(prepared)
    }

    async fn read_logs(&self, topics: &[Arc<str>], options: &SwitchOptions) -> Result<Logs, Event> {
        let partitions = self.list_partitions(topics, &options.patterns).await?;
        read_ends(self.context(), &partitions.mirroring).await
    }
}
