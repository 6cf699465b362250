//! Tests who may send operator commands to a process, and the audit lines that it logs for them. Its
//! clusters are unreachable, so no broker is needed.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use tokio::process::Command;
use tokio_util::task::TaskTracker;
use truemirror_host::socket_owner::own_user;
use truemirror_kafka::network::connection::Connection;
use truemirror_kafka::network::dial::Secured;
use truemirror_kafka::network::peer;
use truemirror_wire::mirror_rpc::{ReportCommandRequest, StopMirrorTopicsRequest};
use truemirror_wire::sasl::{Iterations, SALT_BYTES, ScramCredential, ScramHash};

use crate::support::HANG;
use crate::support::daemon::{Daemon, config};
use crate::support::operate::{offline, operate, text};
use crate::support::process::free_port;
use crate::support::settings::Settings;

/// A process at the site `us`. It never loads its states, so each change gets a retriable error.
fn start() -> Daemon {
    start_with(|file| file)
}

fn start_with(change: impl FnOnce(String) -> String) -> Daemon {
    let [source, destination, listener] = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
    let file = config(&source, &destination, &["orders"], "")
        .replace("[destination]", "[destination]\nname = \"us\"")
        .replacen("127.0.0.1:0", &listener, 1);
    Daemon::start(&change(file))
}

async fn run(daemon: &mut Daemon, line: &str) {
    let line = format!("{line} --mirror test --topics orders --timeout 2s");
    operate(daemon, &Vec::from_iter(line.split(' '))).await;
}

async fn connect(daemon: &mut Daemon, client_id: &str) -> Connection {
    let address = daemon
        .addr_of("listener ready")
        .await
        .to_string()
        .parse()
        .unwrap();
    let tasks = TaskTracker::new();
    peer::connect(
        &address,
        &Secured::default(),
        client_id.into(),
        HANG,
        &tasks,
    )
    .await
    .unwrap()
}

fn commands(daemon: &Daemon) -> Vec<String> {
    daemon.log_lines_with(&["command=\""])
}

#[tokio::test]
async fn a_command_is_logged_once_under_the_name_the_user_typed_however_often_it_retries() {
    let mut daemon = start();
    daemon.wait_logged(&["started", "site=\"us\""]).await;

    for (line, name) in [
        ("failover --yes", "failover"),
        ("stop --yes", "stop"),
        ("--site stop promote --yes", "promote"),
        ("pause", "pause"),
    ] {
        run(&mut daemon, line).await;
        let target = "truemirror_server::command_log";
        let head = format!(
            "{target}: operator call answered command=\"{name}\" site=\"us\" \
             user=\"uid {}\" peer=127.0.0.1:",
            own_user()
        );
        daemon
            .wait_logged(&[
                &head,
                "result=\"unknown\"",
                "client_id=\"truemirror-cli\" api=",
            ])
            .await;
    }

    daemon.wait_logged(&["step=\"retried\""]).await;
    assert_eq!(commands(&daemon).len(), 4, "{:#?}", daemon.log());
}

#[tokio::test]
async fn an_unauthorized_command_and_a_change_of_the_users_file_are_logged() {
    let credential = ScramCredential::derive(
        ScramHash::Sha512,
        "secret",
        [7; SALT_BYTES],
        Iterations::DEFAULT,
    )
    .unwrap();
    let entry = |name| format!("[{name}]\nroles = [\"observer\"]\ncredential = \"{credential}\"\n");
    let folder = tempfile::tempdir().unwrap();
    let [users, password, login] =
        ["users", "password", "login"].map(|name| folder.path().join(name));
    let security = format!(
        "protocol = \"SASL_PLAINTEXT\"\nsasl_mechanism = \"SCRAM-SHA-512\"\nusername = \"otto\"\n\
         password_file = {password:?}"
    );
    fs::write(&users, entry("otto")).unwrap();
    fs::write(&password, "secret").unwrap();
    fs::write(&login, &security).unwrap();
    let mut daemon = start_with(|file| {
        format!("{file}\n[listener.sasl]\nusers_file = {users:?}\n[peers.security]\n{security}")
    });

    for (line, result) in [
        ("pause", "result=\"not authorized\""),
        ("pause --dry-run", "result=\"dry run, refused\""),
    ] {
        run(
            &mut daemon,
            &format!("{line} --command-config {}", login.display()),
        )
        .await;
        daemon
            .wait_logged(&["command=\"pause\"", "user=\"otto\"", result])
            .await;
    }
    assert_eq!(commands(&daemon).len(), 2, "{:#?}", daemon.log());

    fs::write(&users, entry("olga")).unwrap();
    daemon
        .wait_logged(&["command=\"user\"", "added=\"olga\" removed=\"otto\""])
        .await;
}

#[tokio::test]
async fn every_request_in_a_burst_from_a_kafka_admin_client_is_logged() {
    let mut daemon = start();
    let connection = connect(&mut daemon, "adminclient-1").await;

    for number in 1..=50 {
        let request = StopMirrorTopicsRequest {
            mirror_name: format!("m{number}").into(),
            ..StopMirrorTopicsRequest::default()
        };
        connection.call(&request, HANG).await.unwrap();
    }

    daemon
        .wait_logged(&["command=\"failover\"", "mirror=\"m50\""])
        .await;
    assert_eq!(commands(&daemon).len(), 50);
}

#[tokio::test]
async fn strings_from_a_caller_are_truncated_and_escaped_in_the_log() {
    let text = format!("x\"\n\u{1b}[2K command=\"second\" {}", "ü".repeat(5_000));
    let mut daemon = start();

    for client_id in [&text, "truemirror-cli/pause"] {
        let request = StopMirrorTopicsRequest {
            mirror_name: text.as_str().into(),
            ..StopMirrorTopicsRequest::default()
        };
        let connection = connect(&mut daemon, client_id).await;
        connection.call(&request, HANG).await.unwrap();
        connection.close();
    }
    daemon
        .wait_logged(&["command=\"failover\"", "truemirror-cli"])
        .await;

    let report = ReportCommandRequest {
        command: text.as_str().into(),
        mirror_name: Some(text.as_str().into()),
        result: text.as_str().into(),
        detail: Some(text.as_str().into()),
    };
    let connection = connect(&mut daemon, "other").await;
    connection.call(&report, HANG).await.unwrap();
    daemon
        .wait_logged(&["command reported by its caller"])
        .await;

    let lines = daemon.log_lines_with(&["ü"]);
    assert_eq!(lines.len(), 3, "{lines:#?}");
    for line in lines {
        assert_eq!(line.matches("command=\"").count(), 1, "{line}");
        assert!(
            line.contains(" INFO ") && !line.contains('\u{1b}'),
            "{line}"
        );
        assert!(line.chars().count() < 1_000, "{line}");
    }
}

#[tokio::test]
async fn the_replay_command_prints_its_own_audit_line_only_if_no_daemon_is_reachable() {
    let mut daemon = start();
    daemon.wait_logged(&["listener ready"]).await;
    let file = daemon.config_file();
    let head = "command=\"replay\" site=\"us\"";

    let (with_process, printed) = offline("replay", &file, &["--all"]).await;
    daemon
        .wait_logged(&[head, "result=\"not confirmed\""])
        .await;
    assert!(!printed.contains(head), "{printed}");

    daemon.kill();
    let (without_process, printed) = offline("replay", &file, &["--all"]).await;
    assert!(printed.contains(head), "{printed}");
    assert_eq!(without_process, with_process);
}

#[tokio::test]
async fn another_local_user_may_make_changes_only_through_an_insecure_listener() {
    const NOBODY: u32 = 65_534;
    const REFUSAL: &str = "only root and uid 0 may make changes";

    // Only root can run a command as another user. Any other caller is the user of the process.
    let caller = if own_user() == 0 { NOBODY } else { own_user() };
    let directory = tempfile::tempdir().unwrap();
    fs::set_permissions(&directory, fs::Permissions::from_mode(0o755)).unwrap();
    let program = directory.path().join("truemirror");
    let copying = Command::new("cp")
        .arg(env!("CARGO_BIN_EXE_truemirror"))
        .arg(&program)
        .status();
    assert!(copying.await.unwrap().success());

    for is_insecure in [false, true] {
        let mut daemon = start_with(|file| file.set("listener.insecure", is_insecure));
        let server = daemon.addr_of("listener ready").await.to_string();
        let is_stranger = caller == NOBODY && !is_insecure;

        for (line, is_told) in [
            ("pause --mirror test --topics orders", is_stranger),
            ("failover --mirror test --all --dry-run", is_stranger),
            ("status", is_stranger),
            ("list", false),
        ] {
            let mut command = Command::new(&program);
            command
                .args(line.split(' '))
                .args(["--timeout", "2s", "--server", &server]);
            let output = command
                .uid(caller)
                .current_dir(&directory)
                .output()
                .await
                .unwrap();

            let printed = text(&output.stdout) + &text(&output.stderr);
            assert_eq!(printed.contains(REFUSAL), is_told, "{line}: {printed}");
        }
    }
}
