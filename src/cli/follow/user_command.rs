//! Runs the command that the user gave to `truemirror follow`, which is told whenever the active
//! cluster changes. Values received from the sites are passed only as environment variables, so
//! they can never be interpreted as shell code.

use std::ffi::OsString;
use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use tokio::process::Command;
use tokio::time::timeout;
use tracing::warn;
use truemirror_domain::failback::follower::Choice;

use super::process_group::ProcessGroup;

const TIME_LIMIT: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
pub(super) enum CommandError {
    #[error("it cannot be started")]
    Start(#[from] io::Error),
    #[error("it ended with {0}")]
    Failed(ExitStatus),
    #[error("it was killed after {TIME_LIMIT:?}")]
    TimedOut,
}

/// What one run of the command is told: the chosen cluster, and whether the topics are in the
/// middle of moving to the other cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Announcement {
    pub(super) choice: Choice<String>,
    pub(super) is_moving: bool,
}

impl Announcement {
    pub(super) const fn state(&self) -> &'static str {
        if self.is_moving { "moving" } else { "active" }
    }

    /// Kills the command and its children if it fails, if it times out, or if this future is dropped.
    pub(super) async fn run(&self, words: &[OsString]) -> Result<(), CommandError> {
        let mut words = words.iter();
        let mut command = Command::new(words.next().cloned().unwrap_or_default());
        command
            .args(words)
            .env("TRUEMIRROR_STATE", self.state())
            .env("TRUEMIRROR_CLUSTER", &self.choice.cluster)
            .env("TRUEMIRROR_GENERATION", self.choice.generation.to_string())
            .env_remove("NOTIFY_SOCKET")
            .stdin(Stdio::null())
            .kill_on_drop(true);

        // A minimal image may have no shell. The address must move there too.
        let group = ProcessGroup::create_for(&mut command).inspect_err(|error| {
            warn!(%error, "cannot start /bin/sh, so the command's children will not be killed with it");
        });
        let outcome = run_to_end(command).await;

        match (group, &outcome) {
            // The command may have started a proxy on purpose.
            (Ok(group), Ok(())) => group.release().await,
            (Ok(group), Err(_)) => group.kill().await,
            (Err(_), _) => {}
        }
        outcome
    }
}

async fn run_to_end(mut command: Command) -> Result<(), CommandError> {
    let mut child = command.spawn()?;
    let status = timeout(TIME_LIMIT, child.wait()).await;
    let status = status.map_err(|_| CommandError::TimedOut)??;
    if !status.success() {
        return Err(CommandError::Failed(status));
    }
    Ok(())
}
