//! Runs the command that the user gave to `truemirror follow`, which is told whenever the active
//! cluster changes. Values received from the sites are passed only as environment variables, so
//! they can never be interpreted as shell code.

use std::ffi::OsString;
use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use tokio::process::Command;
use tokio::time::timeout;
use truemirror_domain::failback::follower::Choice;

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
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Announcement {
    pub(super) choice: Choice<String>,
    pub(super) is_moving: bool,
}

impl Announcement {
    pub(super) const fn state(&self) -> &'static str {
        if self.is_moving { "moving" } else { "active" }
    }

    pub(super) async fn run(&self, command: &[OsString]) -> Result<(), CommandError> {
        let mut words = command.iter();
        let mut child = Command::new(words.next().cloned().unwrap_or_default())
            .args(words)
            .env("TRUEMIRROR_STATE", self.state())
            .env("TRUEMIRROR_CLUSTER", &self.choice.cluster)
            .env("TRUEMIRROR_GENERATION", self.choice.generation.to_string())
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .spawn()?;

        let status = timeout(TIME_LIMIT, child.wait()).await;
        let status = status.map_err(|_| CommandError::TimedOut)??;
        if !status.success() {
            return Err(CommandError::Failed(status));
        }
        Ok(())
    }
}
