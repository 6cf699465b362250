//! Runs truemirror's commands as child processes, as an operator would, against a test's running
//! daemon or its configuration file.

use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value;

use super::daemon::Daemon;
use super::{HANG, poll_until};

/// How a console consumer shows the start of the state topic key for a stopped topic whose mirror
/// was deleted.
pub const STOPPED_TOPIC: &str = r#""\x00\x06"#;

/// Why a move cannot raise the leader epochs of most topics in the tests.
pub const ONE_REPLICA: &str = "the partition has one replica";

/// Runs a command of an operator against the daemon. A failover takes place even beside a healthy
/// source.
pub async fn operate(daemon: &mut Daemon, arguments: &[&str]) -> Output {
    let output = operate_once(daemon, arguments).await;
    let Some(switch) = switch_to_abort(arguments, &text(&output.stderr)) else {
        return output;
    };
    operate_once(daemon, &switch).await;
    operate_once(daemon, arguments).await
}

/// If `errors` refuse a failover, the arguments of a switch that is aborted before it changes
/// anything. The failover is allowed after that.
pub fn switch_to_abort<'a>(failover: &[&'a str], errors: &str) -> Option<Vec<&'a str>> {
    if !errors.contains("A failover is allowed after an aborted switch") {
        return None;
    }

    let mut switch = vec!["switch", "--yes", "--timeout", "1ms"];
    let mut words = failover.iter().copied();
    while let Some(word) = words.next() {
        match word {
            "--all" => switch.push(word),
            "--to" | "--topics" | "--mirror" | "--server" | "--config" | "--command-config" => {
                switch.extend([word, words.next().unwrap()]);
            }
            _ => {}
        }
    }
    Some(switch)
}

pub async fn operate_once(daemon: &mut Daemon, arguments: &[&str]) -> Output {
    let server = daemon.addr_of("listener ready").await.to_string();
    let mut command = Command::new(env!("CARGO_BIN_EXE_truemirror"));
    command.args(arguments).args(["--server", &server]);
    tokio::task::spawn_blocking(move || command.output().unwrap())
        .await
        .unwrap()
}

/// Runs `truemirror check --verbose` with a configuration: exit code, and all that it prints.
pub async fn check(config: &Path, arguments: &[&str]) -> (Option<i32>, String) {
    offline("check", config, &[arguments, &["--verbose"]].concat()).await
}

/// The same for any command that needs no daemon.
pub async fn offline(name: &str, config: &Path, arguments: &[&str]) -> (Option<i32>, String) {
    let mut command = tokio::process::Command::new(env!("CARGO_BIN_EXE_truemirror"));
    command
        .arg(name)
        .args(arguments)
        .arg("--config")
        .arg(config)
        .env_remove("RUST_LOG");
    let output = tokio::time::timeout(HANG, command.output());
    let output = output.await.unwrap().unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    (output.status.code(), printed)
}

/// The rows that `plan` gives for a configuration.
pub async fn planned(config: &str) -> Vec<Value> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), config).unwrap();
    let (_, printed) = offline("plan", file.path(), &["--json"]).await;
    let mut plan: Value =
        serde_json::from_str(&printed).unwrap_or_else(|e| panic!("{e}: {printed}"));
    serde_json::from_value(plan["rows"].take()).unwrap()
}

/// Runs an operator's command and returns its standard output. The command must succeed.
pub async fn done(daemon: &mut Daemon, arguments: &[&str]) -> String {
    let output = operate(daemon, arguments).await;
    let out = text(&output.stdout);
    let err = text(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{arguments:?}: {out}\n{err}");
    out
}

/// The same, but the command must fail with these words.
pub async fn refused(daemon: &mut Daemon, arguments: &[&str], words: &str) {
    let output = operate(daemon, arguments).await;
    let all = format!("{}\n{}", text(&output.stdout), text(&output.stderr));
    assert_eq!(output.status.code(), Some(1), "{arguments:?}: {all}");
    assert!(all.contains(words), "{arguments:?}: {all}");
}

/// Deletes the mirror "test". Retries until the configs of its stopped topics are restored, because
/// the deletion is rejected until then.
pub async fn delete_when_restored(daemon: &mut Daemon) {
    poll_until("it is deleted", async || {
        let output = operate(daemon, &["delete", "--mirror", "test"]).await;
        let words = text(&output.stderr);
        match output.status.code() {
            Some(0) => Ok(()),
            Some(1) if words.contains("CLUSTER_MIRROR_NOT_EMPTY") => Err(words),
            code => panic!("{code:?}: {words}"),
        }
    })
    .await;
}

/// Returns the rows of `describe --json` for the partitions of mirror "test". Retries while the
/// daemon is loading the state topic.
pub async fn described(daemon: &mut Daemon) -> Vec<Value> {
    let shown = poll_until("the state topic is loaded", async || {
        let output = operate(daemon, &["describe", "--mirror", "test", "--json"]).await;
        let words = text(&output.stderr);
        match output.status.code() {
            Some(0) => Ok(text(&output.stdout)),
            Some(1) if words.contains("COORDINATOR_LOAD_IN_PROGRESS") => Err(words),
            code => panic!("{code:?}: {words}"),
        }
    })
    .await;
    let shown: Value = serde_json::from_str(&shown).unwrap();
    shown.as_array().unwrap().clone()
}

/// A process's output as text.
pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Runs and confirms a command for one topic of the mirror `test`, and expects that it is accepted.
pub async fn topic_command(daemon: &mut Daemon, command: &str, topic: &str) {
    let mut arguments = vec![command, "--mirror", "test", "--topics", topic];
    match command {
        "stop" => arguments.extend(["--yes", "--wait=false"]),
        "start" | "resume" | "recover" => arguments.push("--yes"),
        _ => {}
    }
    done(daemon, &arguments).await;
}
