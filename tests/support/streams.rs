//! Runs `tests/kafka/streams/Count.java`, a Kafka Streams application with `exactly_once_v2`, for
//! tests. Its clients can be closed and restarted against another cluster within one JVM.

use std::path::Path;
use std::process::Stdio;

use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::OnceCell;

use super::HANG;

/// The application id, which is also the name of the group.
pub const APPLICATION: &str = "app";

/// The changelog topic of the counts.
pub const CHANGELOG: &str = "app-counts-changelog";

/// The JVM of the application. It ends with its standard input.
#[derive(Debug)]
pub struct Count {
    jvm: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
    _state: TempDir,
}

impl Count {
    /// Starts the JVM, and no client yet. The settings are `KEY=VALUE`.
    pub async fn launch(from: &str, to: &str, settings: &[&str]) -> Self {
        static FETCHED: OnceCell<bool> = OnceCell::const_new();
        let kafka = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/kafka");
        let libs = kafka.join("target/streams");
        let mut maven = Command::new("mvn");
        maven.args(["-q", "-B", "dependency:copy-dependencies", "-f"]);
        maven.arg(kafka.join("streams/pom.xml"));
        maven.arg(format!("-DoutputDirectory={}", libs.display()));
        let fetched = FETCHED.get_or_init(async || maven.status().await.unwrap().success());
        assert!(*fetched.await, "Maven fetches the jars of Kafka Streams");
        let state = tempfile::tempdir().unwrap();
        let mut jvm = Command::new("java")
            .args(["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp"])
            .args([libs.join("*"), kafka.join("streams/Count.java")])
            .args([APPLICATION, from, to])
            .arg(state.path())
            .args(settings)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        Self {
            input: jvm.stdin.take().unwrap(),
            output: BufReader::new(jvm.stdout.take().unwrap()).lines(),
            jvm,
            _state: state,
        }
    }

    /// Starts new clients without local state.
    pub async fn start(&mut self, bootstrap: &str) {
        let line = format!("{bootstrap}\n");
        self.input.write_all(line.as_bytes()).await.unwrap();
    }

    /// Panics if the JVM has ended.
    pub fn assert_alive(&mut self) {
        assert_eq!(self.jvm.try_wait().unwrap(), None);
    }

    /// Closes the clients, and returns the errors that had ended them before.
    pub async fn close(&mut self) -> Vec<String> {
        self.input.write_all(b"\n").await.unwrap();
        let mut errors = Vec::new();
        loop {
            let line = tokio::time::timeout(HANG, self.output.next_line()).await;
            let line = line.expect("the clients close").unwrap();
            let line = line.expect("the JVM runs");
            if line == "closed" {
                return errors;
            }
            errors.push(line);
        }
    }
}
