//! The test fixture (*stage*) for situations: two simulated clusters, configuration files,
//! truemirror processes, and transcripts of the commands that were run.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use truemirror_app::Daemon;
use truemirror_config::Config;
use truemirror_domain::reasons::Code;
use truemirror_domain::types::{Codec, TopicPartition};
use truemirror_host::simulated::Terminal;
use truemirror_http::ActiveSource;
use truemirror_metrics::Metrics;
use truemirror_wire::encode::{BatchOptions, encode_batch};
use truemirror_wire::records::Record;

use super::commands::{self, Printed};
use super::masks::masked;
use crate::insisting::switch_to_abort;
use crate::kafka::log::Log;
use crate::kafka::{Commit, Configs, Kafka};
use crate::network;

/// Each step of a situation begins at a multiple of this time. So a step that becomes faster or
/// slower does not change which periodic jobs have run before a later step.
const STEP: Duration = Duration::from_secs(60);

/// Where a process or a command runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Host {
    pub(super) file: &'static str,
    /// The value of `--site`. It says which cluster the process runs next to, if both directions of
    /// mirroring share one configuration file.
    pub(super) site: Option<&'static str>,
}

#[derive(Debug, Default)]
pub(super) struct Transcripts {
    pub(super) text: String,
    pub(super) json: String,
}

/// A callback that runs before each command whose output is added to the transcript.
pub(super) type Hook =
    for<'s> fn(&'s Stage, Host, &'s str) -> Pin<Box<dyn Future<Output = ()> + 's>>;

pub(super) struct Stage {
    pub(super) east: Kafka,
    pub(super) west: Kafka,
    pub(super) before_record: Option<Hook>,
    directory: TempDir,
    /// Dropping a process kills it.
    processes: BTreeMap<Host, JoinSet<()>>,
    metrics: BTreeMap<Host, Metrics>,
    /// Each process sets its entry once it has started.
    active_sources: BTreeMap<Host, Arc<OnceLock<ActiveSource>>>,
    step_began: Instant,
    transcripts: Transcripts,
}

impl Stage {
    /// Creates the clusters. `east` has the topics `orders` and `invoices`, and the group
    /// `billing`. `west` is empty.
    pub(super) fn with_brokers(brokers: i32) -> Self {
        let east = Kafka::new("east", 9_092, brokers);
        let west = Kafka::new("west", 9_093, brokers);
        for cluster in [&east, &west] {
            cluster.state().add_authorizer();
        }

        east.state().create_topic("orders", 2, Configs::new());
        east.state().create_topic("invoices", 1, Configs::new());
        produce(&east, "orders", 100);
        produce(&east, "invoices", 40);
        let commit = Commit {
            offset: 40,
            ..Commit::default()
        };
        east.state().group("billing").offsets = [(TopicPartition::new("orders", 0), commit)].into();

        Self {
            east,
            west,
            before_record: None,
            directory: tempfile::tempdir().unwrap(),
            processes: BTreeMap::new(),
            metrics: BTreeMap::new(),
            active_sources: BTreeMap::new(),
            step_began: Instant::now(),
            transcripts: Transcripts::default(),
        }
    }

    pub(super) fn into_transcripts(self) -> Transcripts {
        self.transcripts
    }

    fn path_of(&self, host: Host) -> String {
        self.directory.path().join(host.file).display().to_string()
    }

    pub(super) fn configure(&self, host: Host, text: &str) {
        std::fs::write(self.path_of(host), text).unwrap();
    }

    pub(super) fn append_to_configuration(&self, host: Host, line: &str) {
        self.configure(
            host,
            &(std::fs::read_to_string(self.path_of(host)).unwrap() + line),
        );
    }

    pub(super) fn edit_configuration(&self, host: Host, old: &str, new: &str) {
        let text = std::fs::read_to_string(self.path_of(host)).unwrap();
        assert!(text.contains(old), "the configuration has no {old}");
        self.configure(host, &text.replace(old, new));
    }

    /// Starts a process on `host`, and lets it settle. Kills the earlier process of this host
    /// first, if there is one.
    pub(super) async fn start(&mut self, host: Host) {
        self.start_together(&[host]).await;
    }

    pub(super) async fn start_together(&mut self, hosts: &[Host]) {
        for host in hosts {
            self.spawn(*host).await;
        }
        self.settle().await;
    }

    async fn spawn(&mut self, host: Host) {
        self.active_sources.remove(&host);
        if self.processes.remove(&host).is_some() {
            // The clock moves only when no task can run, so the old process has closed its ports.
            sleep(Duration::from_millis(1)).await;
        }
        tokio::task::yield_now().await;
        let config = Config::load(self.path_of(host).as_ref(), host.site);
        let config = config.unwrap_or_else(|errors| panic!("{errors}"));
        let metrics = Metrics::new("0").unwrap();
        self.metrics.insert(host, metrics.clone());
        let active_source = Arc::new(OnceLock::new());
        self.active_sources.insert(host, Arc::clone(&active_source));

        self.processes.entry(host).or_default().spawn(async move {
            network::place(tokio::task::id(), config.listener.bind.port());
            let mut daemon = Daemon::start(&config, &metrics).await.unwrap();
            active_source.get_or_init(|| daemon.active_source());
            let ended = daemon.parts.join_next().await;
            panic!("the process of {host:?} has ended: {ended:?}");
        });
    }

    /// The handler of `/api/v1/active` in a running process.
    pub(super) fn active_source(&self, host: Host) -> ActiveSource {
        Arc::clone(self.active_sources[&host].get().unwrap())
    }

    /// Returns the value of the first series whose line starts with `name`.
    pub(super) fn metric(&self, host: Host, name: &str) -> f64 {
        let text = self.metrics[&host].text().unwrap();
        let line = text.lines().find(|line| line.starts_with(name)).unwrap();
        line.rsplit(' ').next().unwrap().parse().unwrap()
    }

    pub(super) fn metric_series(&self, host: Host) -> Vec<String> {
        let text = self.metrics[&host].text().unwrap();
        let samples = text.lines().filter(|line| !line.starts_with('#'));
        samples
            .map(|line| line.rsplit_once(' ').unwrap().0.to_owned())
            .collect()
    }

    pub(super) async fn kill(&mut self, host: Host) {
        self.kill_unnoticed(host).await;
        self.settle().await;
    }

    /// Kills a process and returns at once, while the Kafka group of truemirror's processes still
    /// counts it as a member.
    pub(super) async fn kill_unnoticed(&mut self, host: Host) {
        self.active_sources.remove(&host);
        self.processes.remove(&host).unwrap().shutdown().await;
    }

    /// Gives the processes at least one whole step of simulated time to react.
    pub(super) async fn settle(&mut self) {
        self.next_step().await;
        self.next_step().await;
    }

    async fn next_step(&mut self) {
        while self.step_began <= Instant::now() {
            self.step_began += STEP;
        }
        sleep_until(self.step_began).await;
    }

    /// Runs a command that sets up the situation and must succeed. Its output is not stored.
    pub(super) async fn operate(&mut self, host: Host, command: &str) {
        let printed = self.insist(host, command).await;
        assert_eq!(printed.exit_code, 0, "{command}: {printed:?}");
        self.settle().await;
    }

    /// Runs a command that must exit with this code and print these words.
    pub(super) async fn expect(&self, host: Host, command: &str, exit_code: u8, words: &str) {
        let printed = self.insist(host, command).await;
        let text = printed.stdout + &printed.stderr;
        assert!(
            printed.exit_code == exit_code && text.contains(words),
            "{command} exits with {}:\n{text}",
            printed.exit_code
        );
    }

    /// True if `status` reports a problem or note with this code.
    pub(super) async fn has_finding(&self, host: Host, code: &str) -> bool {
        assert!(Code::from_name(code).is_some(), "unknown code {code}");
        let status = self.run(host, "status --json").await;
        status.stdout.contains(&format!(r#""code": "{code}""#))
    }

    /// Runs a command, and adds its output to the text transcript.
    pub(super) async fn record(&mut self, host: Host, command: &str) {
        // Brokers that have just been started must begin to listen first.
        tokio::task::yield_now().await;
        if let Some(hook) = self.before_record {
            hook(self, host, command).await;
        }

        let entry = self.transcribe(host, command).await;
        self.transcripts.text += &entry;
    }

    /// Like `record`, and also runs the command with `--json` for the JSON transcript.
    pub(super) async fn record_with_json(&mut self, host: Host, command: &str) {
        self.record(host, command).await;
        let entry = self.transcribe(host, &format!("{command} --json")).await;
        self.transcripts.json += &entry;
    }

    pub(super) async fn run(&self, host: Host, command: &str) -> Printed {
        commands::run(&arguments(command, &self.path_of(host), host.site)).await
    }

    /// For the next ten minutes, a failover to west is then allowed although east is healthy.
    pub(super) async fn abort_a_switch(&self, host: Host) {
        let switch = "switch --to west --yes --timeout 1ms";
        self.expect(host, switch, 1, "timed out").await;
    }

    /// Like `run`, but a failover also takes place beside a healthy source.
    pub(super) async fn insist(&self, host: Host, command: &str) -> Printed {
        let printed = self.run(host, command).await;
        let Some(switch) = switch_to_abort(command, &printed.stderr) else {
            return printed;
        };
        self.run(host, &switch).await;
        self.run(host, command).await
    }

    /// Runs a command at a terminal. When it asks, `meanwhile` runs, and returns the answer.
    pub(super) async fn run_with_prompt(
        &self,
        host: Host,
        command: &str,
        meanwhile: impl AsyncFnOnce() -> &'static str,
    ) -> Printed {
        let terminal = Terminal::with_keyboard();
        let path = self.path_of(host);
        let arguments = arguments(command, &path, host.site);
        let mut running = Box::pin(commands::run_on(&terminal, &arguments));
        tokio::select! {
            printed = &mut running => panic!("{command} has not asked: {printed:?}"),
            () = terminal.until_prompt() => {}
        }

        terminal.type_line(Box::pin(meanwhile()).await);
        running.await
    }

    async fn transcribe(&mut self, host: Host, command: &str) -> String {
        let printed = self.run(host, command).await;
        self.next_step().await;

        let line = arguments(command, host.file, host.site).join(" ");
        let mut entry = format!("$ truemirror {line}\n{}", printed.stdout);
        if !printed.stderr.is_empty() {
            entry += &format!("[standard error]\n{}", printed.stderr);
        }
        entry += &format!("[exit code {}]\n\n", printed.exit_code);

        masked(&entry.replace(&self.path_of(host), host.file))
    }
}

fn arguments<'a>(command: &'a str, file: &'a str, site: Option<&'a str>) -> Vec<&'a str> {
    let mut arguments: Vec<&str> = command.split(' ').collect();
    arguments.extend(["--config", file]);
    if let Some(site) = site {
        arguments.extend(["--site", site]);
    }
    arguments
}

/// Appends a batch to partition 0. Records of different clusters are never equal.
pub(super) fn produce(cluster: &Kafka, topic: &str, count: i64) {
    produce_to(cluster, topic, 0, count);
}

/// Appends a batch to a partition. Every batch uses the same keys.
pub(super) fn produce_to(cluster: &Kafka, topic: &str, partition: i32, count: i64) {
    cluster.change(|state| {
        let record = |offset| Record {
            offset,
            timestamp: state.now_ms(),
            key: Some(format!("key {offset}").into()),
            value: Some(format!("written on {}", state.name).into()),
            headers: Vec::new(),
        };
        let records: Vec<Record> = (0..count).map(record).collect();

        let batch = encode_batch(&records, 0, &BatchOptions::plain(Codec::None)).unwrap();
        let log = &mut state.partition(topic, partition).unwrap().log;
        log.append(&batch);
    });
}

/// A snapshot of partition 0.
pub(super) fn log_of(cluster: &Kafka, topic: &str) -> Log {
    cluster.state().partition(topic, 0).unwrap().log.clone()
}

/// Deletes the records of partition 0 below `end`, as retention would.
pub(super) fn expire(cluster: &Kafka, topic: &str, end: i64) {
    cluster.change(|state| state.partition(topic, 0).unwrap().log.expire(end));
}
