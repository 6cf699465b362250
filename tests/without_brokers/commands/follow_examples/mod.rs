//! Tests the commands in `deploy/follow` against real servers. `tests/run` installs them.

mod haproxy;
mod kubernetes;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Child;

use tokio::process::Command;
use tokio::time::timeout;

use crate::support::HANG;
use crate::support::process::{kill_and_reap, spawn_logged};

/// The arguments of `unshare` before a script whose mounts no other process sees.
const IN_MOUNT_NAMESPACE: [&str; 4] = ["--map-root-user", "--mount", "sh", "-ec"];

fn example(name: &str) -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    root.join("deploy/follow").join(name)
}

/// Runs a command, and returns its standard output, or its standard error if it fails.
async fn run(command: &mut Command) -> Result<String, String> {
    let output = timeout(HANG, command.kill_on_drop(true).output()).await;
    let output = output.unwrap().unwrap();
    if output.status.success() {
        Ok(String::from_utf8(output.stdout).unwrap())
    } else {
        Err(String::from_utf8(output.stderr).unwrap())
    }
}

/// Runs a command as `truemirror follow` does.
async fn announce(command: &mut Command, state: &str, cluster: &str) -> Result<String, String> {
    command.env("TRUEMIRROR_STATE", state);
    run(command.env("TRUEMIRROR_CLUSTER", cluster)).await
}

/// A process that ends with its test, and prints its log if the test fails.
struct Server {
    process: Child,
    log: PathBuf,
}

impl Server {
    fn start(program: &str, arguments: &[String], log: PathBuf) -> Self {
        let process = spawn_logged(program, arguments, &log);
        Self { process, log }
    }

    fn assert_running(&mut self) {
        assert_eq!(self.process.try_wait().unwrap(), None);
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        kill_and_reap(&mut self.process);
        if std::thread::panicking() {
            eprintln!("{}", fs::read_to_string(&self.log).unwrap_or_default());
        }
    }
}
