//! Tests `truemirror replay`, which sends the records of a rescue topic to the active cluster. Each
//! record must arrive exactly once and unchanged, and the newer value of a compacted key must never
//! be overwritten without a warning. The tests read topics with an independent client, not with
//! truemirror's code.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

use super::rescue::rescue_topics;
use crate::eventually;
use crate::security::acls::{
    self, ALLOW, CLUSTER, CREATE, DESCRIBE, DESCRIBE_CONFIGS, GROUP, LITERAL, PREFIXED, READ,
    TOPIC, TRANSACTIONAL_ID, WRITE,
};
use crate::support::checker::read_all;
use crate::support::daemon::{Daemon, config};
use crate::support::kafka::{ConfigOf, KafkaCluster, unique};
use crate::support::operate::{offline, operate, text, topic_command};
use crate::support::pairs::proxied_pair;
use crate::support::poll_until;
use crate::support::producer::{Producer, ProducerOptions, TestRecord, odd_records, records};
use crate::support::proxy::{Action, Rule};
use crate::support::security::{PASSWORD, secret_file};
use crate::support::settings::Settings;
use crate::support::status::wait_mirrored;
use crate::support::steps::{
    approve_repair, arrives, end, end_of, produce, stop_and_time, wait_in,
};

const PRODUCE: i16 = 0;
const ADD_PARTITIONS_TO_TXN: i16 = 24;
const END_TXN: i16 = 26;

/// The records that a read_committed consumer sees in a partition: in their order, without offsets.
pub(super) async fn contents(cluster: &KafkaCluster, topic: &str, partition: i32) -> Vec<String> {
    let lines = read_all(&cluster.direct_bootstrap(), topic, "read_committed").await;
    let start = format!("{partition}: offset ");
    let mut records: Vec<(i64, &str)> = lines
        .iter()
        .filter_map(|line| line.strip_prefix(&start)?.split_once(", "))
        .map(|(offset, content)| (offset.parse().unwrap(), content))
        .collect();
    records.sort();
    records.iter().map(|(_, text)| (*text).to_owned()).collect()
}

/// The records of a rescue topic in the format of the released versions.
pub(super) fn rescued(records: &[TestRecord], first_offset: i64) -> Vec<TestRecord> {
    let rescue = |(offset, record): (i64, &TestRecord)| {
        let mut headers = record.headers.clone();
        for (name, value) in [
            ("truemirror.partition", 0),
            ("truemirror.offset", offset),
            ("truemirror.timestamp", record.timestamp.unwrap()),
        ] {
            headers.push((name.to_owned(), Some(value.to_string().into_bytes())));
        }
        TestRecord {
            headers,
            timestamp: None,
            ..record.clone()
        }
    };
    (first_offset..).zip(records).map(rescue).collect()
}

/// Gives each record the same time, as a fast producer does.
pub(super) fn timed(mut records: Vec<TestRecord>) -> Vec<TestRecord> {
    let now_ms = truemirror_host::wall_clock_ms();
    for record in &mut records {
        record.timestamp = Some(now_ms);
    }
    records
}

pub(super) fn incompressible(key: &str, bytes: usize) -> TestRecord {
    TestRecord {
        value: Some((0..bytes).map(|_| rand::random()).collect()),
        ..TestRecord::new(key, "")
    }
}

fn start_replay(file: &Path, arguments: &[&str]) -> Child {
    let mut command = Command::new(env!("CARGO_BIN_EXE_truemirror"));
    command.args(["replay", "--json", "--config"]).arg(file);
    command.args(arguments).env_remove("RUST_LOG");
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command.kill_on_drop(true).spawn().unwrap()
}

/// The rows of a replay that ends with this exit code.
async fn rows_of(replay: Child, exit_code: i32) -> Vec<Value> {
    let output = replay.wait_with_output().await.unwrap();
    let printed = text(&output.stdout);
    let errors = text(&output.stderr);
    assert_eq!(output.status.code(), Some(exit_code), "{printed}{errors}");
    let document: Value = serde_json::from_str(&printed).expect(&errors);
    document["rescue_topics"].as_array().unwrap().clone()
}

pub(super) async fn replay(file: &Path, arguments: &[&str], exit_code: i32) -> Vec<Value> {
    rows_of(start_replay(file, arguments), exit_code).await
}

#[track_caller]
pub(super) fn assert_fails_with(row: &Value, words: &str) {
    assert_eq!(row["result"], "failed", "{row:#}");
    assert!(row["reason"].as_str().unwrap().contains(words), "{row:#}");
}

async fn wait_for_growth(cluster: &KafkaCluster, topic: &str, offsets: i64) {
    let wanted = end_of(cluster, topic).await + offsets;
    eventually!(
        "the replay sends records",
        [end = end_of(cluster, topic).await],
        end >= wanted
    );
}

pub(super) async fn set_config(cluster: &KafkaCluster, topic: &str, key: &str, value: &str) {
    let of = ConfigOf::Topic(topic.to_owned());
    cluster.alter_config(&of, &[(key, Some(value))]).await;
}

/// Runs a mirror of `topic` and terminates it. Its stored state marks the source as the active
/// cluster.
async fn ended_mirror(source: &KafkaCluster, destination: &KafkaCluster, topic: &str) -> Daemon {
    let file = config(&source.bootstrap(), &destination.bootstrap(), &[topic], "");
    let mut daemon = Daemon::start(&file);
    wait_mirrored(&mut daemon, topic, 0).await;
    end(&mut daemon).await;
    daemon
}

#[tokio::test(flavor = "multi_thread")]
async fn replaying_rescued_records_works_with_the_documented_acls_and_clears_the_status_notice() {
    let lent = acls::guarded_pair().await;
    // Only the active cluster requires authentication.
    let (active, standby) = (lent.destination, lent.source);
    let allow = async |resource, operations: &[i8]| {
        let rule = |operation: &i8| acls::rule(resource, "mirror", "*", *operation, ALLOW);
        acls::create(active, &Vec::from_iter(operations.iter().map(rule))).await;
    };
    let topic = unique("replay");
    let changelog = format!("{topic}-changelog");
    let topics = [topic.as_str(), changelog.as_str()];
    for name in topics {
        // Some of the odd records are decades old.
        active
            .create_topic(name, 2, 1, &[("retention.ms", "-1")])
            .await;
        produce(active, name, 0, &records(1, 10)).await;
        allow((TOPIC, name, LITERAL), &[READ, DESCRIBE_CONFIGS]).await;
    }
    allow((GROUP, "*", LITERAL), &[DESCRIBE]).await;
    allow((CLUSTER, "kafka-cluster", LITERAL), &[DESCRIBE]).await;

    let password = secret_file(active.directory(), PASSWORD);
    let extra = format!(
        "[mirror.policy]\non_divergence = \"recreate\"\n[mirror.source.security]\n\
         protocol = \"SASL_PLAINTEXT\"\nsasl_mechanism = \"PLAIN\"\nusername = \"mirror\"\n\
         password_file = {password:?}\n"
    );
    let file = config(&active.bootstrap(), &standby.bootstrap(), &topics, &extra);
    let mut daemon = Daemon::start(&file);
    let file = daemon.config_file();

    // Both sides get records of their own, and the repair rescues those of the standby.
    for name in topics {
        wait_mirrored(&mut daemon, name, 0).await;
        stop_and_time(&mut daemon, name, 2).await;
        produce(active, name, 0, &records(2, 5)).await;
        produce(standby, name, 0, &records(3, 20)).await;
    }
    produce(standby, &topic, 1, &odd_records(4)).await;
    let lost = contents(standby, &topic, 0).await.split_off(10);
    let expected = [
        [contents(active, &topic, 0).await, lost].concat(),
        contents(standby, &topic, 1).await,
    ];
    for name in topics {
        topic_command(&mut daemon, "start", name).await;
    }
    // Until both topics are mirrored completely, `status` has further findings, and shortens the
    // advice to fit on a screen.
    for name in topics {
        wait_in(&mut daemon, name, 0, "MIRRORING").await;
        wait_in(&mut daemon, name, 1, "MIRRORING").await;
    }
    arrives(active, standby, &topics).await;

    let status = text(&operate(&mut daemon, &["status"]).await.stdout);
    assert!(
        status.contains("truemirror replay --mirror test\n"),
        "{status}"
    );
    assert_eq!(status.matches("truemirror replay").count(), 1, "{status}");

    let (code, printed) = offline("replay", &file, &["--all"]).await;
    assert_eq!(code, Some(2), "{printed}");
    let (code, printed) = offline("replay", &file, &["--all", "--yes"]).await;
    assert_eq!(code, Some(1), "{printed}");
    assert!(printed.contains("--grants --for replay"), "{printed}");

    allow((TOPIC, &topic, LITERAL), &[WRITE]).await;
    let journal = (TOPIC, "__truemirror_replays", LITERAL);
    allow(journal, &[CREATE, WRITE, READ, DESCRIBE]).await;
    allow((TRANSACTIONAL_ID, "truemirror-replay-", PREFIXED), &[WRITE]).await;
    let preview = poll_until("the rights are in force", async || {
        let (code, printed) = offline("replay", &file, &["--all", "--dry-run"]).await;
        (code == Some(0)).then(|| printed.clone()).ok_or(printed)
    })
    .await;
    assert!(preview.contains("would send 47 records"), "{preview}");
    assert!(preview.contains("transaction markers"), "{preview}");
    assert_eq!(end_of(active, &topic).await, 15);

    let (code, printed) = offline("replay", &file, &["--all", "--yes"]).await;
    assert_eq!(code, Some(0), "{printed}");
    let rescue_topic = rescue_topics(standby, &topic).await.remove(0);
    for words in [
        "sent 47 records",
        "internal records of Kafka Streams",
        "read_committed",
        &format!("--delete --topic '{}'", rescue_topic.replace('.', "[.]")),
    ] {
        assert!(printed.contains(words), "{words} in {printed}");
    }

    let again = replay(&file, &["--topics", &topic, "--yes"], 0).await;
    assert_eq!(again[0]["result"], "replayed", "{again:#?}");
    for (index, expected) in (0..).zip(expected) {
        assert_eq!(contents(active, &topic, index).await, expected);
    }
    assert_eq!(end_of(active, &changelog).await, 15);
    arrives(active, standby, &[&topic]).await;

    let status = text(&operate(&mut daemon, &["status"]).await.stdout);
    assert!(!status.contains(&rescue_topic), "{status}");
    assert!(
        status.contains(&format!("__truemirror_rescue.{changelog}.")),
        "{status}"
    );

    standby.delete_topic(&rescue_topic).await;
    eventually!(
        "describe names only the rescue topic that exists",
        [
            shown = text(&operate(&mut daemon, &["describe"]).await.stdout),
            names_other = shown.contains(&format!("__truemirror_rescue.{changelog}."))
        ],
        names_other && !shown.contains(&rescue_topic)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn each_rescued_record_is_replayed_once_despite_a_rejection_a_kill_and_a_concurrent_run() {
    let lent = proxied_pair().await;
    let (active, standby) = (lent.source, lent.destination);
    let topic = unique("replay");
    let limit = [("max.message.bytes", "600000")];
    active.create_topic(&topic, 1, 1, &limit).await;

    // Identical records must not be mistaken for each other when a replayed one lands at an old
    // offset.
    let twin = TestRecord::new("twin", &"x".repeat(10_000));
    let packable = TestRecord::new("packable", &"x".repeat(700_000));
    let too_large = incompressible("too large", 700_000);
    let all = timed([records(1, 30), vec![packable, too_large], vec![twin; 400]].concat());
    produce(active, &topic, 0, &all[..10]).await;
    let daemon = ended_mirror(active, standby, &topic).await;
    let file = daemon.config_file();

    // An interrupted repair has saved some records in two topics, and some twice in one. The name of
    // the older topic is from before an upgrade, and sorts last.
    let older = format!("{topic}.diverged.20260101T000000Z");
    let newer = format!("__truemirror_rescue.{topic}.20260102T000000Z");
    let model = unique("replay-model");
    for name in [&older, &newer, &model] {
        standby.create_topic(name, 1, 1, &[]).await;
    }
    produce(standby, &older, 0, &rescued(&all[5..20], 5)).await;
    produce(standby, &newer, 0, &rescued(&all[15..25], 15)).await;
    produce(standby, &newer, 0, &rescued(&all[22..], 22)).await;
    produce(standby, &model, 0, &all).await;
    let expected = contents(standby, &model, 0).await;

    let all_topics = ["--all", "--yes"];
    let rows = replay(&file, &all_topics, 1).await;
    let counts = |row: &Value| json!([row["sent"], row["already_there"], row["rescued_twice"]]);
    assert_eq!(counts(&rows[0]), json!([10, 5, 0]), "{rows:#?}");
    assert_eq!(counts(&rows[1]), json!([11, 0, 8]), "{rows:#?}");
    assert_fails_with(&rows[1], "raise max.message.bytes");
    assert_eq!(rows[0]["delete_command"], Value::Null, "{rows:#?}");
    assert_eq!(contents(active, &topic, 0).await, expected[..31]);
    set_config(active, &topic, "max.message.bytes", "1000000").await;

    // A batch takes 0.7 s and has 51 records, so the kill comes in the second transaction.
    let proxy = active.proxy();
    let delay = Action::DelayRequest(Duration::from_millis(700));
    proxy.add(Rule::on(PRODUCE, delay));
    let mut killed = start_replay(&file, &all_topics);
    wait_for_growth(active, &topic, 150).await;
    killed.kill().await.unwrap();

    let overtaken = start_replay(&file, &all_topics);
    wait_for_growth(active, &topic, 60).await;
    proxy.clear();
    proxy.add(Rule::on(PRODUCE, Action::CutAnswer).once());
    let last = start_replay(&file, &all_topics);
    let (overtaken, rows) = tokio::join!(overtaken.wait_with_output(), rows_of(last, 0));
    let overtaken = overtaken.unwrap();
    let is_fenced = text(&overtaken.stdout).contains("unless another replay is running");
    assert!(is_fenced || overtaken.status.success(), "{overtaken:?}");

    assert_eq!(rows[1]["result"], "replayed", "{rows:#?}");
    assert!(rows[0]["delete_command"].is_string(), "{rows:#?}");
    assert_eq!(contents(active, &topic, 0).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn replaying_rescued_records_keeps_a_keys_newer_value_or_reports_the_concurrent_write() {
    let lent = proxied_pair().await;
    let (old, active) = (lent.source, lent.destination);
    let topic = unique("replay");
    let compacted = [
        ("cleanup.policy", "compact"),
        ("min.compaction.lag.ms", "3600000"),
    ];
    old.create_topic(&topic, 1, 1, &compacted).await;
    let keys = ["changed", "deleted", "lost", "raced"];
    let values = |value: &str| keys.map(|key| TestRecord::new(key, value));
    produce(old, &topic, 0, &values("common")).await;

    let file = config(&old.bootstrap(), &active.bootstrap(), &[&topic], "");
    let mut forth = Daemon::start(&file);
    wait_mirrored(&mut forth, &topic, 0).await;
    stop_and_time(&mut forth, &topic, 1).await;

    // The first lost offsets are aborted, so the newer records have lower offsets than all rescued
    // ones.
    let options = ProducerOptions::default().transactional(&unique("replay"));
    let producer = Producer::new(&old.direct_bootstrap(), &options).await;
    producer.begin().await;
    producer.produce(&topic, 0, &values("aborted")).await;
    producer.abort().await;
    produce(old, &topic, 0, &[values("old"), values("last")].concat()).await;
    let tombstone = TestRecord {
        value: None,
        ..TestRecord::new("deleted", "")
    };
    let newer = [TestRecord::new("changed", "new"), tombstone];
    produce(active, &topic, 0, &newer).await;

    let (_, reversed) = offline("reverse", &forth.config_file(), &[]).await;
    let lines = reversed.lines().map(|line| match line {
        _ if line.starts_with("bind = ") => "bind = \"127.0.0.1:0\"",
        _ => line,
    });
    let mut back = Daemon::start(&Vec::from_iter(lines).join("\n"));
    approve_repair(&mut back, "test-back", &topic).await;
    wait_mirrored(&mut back, &topic, 0).await;
    let file = back.config_file();

    // An open transaction counts as an active producer.
    let producer = Producer::new(&active.direct_bootstrap(), &options).await;
    producer.begin().await;
    producer.produce(&topic, 0, &values("undecided")).await;
    set_config(active, &topic, "delete.retention.ms", "1").await;
    let rows = replay(&file, &["--all", "--yes"], 1).await;
    assert_fails_with(&rows[0], "producers are writing to it");
    assert_fails_with(&rows[0], "tombstones may have expired");
    producer.abort().await;
    set_config(active, &topic, "delete.retention.ms", "86400000").await;

    // The replay must recognise its own records even if the broker gives them new timestamps.
    set_config(active, &topic, "message.timestamp.type", "LogAppendTime").await;

    // A client writes after the replay has looked at the keys, and before its batch arrives.
    let racer = Producer::new(&active.direct_bootstrap(), &ProducerOptions::default()).await;
    let delay = Action::DelayRequest(Duration::from_secs(4));
    let mut racing = start_replay(&file, &["--all", "--yes"]);
    let rule = Rule::on(ADD_PARTITIONS_TO_TXN, delay).once();
    active.proxy().add_and_wait_until_applied(rule).await;
    active
        .proxy()
        .add(Rule::on(END_TXN, Action::CutRequest).after(1));
    let raced = [TestRecord::new("raced", "new")];
    let offset = racer.produce(&topic, 0, &raced).await[0];

    // The key is reported even though the proxy blocks the final commit of the replay.
    let mut errors = BufReader::new(racing.stderr.as_mut().unwrap()).lines();
    while !errors
        .next_line()
        .await
        .unwrap()
        .unwrap()
        .contains("CONCURRENT WRITE")
    {}
    active.proxy().clear();

    let row = rows_of(racing, 4).await.remove(0);
    let counts = json!([row["sent"], row["superseded"], row["kept_keys"]]);
    assert_eq!(counts, json!([4, 4, 2]), "{row:#}");
    assert_eq!(row["first_superseded"].as_array().unwrap().len(), 4);
    let named = json!([{"key": "\"raced\"", "partition": 0, "offset": offset}]);
    assert_eq!(row["raced_keys"], named);

    let log = contents(active, &topic, 0).await;
    for (key, value) in [
        ("changed", "\"new\""),
        ("deleted", "null"),
        ("lost", "\"last\""),
    ] {
        let last = log.iter().rfind(|record| record.contains(key)).unwrap();
        assert!(last.contains(&format!("value {value}")), "{log:#?}");
    }
}

/// For `tests/run full`: the tests go through several failovers, or write 2 GB.
mod long {
    use tokio::time::{Instant, sleep};

    use super::*;
    use crate::failback::pairs::{start_pair, wait_standing_by};
    use crate::support::operate::done;
    use crate::support::pairs::plain_pair;
    use crate::support::proxy::Mode;

    const INIT_PRODUCER_ID: i16 = 22;
    const ALL: [&str; 2] = ["--all", "--yes"];
    const SWITCH: [&str; 5] = ["switch", "--mirror", "test", "--all", "--yes"];
    const RECREATE: &str = "[mirror.policy]\non_divergence = \"recreate\"";

    /// Restarts the terminated daemon of `mirror` while its source is unreachable, and fails over.
    async fn fail_over(daemon: &mut Daemon, mirror: &str, source: &KafkaCluster) {
        source.proxy().set_mode_of_all(Mode::Refuse);
        daemon.start_again();
        let command = ["failover", "--mirror", mirror, "--all", "--yes", "--wait"];
        done(daemon, &command).await;
        source.proxy().set_mode_of_all(Mode::Pass);
    }

    /// Restarts the terminated daemon of the reverse mirror, which rescues the records of the old
    /// source.
    async fn repair(daemon: &mut Daemon, active: &KafkaCluster, old: &KafkaCluster, topic: &str) {
        daemon.start_again();
        wait_in(daemon, topic, 0, "MIRRORING").await;
        arrives(active, old, &[topic]).await;
    }

    /// Runs `replay --all` at a terminal, and types the answers.
    async fn answer(file: &Path, answer: &str) -> std::process::Output {
        const SCRIPT: &str = r#"
import os, pty, subprocess, sys
ours, theirs = pty.openpty()
os.write(ours, sys.argv[1].encode() + b"\n")
sys.exit(subprocess.run(sys.argv[2:], stdin=theirs).returncode)
"#;
        let mut command = Command::new("python3");
        command.args(["-c", SCRIPT, answer, env!("CARGO_BIN_EXE_truemirror")]);
        command.args(["replay", "--all", "--config"]).arg(file);
        command.output().await.unwrap()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn records_lost_in_a_failover_while_a_rescue_topic_is_being_replayed_must_be_replayed_before_the_rest()
     {
        let lent = proxied_pair().await;
        let (a, b) = (lent.source, lent.destination);
        let topic = unique("replay");
        let compacted = [
            ("cleanup.policy", "compact"),
            ("min.compaction.lag.ms", "3600000"),
        ];
        a.create_topic(&topic, 1, 1, &compacted).await;
        produce(a, &topic, 0, &[TestRecord::new("key", "common")]).await;
        let (mut forth, mut back) = start_pair(a, b, &[&topic], RECREATE).await;
        let file = forth.config_file();
        arrives(a, b, &[&topic]).await;
        wait_standing_by(&mut back).await;

        end(&mut forth).await;
        end(&mut back).await;
        let lost = [
            TestRecord::new("key", "first"),
            incompressible("key", 20_000),
            TestRecord::new("other", "old"),
        ];
        produce(a, &topic, 0, &lost).await;
        let original = contents(a, &topic, 0).await;
        fail_over(&mut forth, "test", a).await;
        repair(&mut back, b, a, &topic).await;

        // The second cluster dies with a record of a client and the first replayed record.
        end(&mut back).await;
        end(&mut forth).await;
        produce(b, &topic, 0, &[TestRecord::new("other", "new")]).await;
        set_config(b, &topic, "max.message.bytes", "10000").await;
        assert_eq!(replay(&file, &ALL, 1).await[0]["sent"], 1);
        let mut expected = contents(b, &topic, 0).await;
        expected.push(original[2].clone());
        fail_over(&mut back, "test-back", b).await;

        let rows = replay(&file, &ALL, 1).await;
        assert_fails_with(&rows[0], "let the mirror repair the topic");
        repair(&mut forth, a, b, &topic).await;
        let second = rescue_topics(b, &topic).await.remove(0);
        let rows = replay(&file, &ALL, 1).await;
        assert_fails_with(&rows[0], &format!("--topics {second}"));

        replay(&file, &["--topics", &second, "--yes"], 0).await;
        replay(&file, &ALL, 0).await;
        assert_eq!(contents(a, &topic, 0).await, expected);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn keys_updated_since_a_failover_are_not_replayed_from_a_rescue_topic_even_after_a_switch_back()
     {
        let lent = proxied_pair().await;
        let (a, b) = (lent.source, lent.destination);
        let topic = unique("replay");
        a.create_topic(&topic, 1, 1, &[("cleanup.policy", "compact")])
            .await;
        produce(a, &topic, 0, &[TestRecord::new("common", "value")]).await;
        let (mut forth, mut back) = start_pair(a, b, &[&topic], RECREATE).await;
        arrives(a, b, &[&topic]).await;
        wait_standing_by(&mut back).await;
        end(&mut forth).await;
        end(&mut back).await;

        // The aborted records make the rescued offsets begin after that of the newer value.
        let options = ProducerOptions::default().transactional(&topic);
        let producer = Producer::new(&a.bootstrap(), &options).await;
        let lost = [
            TestRecord::new("key", "old"),
            TestRecord::new("other", "old"),
        ];
        producer.begin().await;
        producer.produce(&topic, 0, &lost).await;
        producer.abort().await;
        produce(a, &topic, 0, &lost).await;

        fail_over(&mut forth, "test", a).await;
        produce(b, &topic, 0, &[TestRecord::new("key", "new")]).await;
        repair(&mut back, b, a, &topic).await;
        done(
            &mut back,
            &["switch", "--mirror", "test-back", "--all", "--yes"],
        )
        .await;
        wait_in(&mut forth, &topic, 0, "MIRRORING").await;
        produce(a, &topic, 0, &[TestRecord::new("later", "value")]).await;
        arrives(a, b, &[&topic]).await;

        let rows = replay(&forth.config_file(), &ALL, 0).await;
        assert_eq!(rows[0]["sent"], 1);
        assert_eq!(rows[0]["superseded"], 1);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn obsolete_records_stop_no_producer_and_their_rescue_topic_is_kept() {
        let lent = proxied_pair().await;
        let (active, standby) = (lent.source, lent.destination);
        let topic = unique("replay");
        active
            .create_topic(&topic, 1, 1, &[("cleanup.policy", "compact")])
            .await;
        produce(active, &topic, 0, &[TestRecord::new("key", "new")]).await;
        let file = config(&active.bootstrap(), &standby.bootstrap(), &[&topic], "");
        let mut daemon = Daemon::start(&file);
        wait_mirrored(&mut daemon, &topic, 0).await;

        let rescue_topic = format!("__truemirror_rescue.{topic}.20200101T000000Z");
        let lost = [TestRecord {
            timestamp: Some(truemirror_host::wall_clock_ms() - 60_000),
            ..TestRecord::new("key", "old")
        }];
        standby.create_topic(&rescue_topic, 1, 1, &[]).await;
        produce(standby, &rescue_topic, 0, &rescued(&lost, 0)).await;

        let producer = Producer::new(&active.direct_bootstrap(), &ProducerOptions::default()).await;
        let producing = async {
            loop {
                producer
                    .produce(&topic, 0, &[TestRecord::new("other", "new")])
                    .await;
            }
        };
        let file = daemon.config_file();
        let output = tokio::select! {
            output = answer(&file, "\nyes") => output,
            () = producing => unreachable!(),
        };

        assert_eq!(output.status.code(), Some(0), "{output:?}");
        assert!(
            text(&output.stdout).contains("skipped 1 record"),
            "{output:?}"
        );
        assert_eq!(rescue_topics(standby, &topic).await, [rescue_topic]);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn replayed_records_that_are_lost_in_another_failover_are_replayed_again() {
        let lent = proxied_pair().await;
        let (a, b) = (lent.source, lent.destination);
        let topic = unique("replay");
        a.create_topic(&topic, 1, 1, &[]).await;
        produce(a, &topic, 0, &records(1, 10)).await;
        let (mut forth, mut back) = start_pair(a, b, &[&topic], RECREATE).await;
        let file = forth.config_file();
        arrives(a, b, &[&topic]).await;
        wait_standing_by(&mut back).await;
        end(&mut forth).await;
        end(&mut back).await;

        let first = format!("{topic}.diverged.20200101T000000Z");
        a.create_topic(&first, 1, 1, &[]).await;
        produce(a, &first, 0, &rescued(&timed(records(2, 10)), 10)).await;
        assert_eq!(replay(&file, &ALL, 0).await[0]["sent"], 10);
        let expected = contents(a, &topic, 0).await;

        fail_over(&mut forth, "test", a).await;
        repair(&mut back, b, a, &topic).await;
        assert_eq!(replay(&file, &ALL, 0).await[1]["sent"], 10);
        assert_eq!(contents(b, &topic, 0).await, expected);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn replaying_rescued_records_fails_if_a_switch_intervenes_and_stays_pending() {
        let lent = proxied_pair().await;
        let (old, new) = (lent.source, lent.destination);

        // The first request is sent before the replay reads the target topic, and the second one
        // after.
        for (held_request, sent) in [(INIT_PRODUCER_ID, 0), (ADD_PARTITIONS_TO_TXN, 5)] {
            let topic = unique("replay");
            old.create_topic(&topic, 1, 1, &[]).await;
            produce(old, &topic, 0, &records(1, 10)).await;
            let file = config(&old.bootstrap(), &new.bootstrap(), &[&topic], "");
            let mut daemon = Daemon::start(&file);
            let file = daemon.config_file();
            wait_mirrored(&mut daemon, &topic, 0).await;
            let rescue_topic = format!("{topic}.diverged.20200101T000000Z");
            new.create_topic(&rescue_topic, 1, 1, &[]).await;
            produce(new, &rescue_topic, 0, &rescued(&timed(records(2, 5)), 10)).await;

            let overtaken = start_replay(&file, &ALL);
            let rule = Rule::on(held_request, Action::CutRequest);
            old.proxy().add_and_wait_until_applied(rule).await;
            done(&mut daemon, &SWITCH).await;
            old.proxy().clear();

            let row = rows_of(overtaken, 1).await.remove(0);
            assert_fails_with(&row, "is no longer active");
            assert_eq!(row["sent"], sent);

            // Records that reached the old cluster after the switch make the next replay fail.
            let has_late_records = sent > 0;
            if has_late_records {
                daemon.wait_logged(&["records after the stop"]).await;
            }
            let rows = replay(&file, &["--all", "--dry-run"], has_late_records.into()).await;
            assert_eq!(rows[0]["result"], "would-replay");
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn replaying_a_backup_resumes_after_a_switch_of_a_prefixed_topic_once_confirmed() {
        let lent = proxied_pair().await;
        let (old, new) = (lent.source, lent.destination);
        let topic = unique("replay");
        let copy = format!("eu.{topic}");
        let configs = [
            ("cleanup.policy", "compact"),
            ("min.compaction.lag.ms", "3600000"),
            ("max.message.bytes", "10000"),
        ];
        old.create_topic(&topic, 1, 1, &configs).await;
        produce(old, &topic, 0, &[TestRecord::new("key", "common")]).await;
        let file = config(&old.bootstrap(), &new.bootstrap(), &[&topic], "");
        let file = file.set("mirror.topics.prefix", "eu.");
        let mut daemon = Daemon::start(&file);
        let file = daemon.config_file();
        wait_in(&mut daemon, &copy, 0, "MIRRORING").await;

        let rescue_topic = format!("{copy}.diverged.20200101T000000Z");
        let lost = vec![
            TestRecord::new("key", "first"),
            incompressible("key", 20_000),
        ];
        new.create_topic(&rescue_topic, 1, 1, &[]).await;
        produce(new, &rescue_topic, 0, &rescued(&timed(lost), 1)).await;
        assert_eq!(replay(&file, &ALL, 1).await[0]["sent"], 1);
        done(&mut daemon, &SWITCH).await;
        set_config(new, &copy, "max.message.bytes", "1000000").await;

        for (typed, exit_code, records) in [("keep", 1, 2), ("\nno", 1, 2), ("r\nyes", 0, 3)] {
            let output = answer(&file, typed).await;
            let asked = text(&output.stderr);
            assert!(asked.contains("would send 1 record to eu."), "{output:?}");
            assert_eq!(output.status.code(), Some(exit_code), "{output:?}");
            assert_eq!(contents(new, &copy, 0).await.len(), records);
        }
    }

    /// The peak of the resident memory of a running process, in KiB.
    fn peak_memory(pid: u32) -> Option<u64> {
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let line = status
            .lines()
            .find_map(|line| line.strip_prefix("VmHWM:"))?;
        line.split_whitespace().next()?.parse().ok()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_memory_of_a_replay_does_not_grow_with_its_records() {
        let lent = plain_pair().await;
        let (active, standby) = (lent.source, lent.destination);
        let ten_megabytes = timed(vec![TestRecord::new("key", &"x".repeat(10_000)); 1_000]);

        let mut peaks = Vec::new();
        for megabytes in [100, 1_000] {
            let topic = unique("replay-memory");
            let rescue_topic = format!("{topic}.diverged.20260101T000000Z");
            active.create_topic(&topic, 1, 1, &[]).await;
            produce(active, &topic, 0, &records(1, 1)).await;
            let daemon = ended_mirror(active, standby, &topic).await;
            standby.create_topic(&rescue_topic, 1, 1, &[]).await;
            let options = ProducerOptions::default();
            let producer = Producer::new(&standby.direct_bootstrap(), &options).await;
            for part in 0..megabytes / 10 {
                let records = rescued(&ten_megabytes, 1 + part * 1_000);
                producer.produce(&rescue_topic, 0, &records).await;
            }

            let begun_at = Instant::now();
            let replay = start_replay(&daemon.config_file(), &["--all", "--yes"]);
            let mut peak = 0;
            while let Some(so_far) = peak_memory(replay.id().unwrap()) {
                peak = so_far;
                sleep(Duration::from_millis(20)).await;
            }
            assert_eq!(rows_of(replay, 0).await[0]["sent"], megabytes * 100);
            eprintln!("{megabytes} MB: {peak} KiB, {:?}", begun_at.elapsed());
            peaks.push(peak);

            active.delete_topic(&topic).await;
            standby.delete_topic(&rescue_topic).await;
        }
        assert!(peaks[1] * 10 <= peaks[0] * 12, "{peaks:?}");
    }
}
