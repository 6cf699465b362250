//! Runs the real truemirror processes of one mirror inside the end-to-end simulation. It generates
//! their configuration, starts and kills them, and runs CLI commands against them. `runbook`
//! decides what the operator does.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use serde_json::Value;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::{Instrument, debug, info, info_span};
use truemirror_app::Daemon;
use truemirror_cli::CommandLine;
use truemirror_cli::call::call;
use truemirror_cli::operate::OperateError;
use truemirror_config::Config;
use truemirror_domain::access::acls::AclRule;
use truemirror_host::simulated::{Output, Terminal};
use truemirror_metrics::Metrics;
use truemirror_preflight::check::{GrantFlags, GrantOptions, Sites, check, grants};
use truemirror_preflight::plan::plan;
use truemirror_preflight::survey;
use truemirror_readiness::Depth;

use crate::chance::{below, chance, one_of};
use crate::insisting::switch_to_abort;
use crate::kafka::Kafka;
use crate::network;

pub(super) const STATE_PARTITIONS: i32 = 2;

/// The name of the configuration file in messages.
const FILE: &str = "journey.toml";

/// Each deployment picks one of these as its `[mirror.groups]` settings. Half of them have none.
const GROUP_KEYS: [&str; 8] = [
    "",
    "",
    "",
    "",
    r#"interval = "2s", max_wait = "0s""#,
    r#"interval = "2s", max_wait = "5s""#,
    r#"interval = "2s", max_wait = "20s""#,
    r#"max_wait = "5s""#,
];

/// The settings of a mirror that the operator changes during a simulation.
#[derive(Clone, Copy, Debug)]
pub(super) struct Settings {
    pub(super) include: &'static str,
    pub(super) on_divergence: &'static str,
    /// Whether diverged records are saved to a separate topic before they are removed.
    pub(super) rescue: bool,
    /// The mirror names the mirror of the opposite direction as its `pair`.
    pub(super) has_pair: bool,
}

/// How well the hosts of a mirror reach its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Contact {
    Full,
    /// Some network paths are down.
    Partial,
    None,
}

#[derive(Debug)]
struct Process {
    port: u16,
    /// The tasks of the running process. Dropping them simulates a SIGKILL.
    running: Option<JoinSet<()>>,
    restart_at: Instant,
    /// The configuration file.
    file: watch::Sender<Option<Config>>,
}

impl Process {
    fn new(port: u16) -> Self {
        Self {
            port,
            running: None,
            restart_at: Instant::now(),
            file: watch::Sender::default(),
        }
    }
}

thread_local! {
    /// The parsed configurations, by their text. Without this cache, compiling their patterns would
    /// take a quarter of the run time of a simulation.
    static PARSED: RefCell<BTreeMap<String, Config>> = const { RefCell::new(BTreeMap::new()) };
}

#[derive(Debug)]
pub(super) struct Deployment {
    pub(super) name: String,
    pub(super) source: Kafka,
    pub(super) destination: Kafka,
    settings: Settings,
    /// While this is true, `supervise` starts the processes, and restarts them whenever they die.
    pub(super) is_installed: bool,
    /// The operator has stopped mirroring topics to make them writable, and has not started all of
    /// them again.
    pub(super) has_stopped_topics: bool,
    /// The ACLs of a write fence that have outlived the state topic of the destination.
    pub(super) forgotten_fence: BTreeSet<AclRule>,
    /// The value of `mirror.fill.method`, which selects how truemirror fills offsets that have no
    /// record. If it is set, `fill.threshold` is set to zero, so that the method applies even to
    /// the shortest range of such offsets.
    pub(super) fill_method: Option<&'static str>,
    /// Additional lines for the `[[mirror]]` table of the configuration file.
    pub(super) keys: String,
    /// The value of `mirror.acls.include`.
    pub(super) acls: Option<&'static str>,
    /// The name of a team whose deployment has its own group and state topic.
    pub(super) team: Option<&'static str>,
    pub(super) keep_deleted: Option<Duration>,
    /// The cluster that is active at the first start, if both directions of mirroring share one
    /// configuration file. It is the cluster that this file calls the source.
    pub(super) first_active: Option<String>,
    /// The value of `[mirror.groups]`.
    pub(super) groups: &'static str,
    refresh_interval: &'static str,
    processes: Vec<Process>,
    /// The index of the process that receives the next command. It is set when an error message has
    /// advised trying another process.
    next_listener: Rc<Cell<Option<usize>>>,
    /// The output of the commands, until the checks take it.
    pub(super) printed: Rc<RefCell<String>>,
}

impl Deployment {
    /// Creates a deployment whose processes use the ports from `first_port` on. Starts no process.
    pub(super) fn new(
        source: &Kafka,
        destination: &Kafka,
        settings: Settings,
        first_port: u16,
    ) -> Self {
        let count = if chance(15) { 2 } else { 1 };
        let from = source.state().name;
        let to = destination.state().name;
        Self {
            name: format!("{from}-to-{to}"),
            source: source.clone(),
            destination: destination.clone(),
            settings,
            is_installed: false,
            has_stopped_topics: false,
            forgotten_fence: BTreeSet::new(),
            fill_method: None,
            keys: String::new(),
            acls: None,
            team: None,
            keep_deleted: None,
            first_active: None,
            groups: one_of(&GROUP_KEYS),
            refresh_interval: one_of(&["2s", "5s", "5s", "30s"]),
            processes: (first_port..).take(count).map(Process::new).collect(),
            next_listener: Rc::default(),
            printed: Rc::default(),
        }
    }

    fn config(&self, port: u16) -> Config {
        let Self {
            name,
            keys,
            groups,
            refresh_interval,
            ..
        } = self;
        let Settings {
            include,
            on_divergence,
            rescue,
            has_pair,
        } = self.settings;

        let source = self.source.bootstrap_servers();
        let destination = self.destination.bootstrap_servers();
        let controller = self.destination.address();
        let takeover_port = port + 1_000;
        let from = self.source.state().name;
        let to = self.destination.state().name;
        let pair = if has_pair {
            format!(r#"pair = "{to}-to-{from}""#)
        } else {
            String::new()
        };
        let fill = match self.fill_method {
            Some(method) => format!(r#"fill = {{ method = "{method}", threshold = "0s" }}"#),
            None => String::new(),
        };

        let keep_deleted = self
            .keep_deleted
            .map(|time| format!("policy.keep_deleted = '{}s'", time.as_secs()))
            .unwrap_or_default();

        let acls = self
            .acls
            .map(|include| format!("acls.include = {include}"))
            .unwrap_or_default();
        let team = self
            .team
            .map(|team| format!("group.id = 'truemirror-{team}'\nstate.topic = '__{team}_state'"))
            .unwrap_or_default();
        // Without ACLs, nothing tells whose quotas they are, and the setting covers all of them.
        // The bystander's own mirror would sync those of its users.
        let syncs_quotas = self.acls.is_some() && self.team.is_none();

        let text = format!(
            r#"
            listener.bind = "127.0.0.1:{port}"
            group.member_id = "process-{port}"
            state.partitions = {STATE_PARTITIONS}
            {team}

            [destination]
            bootstrap_servers = {destination:?}
            takeover.controllers = ["{controller}"]
            takeover.broker_id = 900
            takeover.bind = "127.0.0.1:{takeover_port}"

            [[mirror]]
            name = "{name}"
            {pair}
            metadata_refresh_interval = "{refresh_interval}"
            source.bootstrap_servers = {source:?}
            topics.include = ["{include}"]
            groups = {{ {groups} }}
            quotas.sync = {syncs_quotas}
            {acls}
            {fill}
            {keys}
            {keep_deleted}
            policy.on_divergence = "{on_divergence}"
            policy.rescue = {rescue}
            "#
        );

        let parse = |text: &String| {
            Config::parse(FILE, text, None).unwrap_or_else(|errors| panic!("{errors}"))
        };
        let mut config =
            PARSED.with_borrow_mut(|parsed| parsed.entry(text).or_insert_with_key(parse).clone());
        config.first_active.clone_from(&self.first_active);
        config
    }

    /// Configures three processes, without starting them. Returns their ports, which also identify
    /// their hosts.
    pub(super) fn use_three_hosts(&mut self) -> [u16; 3] {
        let ports = [0, 1, 2].map(|place| self.processes[0].port + place);
        self.processes = ports.map(Process::new).into();
        ports
    }

    /// Returns the hosts of the processes. A host is identified by the port of its process.
    pub(super) fn hosts(&self) -> Vec<u16> {
        self.processes.iter().map(|process| process.port).collect()
    }

    pub(super) fn contact(&self) -> Contact {
        let ports = self.source.ports();
        let mut cuts = Vec::new();
        for host in self.hosts() {
            cuts.extend(ports.iter().map(|port| network::is_cut(host, *port)));
        }

        if !self.source.answers() || !cuts.contains(&false) {
            Contact::None
        } else if cuts.contains(&true) {
            Contact::Partial
        } else {
            Contact::Full
        }
    }

    /// Without `max_wait`, the log start offsets follow only after a quarter of an hour.
    pub(super) fn follows_starts_soon(&self) -> bool {
        self.groups.contains("max_wait")
    }

    pub(super) fn settings(&self) -> Settings {
        self.settings
    }

    /// Applies `change` to the settings, and rewrites the configuration file of each process.
    pub(super) fn configure(&mut self, change: impl FnOnce(&mut Settings)) {
        change(&mut self.settings);
        info!(mirror = self.name, ?self.settings, "the operator edits the configuration");
        for process in &self.processes {
            process.file.send_replace(Some(self.config(process.port)));
        }
    }

    /// Starts each process that is not running and whose downtime has passed.
    pub(super) fn supervise(&mut self) {
        for at in 0..self.processes.len() {
            let Process {
                port,
                running,
                restart_at,
                file,
            } = &self.processes[at];
            if self.is_installed && running.is_none() && *restart_at <= Instant::now() {
                info!(mirror = self.name, port, "a process starts");
                let running = run(self.config(*port), file.subscribe())
                    .instrument(info_span!("process", port));
                self.processes[at]
                    .running
                    .insert(JoinSet::new())
                    .spawn(running);
            }
        }
    }

    /// Kills one of the processes.
    pub(super) fn kill(&mut self, downtime: Duration) {
        let at = below(self.processes.len());
        self.kill_process(at, downtime);
    }

    pub(super) fn kill_all(&mut self) {
        for at in 0..self.processes.len() {
            self.kill_process(at, Duration::ZERO);
        }
    }

    fn kill_process(&mut self, at: usize, downtime: Duration) {
        let process = &mut self.processes[at];
        if process.running.take().is_some() {
            info!(
                mirror = self.name,
                process.port,
                ?downtime,
                "a process is killed"
            );
            // The tasks of the process need a moment to end and to close its ports.
            process.restart_at = Instant::now() + downtime + Duration::from_millis(10);
        }
    }

    /// Returns the rows of `truemirror plan --json`.
    pub(super) fn plan(&self) -> impl Future<Output = Vec<Value>> + use<> {
        let config = self.config(self.processes[0].port);
        let printed = Rc::clone(&self.printed);
        async move {
            let plan = plan(&config, None).await.unwrap().json();
            printed.borrow_mut().push_str(&plan);
            let mut plan: Value = serde_json::from_str(&plan).unwrap();
            serde_json::from_value(plan["rows"].take()).unwrap()
        }
    }

    /// Returns the output of `check --verbose`.
    pub(super) fn check(&self) -> impl Future<Output = String> + use<> {
        let sites = Sites::load(self.config(self.processes[0].port), FILE.as_ref()).unwrap();
        async move { check(&sites, &GrantFlags::default()).await.to_string() }
    }

    /// Returns the script of `check --grants`.
    pub(super) fn grants(&self) -> impl Future<Output = String> + use<> {
        let config = self.config(self.processes[0].port);
        let options = GrantOptions::new(&GrantFlags::default(), None);
        async move { grants(&config, &options).await.script }
    }

    /// Returns the verdicts that `status --json` prints when no process responds. The command then
    /// reads the clusters itself, using the configuration file.
    pub(super) fn verdicts_without_process(&self) -> impl Future<Output = Vec<Value>> + use<> {
        let config = self.config(self.processes[0].port);
        async move {
            let time_limit = Duration::from_millis(1_500);
            let verdicts = survey::verdicts::of_file(&config, Depth::Lag, time_limit).await;
            let as_json = |verdict| serde_json::to_value(verdict).unwrap();
            verdicts.iter().map(as_json).collect()
        }
    }

    /// Runs a command for this mirror at one of its processes.
    pub(super) fn command(&self, words: &str) -> impl Future<Output = Outcome> + use<> {
        self.command_on(Terminal::default(), words)
    }

    pub(super) fn command_on(
        &self,
        terminal: Terminal,
        words: &str,
    ) -> impl Future<Output = Outcome> + use<> {
        let count = self.processes.len();
        let next = Rc::clone(&self.next_listener);
        let printed = Rc::clone(&self.printed);
        let random = below(count);
        let place = next.take().unwrap_or(random) % count;
        let port = self.processes[place].port;
        let line = format!(
            "truemirror {words} --mirror {} --server 127.0.0.1:{port}",
            self.name
        );

        async move {
            let mut result = terminal.run(run_line(&line)).await;
            if let Err(refusal) = &result
                && let Some(switch) = switch_to_abort(&line, &refusal.to_string())
            {
                let switch = format!("truemirror {switch}");
                let aborted = Terminal::default().run(run_line(&switch)).await;
                info!(switch, ?aborted, "the operator insists on a failover");
                result = terminal.run(run_line(&line)).await;
            }

            let output = terminal.text(Output::Stdout);
            let errors = terminal.text(Output::Stderr);
            let error = result
                .as_ref()
                .err()
                .map(ToString::to_string)
                .unwrap_or_default();
            let advises_other = error.contains("select one with --server");
            next.set(advises_other.then_some(place + 1));

            let transcript = format!("{line}\n{output}{errors}{error}");
            if line.contains("describe") || line.contains("status") {
                debug!("{transcript}");
            } else {
                info!("{transcript}");
            }
            printed.borrow_mut().extend([&transcript, "\n"]);
            Outcome {
                result,
                output,
                errors,
            }
        }
    }
}

async fn run_line(line: &str) -> Result<u8, OperateError> {
    let command = CommandLine::read(line.split(' ')).unwrap().command;
    call(command, line.split(' ').nth(1).unwrap()).await
}

/// The result and the output of a finished command.
#[derive(Debug)]
pub(super) struct Outcome {
    /// The exit code, or the error that ends the command.
    pub(super) result: Result<u8, OperateError>,
    pub(super) output: String,
    /// Standard error.
    pub(super) errors: String,
}

impl Outcome {
    /// True for the exit code 0.
    pub(super) fn is_done(&self) -> bool {
        matches!(self.result, Ok(0))
    }
}

async fn run(config: Config, mut file: watch::Receiver<Option<Config>>) {
    network::place(tokio::task::id(), config.listener.bind.port());
    let metrics = Metrics::new("0").unwrap();
    let mut daemon = Daemon::start(&config, &metrics).await.unwrap();
    loop {
        tokio::select! {
            ended = daemon.parts.join_next() => panic!("a process ends by itself: {ended:?}"),
            Ok(()) = file.changed() => {
                let edited = file.borrow().clone().unwrap();
                daemon.configs.send(edited).await.unwrap();
            }
        }
    }
}
