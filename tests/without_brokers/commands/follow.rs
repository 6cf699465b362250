//! Tests `truemirror follow`, which polls the truemirror sites over HTTP and runs a command
//! whenever the active cluster changes. The sites here are fake servers. Also tests the examples in
//! `deploy/follow`.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::process::{Child, Command};
use tokio::task::JoinSet;

use crate::eventually;

/// Fails while the file `broken` exists.
const SCRIPT: &str = r#"
    if [ -e broken ]; then echo failed >>attempts; exit 1; fi
    echo "$TRUEMIRROR_STATE $TRUEMIRROR_CLUSTER $TRUEMIRROR_GENERATION" >>calls"#;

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

    /// Returns when the follower has acted on the current responses.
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
    let mut command = Command::new(env!("CARGO_BIN_EXE_truemirror"));
    command
        .args(["follow", "--state-file", "state.json"])
        .args(sites.iter().flat_map(|site| ["--url", &site.url]))
        .args(flags)
        .args(["--", "sh", "-c", SCRIPT])
        .current_dir(directory)
        .kill_on_drop(true);
    command
}

fn start(mut command: Command) -> Child {
    command.stderr(Stdio::null()).spawn().unwrap()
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
        let output = follow(temporary.path(), &[&west], &[])
            .output()
            .await
            .unwrap();

        let printed = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(78), "{printed}");
        assert!(printed.contains(words), "{printed}");
        assert_eq!(fs::read_to_string(&file).unwrap(), content);
    }
}

#[tokio::test]
async fn the_kubernetes_example_patches_the_service_only_for_a_known_active_cluster() {
    let temporary = tempfile::tempdir().unwrap();
    let kubectl = temporary.path().join("kubectl");
    fs::write(&kubectl, "#!/bin/sh\necho \"$@\"\n").unwrap();
    fs::set_permissions(&kubectl, PermissionsExt::from_mode(0o755)).unwrap();

    let patch = r#"patch service kafka --request-timeout 20s --patch {"spec":{"externalName":"w.example.org"}}"#;
    for (state, cluster, succeeds, printed) in [
        ("active", "west", true, patch),
        ("moving", "west", true, ""),
        ("active", "north", false, ""),
    ] {
        let output = Command::new(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/deploy/follow/point-service"
        ))
        .args(["kafka", "east=e.example.org", "west=w.example.org"])
        .env("PATH", temporary.path())
        .env("TRUEMIRROR_STATE", state)
        .env("TRUEMIRROR_CLUSTER", cluster)
        .output()
        .await
        .unwrap();

        assert_eq!(output.status.success(), succeeds, "{output:?}");
        assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), printed);
    }
}
