//! The dry run of a planned switch. It runs only the first step, which checks whether the switch
//! could succeed, and lists the clients that are still active. It stores nothing, creates no ACL,
//! and does not stop mirroring.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use truemirror_domain::failover::switch::{Event, Logs, Progress, SwitchAction};
use truemirror_domain::state_topic::switch::{SwitchOptions, SwitchStep};
use truemirror_wire::switch_record::SwitchResult;

use super::context::Switcher;
use super::ends::read_ends;

/// The timeout for a dry run. Another truemirror process may have forwarded the command to this
/// one, so this is shorter than the timeout with which that process waits for the response.
const TIMEOUT: Duration = Duration::from_secs(8);

/// The pause between two reads of the end offsets.
const POLL_PAUSE: Duration = Duration::from_millis(100);

impl Switcher {
    /// Adds the blocker, if any, and the active clients to `result`.
    #[truemirror_host::boxed]
    pub async fn dry_run(&self, options: SwitchOptions, mut result: SwitchResult) -> SwitchResult {
        let options = SwitchOptions {
            timeout: TIMEOUT,
            ..options
        };
        let mut progress = Progress::new(
            SwitchStep::Check,
            &options,
            self.source_name(),
            Duration::ZERO,
        );
        let (checked, active) = tokio::join!(
            timeout(
                TIMEOUT,
                self.run_check(&result.topics, &options, &mut progress)
            ),
            timeout(TIMEOUT, self.active_clients(&result.topics, &options)),
        );

        if let Some(blocker) = find_blocker(checked.ok(), &mut progress) {
            result.obstacle = Some(blocker.into());
        }

        let active = active
            .unwrap_or_else(|_| Err(format!("{} is responding too slowly", self.source_name())));
        let active = active.unwrap_or_else(|reason| vec![format!("unknown: {reason}")]);
        result.active = active.into_iter().map(Arc::from).collect();
        result
    }

    /// Runs the tasks of the check step, and returns the task that would come next. New partitions
    /// are not a blocker, because a switch mirrors them first.
    async fn run_check(
        &self,
        topics: &[Arc<str>],
        options: &SwitchOptions,
        progress: &mut Progress,
    ) -> SwitchAction {
        let begun = Instant::now();
        let mut task = SwitchAction::Read;

        while progress.step() == SwitchStep::Check && !matches!(task, SwitchAction::GiveUp(_)) {
            if task == SwitchAction::ReadLater {
                sleep(POLL_PAUSE).await;
            }

            let asked_at = begun.elapsed();
            let event = if task == SwitchAction::CheckPermissions {
                self.check_permissions(topics, options, ready(())).await
            } else {
                match self.read_logs(topics, options).await {
                    Ok(logs) => Event::Read { asked_at, logs },
                    Err(event) => event,
                }
            };
            task = progress.on(event, begun.elapsed());
        }
        task
    }

    async fn read_logs(&self, topics: &[Arc<str>], options: &SwitchOptions) -> Result<Logs, Event> {
        let partitions = self.list_partitions(topics, &options.patterns).await?;
        read_ends(self.context(), &partitions.mirroring).await
    }
}

/// Why a switch would be rejected. `next_task` is `None` if the check timed out.
fn find_blocker(next_task: Option<SwitchAction>, progress: &mut Progress) -> Option<String> {
    let (task, remedy) = match next_task {
        Some(task) => (task, ""),
        // A timeout need not mean that the real switch would fail: syncing the offsets of thousands
        // of busy groups can take longer than the dry run allows.
        None => (
            progress.timed_out(),
            "; switch --yes repeats this check within its --timeout",
        ),
    };

    match task {
        SwitchAction::GiveUp(reason) => Some(format!("{reason}{remedy}")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at_check() -> Progress {
        let options = SwitchOptions {
            timeout: TIMEOUT,
            ..SwitchOptions::default()
        };
        Progress::new(SwitchStep::Check, &options, "eu", Duration::ZERO)
    }

    #[test]
    fn reports_a_blocker_only_if_the_check_would_abort_the_switch() {
        let cases = [
            (SwitchAction::Read, None),
            (SwitchAction::Fence, None),
            (SwitchAction::SyncOffsets, None),
            (
                SwitchAction::GiveUp("orders-0 is FAILED".into()),
                Some("orders-0 is FAILED"),
            ),
        ];
        for (task, expected) in cases {
            let blocker = find_blocker(Some(task), &mut at_check());
            assert_eq!(blocker.as_deref(), expected);
        }
    }

    #[test]
    fn a_timed_out_check_says_that_the_real_switch_repeats_it() {
        let blocker = find_blocker(None, &mut at_check()).unwrap();
        assert!(blocker.ends_with("; switch --yes repeats this check within its --timeout"));
    }
}
