//! A fixture for the switch tests: two clusters with authorizers, and a pair of mirrors between
//! them, one in each direction. Neither truemirror nor the applications are superusers.

use std::panic::AssertUnwindSafe;
use std::process::Child;
use std::time::Duration;

use futures::FutureExt;
use rdkafka::ClientConfig;
use tempfile::NamedTempFile;

use super::Site;
use crate::security::acls::{self, ALL, ALLOW, CLUSTER, GROUP, LITERAL, TOPIC, TRANSACTIONAL_ID};
use crate::security::connections::secured;
use crate::support::daemon::{Daemon, program};
use crate::support::kafka::{ClusterOptions, KafkaCluster};
use crate::support::operate::{operate, text};
use crate::support::poll_until;
use crate::support::process::{self, free_port};
use crate::support::producer::{Producer, ProducerOptions};
use crate::support::security::{PASSWORD, secret_file, with_sasl};
use crate::support::settings::Settings;
use crate::support::status::count;

/// The credentials of the applications, as librdkafka settings.
const LOGIN: [(&str, &str); 4] = [
    ("security.protocol", "SASL_PLAINTEXT"),
    ("sasl.mechanism", "PLAIN"),
    ("sasl.username", "application"),
    ("sasl.password", PASSWORD),
];

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

/// The same credentials as Java client properties.
pub(super) fn java_login() -> [String; 3] {
    [
        "security.protocol=SASL_PLAINTEXT".to_owned(),
        "sasl.mechanism=PLAIN".to_owned(),
        format!("sasl.jaas.config={PLAIN} username=\"application\" password=\"{PASSWORD}\";"),
    ]
}

/// The options of a producer that authenticates as an application.
pub(crate) fn application() -> ProducerOptions {
    let extra = LOGIN.map(|(key, value)| (key.to_owned(), value.to_owned()));
    ProducerOptions {
        extra: extra.into(),
        ..ProducerOptions::default()
    }
}

/// Applications get no permission on the cluster resource. Otherwise the handover of a write fence
/// would mistake them for truemirror.
const OF_CLIENTS: [(i8, &str); 3] = [(TOPIC, "*"), (GROUP, "*"), (TRANSACTIONAL_ID, "*")];

async fn allow_all(cluster: &KafkaCluster, user: &str, resources: &[(i8, &str)]) {
    let rules: Vec<_> = resources
        .iter()
        .map(|&(kind, name)| acls::rule((kind, name, LITERAL), user, "*", ALL, ALLOW))
        .collect();
    acls::create(cluster, &rules).await;
}

impl Site {
    /// Starts a cluster on which truemirror authenticates with this protocol and has no permissions
    /// yet.
    async fn guarded(mirror: &'static str, options: ClusterOptions, protocol: &str) -> Self {
        let options = ClusterOptions {
            client_protocol: protocol.into(),
            application_listener: true,
            ..with_sasl(options)
        };
        let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        let users = format!("{PLAIN} user_application=\"{PASSWORD}\";");
        let options = options
            .with("authorizer.class.name", authorizer)
            .with("listener.name.application.sasl.enabled.mechanisms", "PLAIN")
            .with("listener.name.application.plain.sasl.jaas.config", &users);
        let site = Box::pin(Self::start(mirror, options)).await;
        allow_all(&site.kafka, "application", &OF_CLIENTS).await;
        site
    }

    /// The settings of an application's client.
    pub(super) fn client(&self) -> ClientConfig {
        let mut client = ClientConfig::new();
        client.set("bootstrap.servers", self.kafka.application_bootstrap());
        for (key, value) in LOGIN {
            client.set(key, value);
        }
        client
    }

    /// An application's producer.
    pub(crate) async fn producer(&self) -> Producer {
        Producer::new(&self.kafka.application_bootstrap(), &application()).await
    }

    async fn wait_mirroring(&mut self, partitions: usize) {
        let what = format!("{partitions} partitions of {} are MIRRORING", self.mirror);
        let all = |status: &serde_json::Value| count(status, "MIRRORING") == partitions;
        self.daemon().wait_until(&what, all).await;
    }

    /// The output of `describe`, without the middle of a long table.
    async fn described(&mut self) -> String {
        let mirror = self.mirror;
        let Some(daemon) = self.daemon.as_mut().filter(|one| one.pid().is_some()) else {
            return format!("{mirror} does not run");
        };
        let output = operate(daemon, &["describe", "--mirror", mirror]).await;
        let printed = text(&output.stdout) + &text(&output.stderr);
        let mut lines: Vec<&str> = printed.lines().collect();
        if lines.len() > 40 {
            lines.drain(20..lines.len() - 20);
        }
        format!("describe --mirror {mirror}:\n{}", lines.join("\n"))
    }
}

/// A running `truemirror switch`.
pub(crate) struct Switch {
    command: Child,
    output: NamedTempFile,
}

impl Switch {
    pub(crate) fn printed(&self) -> String {
        std::fs::read_to_string(self.output.path()).unwrap()
    }

    /// Whether the command has succeeded; `None` while it runs.
    pub(crate) fn outcome(&mut self) -> Option<bool> {
        let status = self.command.try_wait().unwrap()?;
        assert!(
            matches!(status.code(), Some(0 | 1)),
            "{status}: {}",
            self.printed()
        );
        Some(status.success())
    }

    /// Waits for the end of the command. True if it has succeeded.
    pub(crate) async fn succeeds(&mut self) -> bool {
        process::wait_for_exit(&mut self.command).await;
        let outcome = self.outcome();
        outcome.unwrap_or_else(|| panic!("switch does not end: {}", self.printed()))
    }
}

impl Drop for Switch {
    fn drop(&mut self) {
        process::kill_and_reap(&mut self.command);
        eprint!("{}", self.printed());
    }
}

pub(crate) struct Pair {
    /// The cluster of the applications.
    pub(crate) active: Site,
    pub(crate) passive: Site,
    /// The number of mirrored partitions.
    partitions: usize,
}

impl Pair {
    pub(super) async fn clusters(options: impl Fn(&str) -> ClusterOptions, protocol: &str) -> Self {
        let (active, passive) = tokio::join!(
            Site::guarded("us-to-eu", options("switch-eu"), protocol),
            Site::guarded("eu-to-us", options("switch-us"), protocol)
        );
        Self {
            active,
            passive,
            partitions: 0,
        }
    }

    /// Starts two clusters without TLS on which truemirror has all permissions. Also returns the
    /// security settings for them.
    pub(crate) async fn without_tls(options: impl Fn(&str) -> ClusterOptions) -> (Self, String) {
        let pair = Self::clusters(options, "SASL_PLAINTEXT").await;
        for site in [&pair.active, &pair.passive] {
            allow_all(&site.kafka, "mirror", &OF_CLIENTS).await;
            allow_all(&site.kafka, "mirror", &[(CLUSTER, "kafka-cluster")]).await;
        }
        let password = secret_file(pair.active.kafka.directory(), PASSWORD);
        let keys = format!(
            "protocol = \"SASL_PLAINTEXT\"\nsasl_mechanism = \"PLAIN\"\nusername = \"mirror\"\npassword_file = {password:?}\n"
        );
        (pair, keys)
    }

    /// The files of the mirror from the active cluster and of its pair. A command finds a restarted
    /// process at the same port.
    pub(crate) fn files(&self, include: &[&str], keys: &str) -> [String; 2] {
        let active = &self.active;
        let passive = &self.passive;
        [(active, passive), (passive, active)].map(|(from, to)| {
            let file = secured(&from.kafka, &to.kafka, include, keys)
                .set("mirror.name", to.mirror)
                .set("mirror.pair", from.mirror)
                .set("listener.bind", format!("127.0.0.1:{}", free_port()));
            // With this interval, consumer offsets arrive only if the switch syncs them.
            file + "[mirror.groups]\ninterval = \"10m\"\n"
        })
    }

    pub(crate) async fn mirror(&mut self, [forth, back]: &[String; 2], partitions: usize) {
        self.partitions = partitions;
        self.passive.daemon = Some(Daemon::start(forth));
        self.wait_mirroring().await;
        self.active.daemon = Some(Daemon::start(back));
        let back = self.active.daemon();
        poll_until("the pair is ready", async || {
            match back.get("/readyz").await? {
                (200, _) => Ok(()),
                (code, body) => Err(format!("{code}: {body}")),
            }
        })
        .await;
    }

    pub(crate) async fn wait_mirroring(&mut self) {
        self.passive.wait_mirroring(self.partitions).await;
    }

    /// Starts `switch --fence` to the passive cluster. Its output is printed when it is dropped.
    pub(crate) async fn switch(&mut self, more: &[&str]) -> Switch {
        let server = self.passive.daemon().addr_of("listener ready").await;
        let mirror = self.passive.mirror;
        let line = format!("switch --mirror {mirror} --all --yes --fence --server {server}");
        let words = line.split(' ').chain(more.iter().copied());
        let arguments: Vec<String> = words.map(str::to_owned).collect();
        let output = NamedTempFile::new().unwrap();

        let command = process::spawn_logged(&program(), &arguments, output.path());
        Switch { command, output }
    }

    /// After a switch: the clusters change their roles.
    pub(crate) fn turn(&mut self) {
        std::mem::swap(&mut self.active, &mut self.passive);
    }

    /// Runs a part of a test. If it fails or hangs, the message has the output of `describe` for
    /// both mirrors.
    pub(crate) async fn explained(&mut self, what: &str, part: impl AsyncFnOnce(&mut Self)) {
        const LIMIT: Duration = Duration::from_secs(240);
        let caught = AssertUnwindSafe(Box::pin(part(self))).catch_unwind();
        let fault = match tokio::time::timeout(LIMIT, caught).await {
            Ok(Ok(())) => return,
            Ok(Err(_)) => "failed, see above".to_owned(),
            Err(_) => format!("not within {LIMIT:?}"),
        };
        let forth = self.passive.described().await;
        let back = self.active.described().await;
        panic!("{what}: {fault}\n{forth}\n{back}");
    }
}
