//! Tests `truemirror follow`, which polls the truemirror sites over HTTP and runs a command
//! whenever the active cluster changes. The sites here are fake servers.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, UnixDatagram};
use tokio::process::{Child, Command};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;

use crate::eventually;
use crate::support::HANG;
use crate::support::process::signal;

/// Waits while the file `slow` exists, and fails while the file `broken` exists.
const SCRIPT: &str = r#"
    while [ -e slow ]; do sleep 0.1; done
    if [ -e broken ]; then echo failed >>attempts; exit 1; fi
    echo "$TRUEMIRROR_STATE $TRUEMIRROR_CLUSTER $TRUEMIRROR_GENERATION" >>calls"#;

/// Starts a child that does not end by itself, and notes its process ID in the file `children`.
const START_CHILD: &str = "sleep 1000 & echo $! >>children";

#[derive(Default)]
struct Exchange {
    /// `None` closes the connection without a response.
    response: Option<Value>,
    requests: Vec<String>,
}

struct Site {
    name: &'static str,
    url: String,
    exchange: Arc<Mutex<Exchange>>,
    _server: JoinSet<()>,
}

impl Site {
    async fn start(name: &'static str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let exchange = Arc::default();
        let mut server = JoinSet::new();
        server.spawn(serve(listener, Arc::clone(&exchange)));
        Self {
            name,
            url,
            exchange,
            _server: server,
        }
    }

    fn answer(&self, state: &str, cluster: Option<&str>, generation: i64) {
        let response = json!({"state": state, "cluster": cluster, "generation": generation, "site": self.name});
        self.exchange.lock().unwrap().response = Some(response);
    }

    fn stop_responding(&self) {
        self.exchange.lock().unwrap().response = None;
    }

    fn requests(&self) -> Vec<String> {
        self.exchange.lock().unwrap().requests.clone()
    }

    /// The value of a header in the latest request.
    fn header(&self, name: &str) -> Option<String> {
        let request = self.requests().pop()?;
        let mut headers = request.lines().filter_map(|line| line.split_once(": "));
        let (_, value) = headers.find(|(found, _)| *found == name)?;
        Some(value.to_owned())
    }

    fn applied(&self) -> Option<String> {
        self.header("truemirror-applied-generation")
    }

    async fn wait_for_applied(&self, wanted: &str) {
        eventually!(
            "the applied generation",
            [applied = self.applied()],
            applied.as_deref() == Some(wanted)
        );
    }

    /// Returns when the follower has received the current responses.
    async fn wait_for_a_round(&self) {
        let before = self.requests().len();
        eventually!(
            "two requests",
            [now = self.requests().len()],
            now >= before + 2
        );
    }
}

async fn serve(listener: TcpListener, exchange: Arc<Mutex<Exchange>>) {
    while let Ok((mut stream, _)) = listener.accept().await {
        let mut request = String::new();
        let mut reader = BufReader::new(&mut stream);
        while reader.read_line(&mut request).await.unwrap_or(0) > "\r\n".len() {}

        let response = {
            let mut exchange = exchange.lock().unwrap();
            exchange.requests.push(request);
            exchange.response.as_ref().map(Value::to_string)
        };
        if let Some(body) = response {
            let text = format!(
                "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            );
            stream.write_all(text.as_bytes()).await.ok();
        }
    }
}

fn follow(directory: &Path, sites: &[&Site], flags: &[&str]) -> Command {
    follow_with(directory, sites, flags, &["sh", "-c", SCRIPT])
}

/// Its log goes to the file `log`.
fn follow_with(directory: &Path, sites: &[&Site], flags: &[&str], words: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_truemirror"));
    command
        .args(["follow", "--state-file", "state.json"])
        .args(sites.iter().flat_map(|site| ["--url", &site.url]))
        .args(flags)
        .arg("--")
        .args(words)
        .stderr(File::create(directory.join("log")).unwrap())
        .current_dir(directory)
        .kill_on_drop(true);
    command
}

fn start(mut command: Command) -> Child {
    command.spawn().unwrap()
}

async fn assert_rejected(mut command: Command, exit_code: i32, words: &str) {
    let output = timeout(HANG, command.output()).await.unwrap().unwrap();
    let printed = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(exit_code), "{printed}");
    assert!(printed.contains(words), "{printed}");
}

async fn wait_for_log(directory: &Path, words: &str) {
    eventually!(
        words,
        [log = lines(directory, "log")],
        log.iter().any(|line| line.contains(words))
    );
}

/// The process ID of the first child that [`START_CHILD`] has started.
async fn first_child(directory: &Path) -> String {
    eventually!(
        "a child",
        [children = lines(directory, "children")],
        !children.is_empty()
    );
    lines(directory, "children").remove(0)
}

/// A zombie has no command line.
fn is_running(pid: &str) -> bool {
    fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| !line.is_empty())
}

async fn wait_for_end(pid: &str) {
    eventually!("the end of a child", [runs = is_running(pid)], !runs);
}

fn lines(directory: &Path, file: &str) -> Vec<String> {
    let text = fs::read_to_string(directory.join(file)).unwrap_or_default();
    text.lines().map(str::to_owned).collect()
}

async fn wait_for_calls(directory: &Path, wanted: &[&str]) {
    eventually!(
        "the calls",
        [calls = lines(directory, "calls")],
        calls == wanted
    );
}

#[tokio::test]
async fn the_hook_command_runs_only_for_newer_reports_of_the_active_cluster_even_after_a_restart() {
    let temporary = tempfile::tempdir().unwrap();
    let directory = temporary.path();
    let (east, west) = (Site::start("east").await, Site::start("west").await);
    east.answer("active", Some("east"), 0);

    let mut follower = start(follow(directory, &[&east, &west], &[]));
    wait_for_calls(directory, &["active east 0"]).await;
    west.answer("moving", None, 0);
    wait_for_calls(directory, &["active east 0", "moving east 0"]).await;

    west.answer("active", Some("west"), 7);
    let mut calls = vec!["active east 0", "moving east 0", "active west 7"];
    wait_for_calls(directory, &calls).await;

    for (state, generation) in [("unknown", 0), ("conflict", 9)] {
        west.answer(state, None, generation);
        west.wait_for_a_round().await;
    }
    assert_eq!(lines(directory, "calls"), calls);

    // Only the outdated site responds to the new process.
    follower.kill().await.unwrap();
    west.stop_responding();
    let _follower = start(follow(directory, &[&east, &west], &[]));
    calls.push("active west 7");
    wait_for_calls(directory, &calls).await;
}

#[tokio::test]
async fn a_failed_command_is_retried_and_cluster_names_are_not_shell_expanded() {
    let temporary = tempfile::tempdir().unwrap();
    let directory = temporary.path();
    fs::write(directory.join("broken"), "").unwrap();
    fs::write(directory.join("token"), "secret\n").unwrap();

    let west = Site::start("west").await;
    west.answer("active", Some("$(exit 1) west"), 3);
    let flags = ["--topic", "orders", "--token-file", "token"];
    let _follower = start(follow(directory, &[&west], &flags));

    eventually!(
        "a retry",
        [failed = lines(directory, "attempts")],
        failed.len() > 1
    );
    fs::remove_file(directory.join("broken")).unwrap();
    wait_for_calls(directory, &["active $(exit 1) west 3"]).await;

    let request = &west.requests()[0];
    assert!(
        request.starts_with("GET /api/v1/active?topic=orders "),
        "{request}"
    );
    assert!(
        request.contains("authorization: Bearer secret\r\n"),
        "{request}"
    );
}

#[tokio::test]
async fn an_unrelated_state_file_is_rejected_and_not_overwritten() {
    let temporary = tempfile::tempdir().unwrap();
    let file = temporary.path().join("state.json");
    let west = Site::start("west").await;

    for (content, words) in [
        ("notes", "is not a state file of truemirror follow"),
        (
            r#"{"topic":"orders","cluster":"west","generation":1}"#,
            "belongs to another --topic",
        ),
    ] {
        fs::write(&file, content).unwrap();
        assert_rejected(follow(temporary.path(), &[&west], &[]), 78, words).await;
        assert_eq!(fs::read_to_string(&file).unwrap(), content);
    }
}

#[tokio::test]
async fn polls_continue_during_a_command_and_report_only_an_applied_generation() {
    let temporary = tempfile::tempdir().unwrap();
    let directory = temporary.path();
    let west = Site::start("west").await;
    west.answer("active", Some("east"), 3);

    fs::write(directory.join("slow"), "").unwrap();
    let _follower = start(follow(directory, &[&west], &[]));
    west.wait_for_a_round().await;
    assert_eq!(west.applied().unwrap(), "none");
    fs::remove_file(directory.join("slow")).unwrap();
    west.wait_for_applied("3").await;

    fs::write(directory.join("slow"), "").unwrap();
    west.answer("active", Some("west"), 4);
    west.wait_for_a_round().await;
    assert_eq!(west.applied().unwrap(), "3");

    fs::write(directory.join("broken"), "").unwrap();
    fs::remove_file(directory.join("slow")).unwrap();
    west.wait_for_applied("none").await;
    fs::remove_file(directory.join("broken")).unwrap();
    west.wait_for_applied("4").await;
}

#[tokio::test]
async fn a_command_in_the_state_moving_applies_no_generation() {
    let temporary = tempfile::tempdir().unwrap();
    let directory = temporary.path();
    let (east, west) = (Site::start("east").await, Site::start("west").await);
    east.answer("active", Some("east"), 3);
    west.answer("moving", None, 3);

    let _follower = start(follow(directory, &[&east, &west], &[]));
    wait_for_log(directory, "the command has succeeded").await;
    west.wait_for_a_round().await;
    assert_eq!(west.applied().unwrap(), "none");
}

#[tokio::test]
async fn token_files_apply_to_all_sites_or_to_one_site_each() {
    let temporary = tempfile::tempdir().unwrap();
    let directory = temporary.path();
    fs::write(directory.join("a"), "first").unwrap();
    fs::write(directory.join("b"), "second").unwrap();

    for (flags, wanted) in [
        (&["--token-file=a"][..], ["Bearer first", "Bearer first"]),
        (
            &["--token-file=a", "--token-file=b"],
            ["Bearer first", "Bearer second"],
        ),
    ] {
        let (east, west) = (Site::start("east").await, Site::start("west").await);
        let _follower = start(follow(directory, &[&east, &west], flags));
        for (site, wanted) in [&east, &west].into_iter().zip(wanted) {
            site.wait_for_applied("none").await;
            assert_eq!(site.header("authorization").unwrap(), wanted);
        }
    }

    let west = Site::start("west").await;
    let command = follow(directory, &[&west], &["--token-file=a", "--token-file=b"]);
    assert_rejected(command, 2, "one for each --url").await;
}

#[tokio::test]
async fn a_command_that_cannot_run_is_rejected_at_the_start() {
    let temporary = tempfile::tempdir().unwrap();
    let directory = temporary.path();
    let west = Site::start("west").await;
    fs::write(directory.join("script"), "#!/bin/sh\n").unwrap();
    fs::set_permissions(directory.join("script"), PermissionsExt::from_mode(0o644)).unwrap();

    for program in ["./missing", "point-nowhere", "./script", "./", "sh -c true"] {
        let command = follow_with(directory, &[&west], &[], &[program]);
        assert_rejected(command, 78, &format!("{program} does not exist")).await;
    }
}

#[tokio::test]
async fn systemd_is_notified_although_no_site_responds() {
    let temporary = tempfile::tempdir().unwrap();
    let path = temporary.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    let west = Site::start("west").await;

    let mut command = follow(temporary.path(), &[&west], &[]);
    command.env("NOTIFY_SOCKET", path);
    let _follower = start(command);

    let mut message = Vec::new();
    let received = timeout(HANG, socket.recv_buf(&mut message)).await;
    received.unwrap().unwrap();
    assert_eq!(message, b"READY=1");
}

#[tokio::test]
async fn the_children_of_a_command_end_with_the_follower() {
    let west = Site::start("west").await;
    west.answer("active", Some("west"), 1);
    let script = format!("{START_CHILD}; wait");

    for name in ["TERM", "KILL"] {
        let temporary = tempfile::tempdir().unwrap();
        let command = follow_with(temporary.path(), &[&west], &[], &["sh", "-c", &script]);
        let follower = start(command);
        let child = first_child(temporary.path()).await;

        signal(follower.id().unwrap(), name);
        wait_for_end(&child).await;
    }
}

#[tokio::test]
async fn only_a_command_that_succeeds_may_leave_children_running() {
    let temporary = tempfile::tempdir().unwrap();
    let directory = temporary.path();
    let west = Site::start("west").await;
    west.answer("active", Some("west"), 1);

    // Only the first run fails.
    let script = format!("{START_CHILD}; [ $(wc -l <children) = 2 ]");
    let _follower = start(follow_with(
        directory,
        &[&west],
        &[],
        &["sh", "-c", &script],
    ));
    west.wait_for_applied("1").await;
    west.wait_for_a_round().await;

    let children = lines(directory, "children");
    assert!(is_running(&children[1]));
    signal(children[1].parse().unwrap(), "KILL");
    wait_for_end(&children[0]).await;
}

#[tokio::test]
async fn a_command_that_times_out_is_killed_with_its_children() {
    let temporary = tempfile::tempdir().unwrap();
    let directory = temporary.path();
    let west = Site::start("west").await;
    west.answer("active", Some("west"), 1);

    let script = format!("{START_CHILD}; wait");
    let _follower = start(follow_with(
        directory,
        &[&west],
        &[],
        &["sh", "-c", &script],
    ));
    wait_for_log(directory, "it was killed after 60s").await;
    wait_for_end(&first_child(directory).await).await;
}

#[tokio::test]
async fn a_follower_warns_while_its_urls_reach_only_one_site() {
    let temporary = tempfile::tempdir().unwrap();
    let directory = temporary.path();
    let (east, also_east) = (Site::start("east").await, Site::start("east").await);
    let west = Site::start("west").await;

    let _follower = start(follow(directory, &[&east, &also_east, &west], &[]));
    wait_for_log(directory, "cannot read any site").await;

    east.answer("active", Some("east"), 1);
    also_east.answer("active", Some("east"), 1);
    wait_for_log(directory, "can read only one site").await;
    east.wait_for_a_round().await;
    assert!(!lines(directory, "log").concat().contains("both sites"));

    west.answer("unknown", None, 0);
    wait_for_log(directory, "can read both sites").await;
}

#[tokio::test]
async fn the_errors_for_a_missing_ca_name_the_flag() {
    let certified = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let key = PrivateKeyDer::try_from(certified.signing_key.serialize_der()).unwrap();
    let config = ServerConfig::builder().with_no_client_auth();
    let config = config.with_single_cert(vec![certified.cert.der().clone()], key);
    let acceptor = TlsAcceptor::from(Arc::new(config.unwrap()));

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("--url=https://{}", listener.local_addr().unwrap());
    let mut server = JoinSet::new();
    server.spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            acceptor.accept(stream).await.ok();
        }
    });

    for (flags, words) in [
        (&[&*url][..], " --ca-file"),
        (&[&*url, "--ca-file=missing.pem"], "; check --ca-file"),
    ] {
        let temporary = tempfile::tempdir().unwrap();
        let _follower = start(follow(temporary.path(), &[], flags));
        wait_for_log(temporary.path(), words).await;
        assert!(!lines(temporary.path(), "log").concat().contains("ca_file"));
    }
}
