//! Tests truemirror as an ordinary user on clusters with TLS, SASL and an authorizer.
//! `check --grants` must print every permission that is needed, and topic configs, quotas, consumer
//! offsets and ACLs must stay in sync through kills and outages.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::configs::quotas::{self, set_quota, wait_quotas};
use crate::configs::topic_configs::{set, wait_has};
use crate::eventually;
use crate::failback::rescue::{rescue_topics, restored};
use crate::security::acls::{self, Rule};
use crate::security::connections;
use crate::support::daemon::{Daemon, SHORT_SESSION, config, member};
use crate::support::groups::{commit, wait_offset};
use crate::support::kafka::{KafkaCluster, shared_pair, unique};
use crate::support::operate::{check, done, offline};
use crate::support::poll_until;
use crate::support::producer::records;
use crate::support::security::{
    PASSWORD, TestCa, add_scram_user, secret_file, with_sasl, with_tls,
};
use crate::support::settings::Settings;
use crate::support::shell::{admin_file, paste_as_super_user};
use crate::support::status::{scaled, wait_mirrored};
use crate::support::steps::{
    approve_repair, arrives, grow, produce, stop_and_time, wait_in, wait_mirroring,
};

const TOPICS: usize = 3;
const USERS: usize = 5;
const GROUPS: usize = 5;

/// The source's data other than records, which the destination must get too.
struct SourceMetadata {
    /// Part of every name.
    id: String,
    /// The ACLs that this test has created on the source.
    rules: Vec<Rule>,
    round: i64,
}

impl SourceMetadata {
    fn new() -> Self {
        Self {
            id: unique("jobs"),
            rules: Vec::new(),
            round: 0,
        }
    }

    fn names<'n>(&'n self, kind: &'n str, count: usize) -> impl Iterator<Item = String> + 'n {
        (0..count).map(move |n| format!("{}-{kind}-{n}", self.id))
    }

    fn topics(&self) -> Vec<String> {
        self.names("topic", TOPICS).collect()
    }

    /// Changes everything, so that each sync job has something to set, remove or advance.
    async fn change(&mut self, source: &KafkaCluster) {
        self.round += 1;
        let round = self.round;
        let value = (3_600_000 + round).to_string();
        for topic in self.topics() {
            let is_set = Some(&*value).filter(|_| round % 2 == 1);
            let entries = [("segment.ms", Some(&*value)), ("flush.messages", is_set)];
            set(source, &topic, &entries).await;
        }
        for user in self.names("user", USERS) {
            let rate = Some(1e6 + round as f64);
            set_quota(source, ("user", &user), "producer_byte_rate", rate).await;
        }
        let topic = &self.topics()[0];
        for group in self.names("group", GROUPS) {
            commit(source, &group, &[(topic, 0, round)], "").await;
        }
        let users = self.names("user", USERS);
        let rules: Vec<Rule> = users
            .map(|user| acls::read(&format!("{topic}-{round}"), &user))
            .collect();
        acls::create(source, &rules).await;
        for old in std::mem::replace(&mut self.rules, rules) {
            acls::delete(source, Some(&old)).await;
        }
    }

    /// Waits until the destination has it all.
    async fn is_there(&self, destination: &KafkaCluster) {
        let value = (3_600_000 + self.round).to_string();
        let flush = match self.round % 2 {
            1 => &value,
            _ => "9223372036854775807",
        };
        for topic in self.topics() {
            let wanted = [("segment.ms", &*value), ("flush.messages", flush)];
            wait_has(destination, &topic, &wanted).await;
        }
        for user in self.names("user", USERS) {
            let wanted = [("producer_byte_rate", 1e6 + self.round as f64)];
            wait_quotas(destination, ("user", &user), &wanted).await;
        }
        let topic = &self.topics()[0];
        for group in self.names("group", GROUPS) {
            wait_offset(destination, &group, topic, self.round).await;
        }
        let wanted: BTreeSet<Rule> = self.rules.iter().cloned().collect();
        poll_until("exactly the source's rules are there", async || {
            let mut found = acls::all(destination).await;
            found.retain(|rule| rule.3.contains(&self.id));
            (found == wanted)
                .then_some(())
                .ok_or_else(|| format!("{found:#?}"))
        })
        .await;
    }
}

/// Waits until `check` finds nothing, and prints no script.
async fn wait_until_check_passes(file: &Path) {
    poll_until("check is content", async || {
        let (code, printed) = check(file, &["--json"]).await;
        let report: Value = serde_json::from_str(&printed).unwrap();
        let mut rows = report["rows"].as_array().unwrap().iter();
        if rows.any(|row| row["result"] != "OK") {
            return Err(printed);
        }
        assert_eq!(code, Some(0), "{printed}");
        assert_eq!(report["grants"], json!([]), "{printed}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_printed_grants_are_enough_for_mirroring_and_failback() {
    let lent = acls::guarded_pair().await;
    // Only this cluster requires authentication.
    let guarded = lent.destination;
    let open = lent.source;
    let topic = unique("pasted");
    let group = unique("pasted-group");
    guarded.create_topic(&topic, 1, 1, &[]).await;
    produce(guarded, &topic, 0, &records(1, 10)).await;
    let password = secret_file(guarded.directory(), PASSWORD);
    let extra = format!(
        "[mirror.groups]\ninterval = \"200ms\"\n[mirror.source.security]\nprotocol = \"SASL_PLAINTEXT\"\nsasl_mechanism = \"PLAIN\"\n\
         username = \"mirror\"\npassword_file = {password:?}\n"
    );
    let text = config(&guarded.bootstrap(), &open.bootstrap(), &[&topic], &extra);
    let mut forth = Daemon::start(&text);
    let file = forth.config_file();

    // truemirror sees no topic yet. The other cluster lacks nothing, and gets no script.
    let (_, table) = check(&file, &["--for", "failback"]).await;
    let only = ["--grants", "--side", "source", "--for", "failback"];
    let (code, script) = check(&file, &only).await;
    assert_eq!(code, Some(0), "{script}");
    assert!(table.contains("no topic matches"), "{table}");
    assert!(table.contains(&script), "{script} in {table}");
    assert_eq!(table.matches("# Run these commands").count(), 1, "{table}");
    let (_, short) = offline("check", &file, &["--for", "failback"]).await;
    let command = format!(
        "{} --admin-config {} | sh -e\n",
        only.join(" "),
        admin_file(guarded)
    );
    assert_eq!(short.matches(&command).count(), 1, "{short}");
    assert!(
        short.contains("User:mirror is missing permissions on topics"),
        "{short}"
    );
    let [warnings, failures] = ["WARN  ", "FAIL  "].map(|start| short.matches(start).count());
    let summary = format!(" {warnings} WARN, {failures} FAIL");
    assert!(short.contains(&summary), "{short}");

    paste_as_super_user(&script, &[guarded]).await;
    wait_mirrored(&mut forth, &topic, 0).await;
    arrives(guarded, open, &[&topic]).await;
    stop_and_time(&mut forth, &topic, 1).await;

    // Both clusters get records of their own, so the failback rescues records, and deletes and
    // recreates the topic.
    produce(guarded, &topic, 0, &records(2, 3)).await;
    produce(open, &topic, 0, &records(3, 5)).await;
    commit(open, &group, &[(&topic, 0, 14)], "").await;
    let (code, reversed) = offline("reverse", &file, &[]).await;
    assert_eq!(code, Some(0), "{reversed}");
    let mut back = Daemon::start(&reversed);
    approve_repair(&mut back, "test-back", &topic).await;
    wait_mirrored(&mut back, &topic, 0).await;
    wait_offset(guarded, &group, &topic, 14).await;
    let saved = rescue_topics(guarded, &topic).await;
    assert_eq!(restored(guarded, &saved[0]).await.len(), 3);
    grow(open, &topic, 2).await;
    wait_mirrored(&mut back, &topic, 1).await;
    arrives(open, guarded, &[&topic]).await;
    let stop = ["stop", "--mirror", "test-back", "--all", "--yes"];
    done(&mut back, &stop).await;
    for index in [0, 1] {
        wait_in(&mut back, &topic, index, "STOPPED").await;
    }
    for words in ["AUTHORIZATION_FAILED", "kafka-acls.sh", "fenced=false"] {
        assert_eq!(back.log_lines_with(&[words]), [""; 0]);
    }
}

/// For `tests/run full`: the tests start secured clusters.
mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn on_an_open_cluster_only_resources_that_already_have_acls_are_granted() {
        let source = connections::cluster("open-grants", "SASL_PLAINTEXT", |options| {
            with_sasl(options)
                .with(
                    "authorizer.class.name",
                    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                )
                .with("allow.everyone.if.no.acl.found", "true")
        })
        .await;
        let (_, destination) = shared_pair().await;
        let stem = unique("open");
        let [clicks, payments] = ["clicks", "payments"].map(|name| format!("{stem}-{name}"));
        for topic in [&clicks, &payments] {
            source.create_topic(topic, 1, 1, &[]).await;
        }
        let others = [&payments, "payroll"].map(|topic| acls::read(topic, "shop"));
        acls::create(&source, &others).await;

        let password = secret_file(source.directory(), PASSWORD);
        let login = format!(
            "[mirror.source.security]\nprotocol = 'SASL_PLAINTEXT'\nsasl_mechanism = 'PLAIN'\n\
             username = 'mirror'\npassword_file = {password:?}\n"
        );
        let pattern = format!("{stem}-.*");
        let text = config(
            &source.bootstrap(),
            &destination.bootstrap(),
            &[&pattern],
            &login,
        );
        // The destination has no authorizer.
        let text = text.set_list("mirror.acls.public_topics", &[&payments]);
        let mut daemon = Daemon::start(&text);
        let file = daemon.config_file();

        let arguments = ["--grants", "--side", "source", "--for", "switch"];
        let script = poll_until("the hidden topic has a command", async || {
            let (_, script) = check(&file, &arguments).await;
            let is_granted = script.contains(&payments);
            is_granted.then(|| script.clone()).ok_or(script)
        })
        .await;
        let commands = script
            .lines()
            .filter(|line| line.starts_with("kafka-acls.sh"));
        let commands = Vec::from_iter(commands);
        assert!(
            matches!(commands[..], [only] if only.ends_with(&format!("Configs --topic {payments}"))),
            "{script}"
        );

        paste_as_super_user(commands[0], &[&source]).await;
        for topic in [&clicks, &payments] {
            wait_mirrored(&mut daemon, topic, 0).await;
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn all_sync_jobs_work_with_the_printed_grants_through_kills_and_freezes() {
        let _turn = quotas::TURN.lock().await;
        let test_ca = TestCa::new("jobs");
        let side = async |name: &str| {
            let cluster = connections::cluster(name, "SASL_SSL", |options| {
                let broker = test_ca.issue("broker", &["127.0.0.1", "localhost"]);
                with_sasl(with_tls(options, &broker)).with(
                    "authorizer.class.name",
                    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                )
            })
            .await;
            add_scram_user(&cluster, "mirror", PASSWORD).await;
            cluster
        };
        let (source, destination) = tokio::join!(side("jobs-source"), side("jobs-destination"));
        let mut around = SourceMetadata::new();
        let topics = around.topics();
        for topic in &topics {
            source.create_topic(topic, 1, 1, &[]).await;
            produce(&source, topic, 0, &records(1, 100)).await;
        }
        around.change(&source).await;
        let names: Vec<&str> = topics.iter().map(String::as_str).collect();
        let keys = connections::tls(&test_ca) + &connections::password("SCRAM-SHA-512", &test_ca);
        let keys = format!("protocol = \"SASL_SSL\"\n{keys}");
        let text = connections::secured(&source, &destination, &names, &keys);
        let id = &around.id;
        let text = text
            .set("destination.request_timeout", "5s")
            .set("mirror.metadata_refresh_interval", "200ms")
            .set("mirror.groups.interval", "200ms")
            .set_list("mirror.groups.include", &[&format!("{id}.*")])
            .set_list(
                "mirror.acls.include",
                &[&format!("TOPIC;*;*;*;User:{id}.*")],
            )
            .set_list("mirror.acls.ignore_principals", &["User:[*]"])
            .set("mirror.quotas.sync", true);
        let one = member(&text, "one", SHORT_SESSION);
        let mut one = Daemon::start(&one);

        let (code, script) = check(&one.config_file(), &["--grants"]).await;
        assert_eq!(code, Some(0), "{script}");
        paste_as_super_user(&script, &[&source, &destination]).await;
        wait_until_check_passes(&one.config_file()).await;
        arrives(&source, &destination, &names).await;
        around.is_there(&destination).await;

        // The sidecar that runs the jobs is killed while they run.
        let before = one.log().len();
        let mut two = Daemon::start(&member(&text, "two", SHORT_SESSION));
        wait_mirroring(&mut [&mut one, &mut two], TOPICS).await;
        for round in 0..scaled(6, 60) {
            around.change(&source).await;
            let pause = rand::random_range(0..400);
            sleep(Duration::from_millis(pause)).await;
            let killed = if round % 2 == 0 { &mut one } else { &mut two };
            killed.kill();
            killed.start_again();
            around.is_there(&destination).await;
        }

        // Then the source is unresponsive for a while, which both sidecars log.
        source.pause(1);
        let frozen = scaled(Duration::from_secs(8), Duration::from_secs(60));
        let resumed = Instant::now() + frozen;
        poll_until("the source is missed", async || {
            let missed = |daemon: &Daemon| daemon.log_lines_with(&["WARN", "side=source"]);
            let all = [&one, &two].iter().all(|daemon| !missed(daemon).is_empty());
            let enough = all && Instant::now() >= resumed;
            enough.then_some(()).ok_or_else(|| "not yet".into())
        })
        .await;
        source.resume(1);
        around.change(&source).await;
        around.is_there(&destination).await;
        for (daemon, from) in [(&one, before), (&two, 0)] {
            let lines = daemon.log().split_off(from);
            let errors: Vec<_> = lines
                .iter()
                .filter(|line| line.contains(" ERROR "))
                .collect();
            assert!(errors.is_empty(), "{errors:#?}");
            let warned = lines.iter().filter(|line| line.contains(" WARN "));
            eprintln!("{:#?}", warned.collect::<Vec<_>>());
        }
        eventually!(
            "no job has anything to say any more",
            [
                shown = done(&mut one, &["describe", "--mirror", "test"]).await,
                said = shown.contains("mirror test, ")
            ],
            !said
        );
    }
}
