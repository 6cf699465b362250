//! Runs the truemirror daemon as a child process in a test. It builds configurations, captures the
//! log, sends signals, and queries the status and metrics over HTTP.

use std::hash::{Hash, Hasher};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

use super::kafka::{is_shared, own_names};
use super::settings::Settings;
use super::{HANG, poll_until, process};
use crate::eventually;

/// A running daemon. Dropping it kills it; its directory stays when the test panics.
#[derive(Debug)]
pub struct Daemon {
    directory: Option<TempDir>,
    environment: Vec<(String, String)>,
    arguments: Vec<String>,
    child: Option<Child>,
    log: Arc<Mutex<Vec<String>>>,
    followers: Vec<JoinHandle<()>>,
}

/// The configuration of a process that joins the group under this name. `more` are additional lines
/// for `[group]`.
pub fn member(config: &str, name: &str, more: &str) -> String {
    config.set("group.member_id", name).set_lines("group", more)
}

/// The configuration of a process that runs on the host of this destination broker.
pub fn beside(config: &str, broker_id: i32) -> String {
    config.set("destination.broker_id", i64::from(broker_id))
}

/// The configuration of another deployment, whose state topic and group have this name.
pub fn with_state_topic(config: &str, name: &str) -> String {
    config.set("state.topic", name).set("group.id", name)
}

/// A line of `[group]`: the shortest session that brokers allow by default
/// (`group.min.session.timeout.ms`).
pub const SHORT_SESSION: &str = "session_timeout = \"6s\"";

/// A `[[mirror]]` table, which can be appended to [`config`].
pub fn another_mirror(name: &str, source: &str, topics: &[&str]) -> String {
    let source = list(source.split(','));
    let topics = list(topics.iter().copied());
    format!(
        r#"
[[mirror]]
name = "{name}"
metadata_refresh_interval = "1s"

[mirror.source]
bootstrap_servers = {source}

[mirror.topics]
include = {topics}
"#
    )
}

/// A TOML list of strings.
fn list<'t>(items: impl IntoIterator<Item = &'t str>) -> String {
    let quoted: Vec<String> = items.into_iter().map(|item| format!("{item:?}")).collect();
    format!("[{}]", quoted.join(", "))
}

/// Copies are not compared in the background: a proxy could not tell a comparison's requests from
/// the mirror's.
const UNVERIFIED: &str = "[verify]\nenabled = false";

/// The same configuration with background comparisons every second.
pub fn verified(config: &str) -> String {
    config.unset("verify.enabled").set("verify.interval", "1s")
}

/// The usual configuration: one mirror of `topics`, all ports chosen by the kernel, and short
/// intervals. `extra` is TOML to append, for example another table. On a shared cluster it selects
/// only the test's own groups, unless `extra` selects others.
pub fn config(source: &str, destination: &str, topics: &[&str], extra: &str) -> String {
    let file = format!(
        r#"[destination]
bootstrap_servers = {destination}

[listener]
bind = "127.0.0.1:0"

[http]
bind = "127.0.0.1:0"

[state]
topic = "{state}"
partitions = 4

[group]
id = "{state}"

{UNVERIFIED}

{mirror}
[mirror.retry]
initial = "100ms"
max = "1s"

{extra}
"#,
        state = state_topic(topics),
        destination = list(destination.split(',')),
        mirror = another_mirror("test", source, topics),
    );

    if is_shared(source) && !file.has("mirror.groups.include") {
        return file.set_list("mirror.groups.include", &[&own_names()]);
    }
    file
}

/// The state topic of daemons that mirror these topics. Many daemons share a cluster in the tests,
/// and their states must stay separate.
pub fn state_topic(topics: &[&str]) -> String {
    let mut hasher = std::hash::DefaultHasher::new();
    topics.hash(&mut hasher);
    format!("__mirror_state_{:016x}", hasher.finish())
}

impl Daemon {
    /// Writes `config` to a file and starts the daemon with it. Does not wait: see
    /// [`Self::wait_until`].
    pub fn start(config: &str) -> Self {
        Self::start_with(config, &[])
    }

    /// The same with environment variables, for example `RUST_LOG`.
    pub fn start_with(config: &str, environment: &[(&str, &str)]) -> Self {
        Self::start_program(&program(), config, environment)
    }

    /// Starts another build. [`Self::start_again`] then upgrades it to the program under test.
    pub fn start_program(program: &str, config: &str, environment: &[(&str, &str)]) -> Self {
        let directory = tempfile::Builder::new()
            .prefix("truemirror-test-")
            .tempdir_in(env!("CARGO_TARGET_TMPDIR"))
            .unwrap();
        let file = directory.path().join("truemirror.toml");
        std::fs::write(&file, config).unwrap();
        let mut daemon = Self {
            arguments: vec!["run".into(), "--config".into(), file.display().to_string()],
            directory: Some(directory),
            environment: environment
                .iter()
                .map(|(key, value)| ((*key).into(), (*value).into()))
                .collect(),
            child: None,
            log: Arc::default(),
            followers: Vec::new(),
        };
        daemon.launch(program);
        daemon
    }

    /// Starts it again after [`Self::kill`] or [`Self::terminate`], with the same configuration.
    /// The log is continued.
    pub fn start_again(&mut self) {
        self.start_again_with(&program());
    }

    /// Like [`Self::start_again`], with another build of truemirror.
    pub fn start_again_with(&mut self, program: &str) {
        assert!(self.child.is_none(), "the daemon runs already");
        self.launch(program);
    }

    /// The configuration file, to be changed before [`Self::start_again`].
    pub fn config_file(&self) -> PathBuf {
        self.directory().join("truemirror.toml")
    }

    /// Process id while it runs.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// The log so far, over all starts.
    pub fn log(&self) -> Vec<String> {
        self.log.lock().unwrap().clone()
    }

    /// Log lines that contain all of `words`.
    pub fn log_lines_with(&self, words: &[&str]) -> Vec<String> {
        let mut lines = self.log();
        lines.retain(|line| words.iter().all(|word| line.contains(word)));
        lines
    }

    /// Waits for a log line that contains all of `words`.
    pub async fn wait_logged(&self, words: &[&str]) {
        poll_until(&format!("a log line with {words:?}"), async || {
            (!self.log_lines_with(words).is_empty())
                .then_some(())
                .ok_or_else(|| format!("{:#?}", self.warnings()))
        })
        .await;
    }

    /// Fails if a line has this code, field or phrase.
    #[track_caller]
    pub fn assert_never_logged(&self, words: &str) {
        assert_eq!(self.log_lines_with(&[known(words)]), [""; 0]);
    }

    /// Fails if a partition has become FAILED. Only such a line says when it is retried.
    #[track_caller]
    pub fn assert_no_partition_failed(&self) {
        assert_eq!(
            self.log_lines_with(&["partition=", known("retry_in")]),
            [""; 0]
        );
    }

    /// The warnings and errors so far, except those that are expected while a new cluster has no
    /// group coordinator yet, or when brokers and processes stall for seconds on a busy machine.
    pub fn warnings(&self) -> Vec<String> {
        const WITH_REASON: [&str; 3] = [
            "cannot join the group",
            "the outcome of a state change is unknown",
            "were not released in time",
        ];
        let mut lines = self.log();
        lines.retain(|line| line.contains("WARN") || line.contains("ERROR"));
        lines.retain(|line| !WITH_REASON.iter().any(|words| line.contains(words)));
        lines
    }

    /// Kills it without a chance to clean up (SIGKILL).
    pub fn kill(&mut self) {
        process::kill_and_reap(&mut self.child.take().expect("the daemon runs"));
        self.read_to_the_end();
    }

    /// Sends SIGTERM and waits until the daemon exits.
    pub async fn terminate(&mut self) -> ExitStatus {
        process::signal(self.pid().expect("the daemon runs"), "TERM");
        self.wait_for_exit().await
    }

    /// Waits until it exits, without sending a signal.
    pub async fn wait_for_exit(&mut self) -> ExitStatus {
        let mut child = self.child.take().expect("the daemon runs");
        let ended = process::wait_for_exit(&mut child).await;
        process::kill_and_reap(&mut child);
        self.read_to_the_end();
        ended.unwrap_or_else(|| panic!("the daemon did not end within {HANG:?}"))
    }

    /// Waits until all output of the exited process is in the log.
    fn read_to_the_end(&mut self) {
        for follower in self.followers.drain(..) {
            let _what_it_read_is_there = follower.join();
        }
    }

    /// The address of its HTTP interface, from the log line `http listening` with `addr=`, and
    /// waits for that line.
    pub async fn http_addr(&mut self) -> SocketAddr {
        self.addr_of("http listening").await
    }

    /// The address in the `addr=` field of the last log line with `words` since this start; waits
    /// for it.
    pub async fn addr_of(&mut self, words: &str) -> SocketAddr {
        poll_until(words, async || {
            self.assert_alive();
            let log = self.log();
            let start = log
                .iter()
                .rposition(|line| line.starts_with(START_MARK))
                .unwrap_or(0);
            let field = log[start..]
                .iter()
                .rev()
                .find(|line| line.contains(words))
                .and_then(|line| line.split("addr=").nth(1))
                .ok_or("not logged yet")?;
            let text = field.split_whitespace().next().unwrap_or_default();
            text.trim_matches('"')
                .parse()
                .map_err(|error| format!("{text:?}: {error}"))
        })
        .await
    }

    /// GET of a path: HTTP status and body.
    pub async fn get(&mut self, path: &str) -> Result<(u16, String), String> {
        let (head, body) = self.get_as("", path).await?;
        let code = head.split(' ').nth(1).and_then(|code| code.parse().ok());
        let code = code.ok_or_else(|| format!("no status: {head:?}"))?;
        Ok((code, body))
    }

    /// GET of a path with additional headers, each with its line ending. Returns the response's
    /// head and body.
    pub async fn get_as(&mut self, headers: &str, path: &str) -> Result<(String, String), String> {
        let address = self.http_addr().await;
        let headers = headers.to_owned();
        let path = path.to_owned();
        let answer = move || get(address, &headers, &path).map_err(|error| error.to_string());
        tokio::task::spawn_blocking(answer).await.unwrap()
    }

    /// What `/api/v1/status` says.
    pub async fn status(&mut self) -> Result<Value, String> {
        let (code, body) = self.get("/api/v1/status").await?;
        if code != 200 {
            return Err(format!("HTTP {code}: {body}"));
        }
        serde_json::from_str(&body).map_err(|error| format!("{error}: {body}"))
    }

    /// The text of `/metrics`.
    pub async fn metrics(&mut self) -> Result<String, String> {
        match self.get("/metrics").await? {
            (200, body) => Ok(body),
            (code, body) => Err(format!("HTTP {code}: {body}")),
        }
    }

    /// The value of the series that matches the name and all given labels. Panics if none or
    /// several match.
    pub async fn metric(&mut self, name: &str, labels: &[(&str, &str)]) -> f64 {
        let text = self.metrics().await.unwrap();
        let found = series(&text, name, labels);
        match found.as_slice() {
            [value] => *value,
            _ => panic!("{} series {name} {labels:?} in:\n{text}", found.len()),
        }
    }

    /// Waits until the only matching series has this value. Gauges are updated later than the
    /// status and the log.
    pub async fn wait_metric(&mut self, name: &str, labels: &[(&str, &str)], wanted: f64) {
        eventually!(
            &format!("{name} is {wanted}"),
            [found = series(&self.metrics().await?, name, labels)],
            found == [wanted]
        );
    }

    /// The sum of all matching series, 0 if there are none.
    pub async fn metric_sum(&mut self, name: &str, labels: &[(&str, &str)]) -> f64 {
        let text = self.metrics().await.unwrap();
        series(&text, name, labels).iter().sum()
    }

    /// Asks for the status until `fits` is true of it, and returns it.
    pub async fn wait_until(&mut self, what: &str, fits: impl Fn(&Value) -> bool) -> Value {
        poll_until(what, async || {
            let status = self.status().await?;
            if fits(&status) {
                Ok(status)
            } else {
                Err(status.to_string())
            }
        })
        .await
    }

    fn directory(&self) -> &Path {
        self.directory.as_ref().expect("taken by drop only").path()
    }

    /// Panics with the end of the log if the daemon has exited unexpectedly.
    fn assert_alive(&mut self) {
        let Some(child) = &mut self.child else {
            panic!("the daemon does not run");
        };
        if let Some(status) = child.try_wait().unwrap() {
            let log = self.log();
            panic!(
                "the daemon ended with {}:\n{}",
                process::describe_exit(status),
                log[log.len().saturating_sub(30)..].join("\n")
            );
        }
    }

    fn launch(&mut self, program: &str) {
        self.log
            .lock()
            .unwrap()
            .push(format!("{START_MARK} {:?}", self.arguments));
        let mut child = process::spawn(
            program,
            &self.arguments,
            Stdio::piped(),
            Stdio::piped(),
            &self.environment,
        );
        let file = self.directory().join("truemirror.log");
        self.followers = vec![
            self.follow(child.stdout.take().unwrap(), &file),
            self.follow(child.stderr.take().unwrap(), &file),
        ];
        self.child = Some(child);
    }

    /// Copies an output to the file and to memory, on a thread that ends with the daemon.
    fn follow(&self, output: impl Read + Send + 'static, file: &Path) -> JoinHandle<()> {
        let log = Arc::clone(&self.log);
        let mut file = std::fs::File::options()
            .create(true)
            .append(true)
            .open(file)
            .unwrap();
        std::thread::Builder::new()
            .name("daemon log".into())
            .spawn(move || {
                for line in BufReader::new(output).lines().map_while(Result::ok) {
                    let _memory_has_it = writeln!(file, "{line}");
                    log.lock().unwrap().push(line);
                }
            })
            .unwrap()
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            process::kill_and_reap(&mut child);
            self.read_to_the_end();
        }
        if std::thread::panicking() {
            let kept = self.directory.take().map(TempDir::keep);
            let log = self.log.lock().unwrap_or_else(|error| error.into_inner());
            eprintln!(
                "daemon: configuration and log kept in {kept:?}; its last lines:\n{}",
                log[log.len().saturating_sub(40)..].join("\n")
            );
        }
    }
}

/// The program under test: `TRUEMIRROR_TEST_DAEMON`, or the build of the tests.
pub fn program() -> String {
    let own = || env!("CARGO_BIN_EXE_truemirror").to_owned();
    std::env::var("TRUEMIRROR_TEST_DAEMON").unwrap_or_else(|_| own())
}

/// The signal that ended a process, if one did.
pub fn signal_of(status: ExitStatus) -> Option<i32> {
    status.signal()
}

/// Values of the series of a Prometheus text that have this name and all these labels.
pub fn series(text: &str, name: &str, labels: &[(&str, &str)]) -> Vec<f64> {
    let fits = |line: &&str| {
        let own_name = line.split(['{', ' ']).next();
        own_name == Some(name)
            && labels
                .iter()
                .all(|(key, value)| has_label(line, key, value))
    };
    text.lines()
        .filter(fits)
        .filter_map(|line| line.rsplit(' ').next()?.parse().ok())
        .collect()
}

fn has_label(line: &str, key: &str, value: &str) -> bool {
    let label = format!("{key}=\"{value}\"");
    line.match_indices(&label).any(|(at, _)| {
        line[..at]
            .chars()
            .next_back()
            .is_some_and(|before| matches!(before, '{' | ','))
    })
}

/// Returns the head and the body. Uses HTTP/1.0, so that the response is neither chunked nor kept
/// alive.
pub fn get(address: SocketAddr, headers: &str, path: &str) -> std::io::Result<(String, String)> {
    let wait = Duration::from_secs(30);
    let mut connection = TcpStream::connect_timeout(&address, wait)?;
    connection.set_read_timeout(Some(wait))?;
    connection.set_write_timeout(Some(wait))?;
    write!(
        connection,
        "GET {path} HTTP/1.0\r\nHost: {address}\r\n{headers}Connection: close\r\n\r\n"
    )?;
    let mut answer = String::new();
    connection.read_to_string(&mut answer)?;
    let (head, body) = answer
        .split_once("\r\n\r\n")
        .ok_or_else(|| std::io::Error::other(format!("not HTTP: {answer:?}")))?;
    Ok((head.into(), body.into()))
}

const START_MARK: &str = "---- start";

/// The environment of a daemon that logs a line for each partition: any `debug` level disables the
/// summarizing of bursts.
pub const ALL_LINES: &[(&str, &str)] = &[("RUST_LOG", "info,tests=debug")];

/// For a check that the program has not printed a code, a log field or a phrase. Fails if the
/// program does not contain these words at all, because the check would then always pass.
#[track_caller]
pub fn known(words: &str) -> &str {
    let search = Command::new("grep")
        .args(["-qaF", "--", words, &program()])
        .status();
    assert!(
        search.unwrap().success(),
        "truemirror no longer prints {words:?}"
    );
    words
}
