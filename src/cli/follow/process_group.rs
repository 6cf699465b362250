//! A process group that does not outlive its owner. The command of `truemirror follow` runs in one,
//! so that a child of an abandoned command cannot change the address later.
//!
//! The leader of the group is a shell that waits on a pipe, and kills the group when the pipe
//! closes. Unlike a signal from this process, that also works when this process gets SIGKILL.

use std::io;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::{Child, Command};
use tokio::time::timeout;

/// The leader ignores the signals that a command or its terminal may send to the whole group.
const LEADER_SCRIPT: &str = "trap '' HUP INT TERM TTIN TTOU; read -r line; kill -s KILL 0";

const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Dropping it kills all processes of the group.
pub(super) struct ProcessGroup {
    leader: Child,
}

impl ProcessGroup {
    /// Creates a group, in which `command` will start.
    pub(super) fn create_for(command: &mut Command) -> io::Result<Self> {
        let leader = Command::new("/bin/sh")
            .args(["-c", LEADER_SCRIPT])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()?;

        let id = leader.id().and_then(|id| i32::try_from(id).ok());
        command.process_group(id.ok_or(io::ErrorKind::NotFound)?);
        Ok(Self { leader })
    }

    /// Returns when all processes of the group have been sent SIGKILL.
    pub(super) async fn kill(mut self) {
        // `wait` closes the pipe.
        timeout(EXIT_TIMEOUT, self.leader.wait()).await.ok();
    }

    /// Ends only the leader, and leaves the other processes running.
    pub(super) async fn release(mut self) {
        timeout(EXIT_TIMEOUT, self.leader.kill()).await.ok();
    }
}
