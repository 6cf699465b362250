//! Tests the notes, warnings and errors that `truemirror init --from` prints when it imports a
//! MirrorMaker 2 configuration. They all appear before the first connection to a broker.

use std::net::TcpListener;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::support::poll_until;

const DEDICATED: &str = "clusters = eu, eu.west, us
eu.bootstrap.servers = eu.example.org:9092
us.bootstrap.servers = us.example.org:9092
eu->us.enabled = true
";
const CONNECTOR: &str = include_str!("../../data/imports/connector.json");
const STANDALONE: &str = include_str!("../../data/imports/standalone.properties");
const CHECKPOINTS: &str = include_str!("../../data/imports/checkpoints.json");
const STRIMZI: &str = include_str!("../../data/imports/strimzi.yaml");

/// No message may show this text.
const SECRET: &str = "MIIEvQIBADANBgkq";

/// The part of the output that must have a text.
#[derive(Clone, Copy, Debug)]
enum Part {
    Refusal,
    Warning,
    Harmless,
    Nowhere,
}
use Part::{Harmless, Nowhere, Refusal, Warning};

/// Runs `init` with these files until it ends or connects.
async fn expect(files: &[&str], arguments: &[&str], part: Part, wanted: &str) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap().to_string();

    let directory = tempfile::tempdir().unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_truemirror"));
    command
        .args(["init", "--config", "truemirror.toml"])
        .args(arguments)
        .current_dir(&directory);
    for (number, text) in files.iter().enumerate() {
        let name = format!("file{number}");
        let text = text
            .replace("eu.example.org:9092", &address)
            .replace("us.example.org:9092", &address);
        std::fs::write(directory.path().join(&name), text).unwrap();
        command.args(["--from", &name]);
    }

    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let connection = poll_until("init ends or connects", async || match listener.accept() {
        Ok(connection) => Ok(Some(connection)),
        Err(_) if child.try_wait().unwrap().is_some() => Ok(None),
        Err(error) => Err(error.to_string()),
    })
    .await;
    child.kill().unwrap();

    let output = child.wait_with_output().unwrap();
    let notes = String::from_utf8(output.stdout).unwrap();
    let errors = String::from_utf8(output.stderr).unwrap();
    let (warnings, harmless) = notes
        .split_once("(no action needed):")
        .unwrap_or((&notes, ""));
    let is_correct = match part {
        Refusal => output.status.code() == Some(1) && errors.contains(wanted),
        Warning => warnings.starts_with("WARNING") && warnings.contains(wanted),
        Harmless => harmless.contains(wanted),
        Nowhere => !notes.contains(wanted),
    };

    let printed = format!("{notes}{errors}");
    assert!(is_correct, "{part:?}: {wanted}\n{printed}");
    assert_eq!(connection.is_none(), matches!(part, Refusal), "{printed}");
    assert!(!printed.contains(SECRET), "{printed}");
}

/// The source connector with one more key.
fn connector_with(key: &str, value: Value) -> String {
    let mut connector: Value = serde_json::from_str(CONNECTOR).unwrap();
    connector["config"][key] = value;
    connector.to_string()
}

#[tokio::test]
async fn each_mm2_property_is_imported_or_reported() {
    for (line, part, wanted) in [
        ("", Nowhere, "bootstrap.servers"),
        ("", Warning, "only with --copy-acls"),
        ("config.providers.env.class = x", Nowhere, "providers"),
        ("eu->us.topics = a", Nowhere, "eu->us.topics"),
        (
            "eu.admin.security.protocol = PLAINTEXT",
            Nowhere,
            "protocol",
        ),
        (
            "sync.group.offsets.interval.seconds = 60",
            Warning,
            "every second, remove mirror.groups.interval",
        ),
        (
            "sync.group.offsets.interval.seconds = 1",
            Nowhere,
            "interval",
        ),
        ("replication.factor = -1", Nowhere, "factor"),
        (
            "tasks.max = 2",
            Harmless,
            "tasks.max: truemirror does not use",
        ),
        (
            "offset.storage.replication.factor = 1",
            Harmless,
            "does not use Kafka Connect",
        ),
        (
            "checkpoints.topic.replication.factor = 1",
            Harmless,
            "are identical",
        ),
        ("us.producer.linger.ms = 1", Harmless, "its own client"),
        ("us->eu.tasks.max = 1", Harmless, "not have that flow"),
        ("eu.west.producer.acks = 1", Harmless, "not have that flow"),
        (
            "topics = a\neu->us.topics = b",
            Harmless,
            "topics: another key",
        ),
        (
            "refresh.topics.interval.seconds = 600",
            Harmless,
            "every 30 s",
        ),
        (
            "refresh.topics.interval.seconds = -1",
            Warning,
            "switches nothing off",
        ),
        ("groups = a\ngroups = b", Warning, "groups in line 5"),
        (
            "topics.exclude = a # b",
            Warning,
            "exclude: a trailing comment",
        ),
        ("eu.topics = a", Warning, "eu.topics: no equivalent"),
        ("eu->usa.enabled = true", Warning, "enabled: no equivalent"),
        (
            "consumer.auto.offset.reset = latest",
            Warning,
            "does not use this key",
        ),
        (
            "eu.ssl.keystore.type = JKS",
            Warning,
            "no security.protocol",
        ),
        (
            "eu->us.consumer.sasl.jaas.config = x",
            Warning,
            "only from keys",
        ),
        (
            "consumer.security.protocol = SSL",
            Warning,
            "only from keys",
        ),
        (
            "source.cluster.security.protocol = SSL",
            Warning,
            "only from keys",
        ),
        (
            "us.producer.override.sasl.mechanism = x",
            Warning,
            "only from keys",
        ),
        (SECRET, Warning, "line 5 is not a Kafka setting"),
        (
            "replication.factor = 0",
            Refusal,
            "line 5: replication.factor",
        ),
        (
            "replication.factor = 2 # two",
            Refusal,
            "a trailing comment",
        ),
        (
            "eu->us.enabled = \"true\"",
            Refusal,
            "true or false; quotes",
        ),
        (
            "sync.group.offsets.interval.seconds = 5s",
            Refusal,
            "a whole number",
        ),
    ] {
        expect(&[&format!("{DEDICATED}{line}")], &[], part, wanted).await;
    }
}

#[tokio::test]
async fn each_connector_setting_is_imported_or_reported() {
    for (key, value, part, wanted) in [
        ("transforms", json!("hide"), Refusal, "transforms = hide"),
        ("transforms", json!(""), Harmless, "transforms"),
        (
            "predicates",
            json!("isCard"),
            Refusal,
            "predicates = isCard",
        ),
        (
            "topic.filter.class",
            json!("a.Own"),
            Refusal,
            "topic.filter.class = a.Own",
        ),
        (
            "topic.filter.class",
            json!("org.apache.kafka.connect.mirror.DefaultTopicFilter"),
            Harmless,
            "topic.filter.class",
        ),
        (
            "producer.interceptor.classes",
            json!("a.Mask"),
            Refusal,
            "a.Mask",
        ),
        (
            "key.converter",
            json!("a.ByteArrayConverter"),
            Harmless,
            "key.converter",
        ),
        (
            "key.converter",
            json!("a.JsonConverter"),
            Warning,
            "key.converter",
        ),
        (
            "producer.override.bootstrap.servers",
            json!("x"),
            Warning,
            "one list",
        ),
        ("enabled", json!(false), Warning, "disabled connector"),
        (
            "topics exclude",
            json!(SECRET),
            Warning,
            "topics exclude: no",
        ),
        (
            "replication.factor",
            json!("${COPIES}"),
            Refusal,
            "replication.factor has a placeholder",
        ),
        ("topics", json!({"exclude": "a"}), Refusal, "nested keys"),
        (
            "source.cluster.alias",
            json!("a, b"),
            Refusal,
            "source.cluster.alias must",
        ),
        (
            "source.cluster.alias",
            json!("us"),
            Refusal,
            "both have the alias",
        ),
    ] {
        expect(&[&connector_with(key, value)], &[], part, wanted).await;
    }

    let twice = CONNECTOR.replace("\"topics\"", "\"topics\": \"a\", \"topics\"");
    expect(
        &[&twice],
        &[],
        Warning,
        "topics: an object has this key twice",
    )
    .await;
    expect(
        &[&format!("{STANDALONE}{SECRET}")],
        &[],
        Warning,
        "line 8 of file0",
    )
    .await;
}

#[tokio::test]
async fn settings_that_change_nothing_in_a_connector_get_no_warning() {
    let connector = include_str!("../../data/imports/harmless-overrides.json");
    for key in [
        "clusters",
        "consumer.override.auto.offset.reset",
        "producer.override.bootstrap.servers",
    ] {
        expect(&[connector], &[], Harmless, key).await;
    }
    expect(&[connector], &[], Warning, "MirrorCheckpointConnector").await;
}

#[tokio::test]
async fn a_connector_of_confluent_for_kubernetes_is_imported() {
    let connector = include_str!("../../data/imports/confluent-connector.yaml");
    expect(&[connector], &[], Nowhere, "is ignored").await;
}

#[tokio::test]
async fn an_unknown_key_in_any_object_gets_a_warning() {
    for document in [CONNECTOR, CHECKPOINTS, STRIMZI] {
        for (at, _) in document.match_indices('{') {
            let (before, behind) = document.split_at(at + 1);
            if !before.ends_with("metadata: {") {
                let text = format!("{before}\"surprise\": \"{SECRET}\", {behind}");
                expect(&[&text, STANDALONE], &[], Warning, "surprise").await;
            }
        }
    }
}

#[tokio::test]
async fn a_connector_that_does_not_run_gets_a_warning() {
    for text in [
        STRIMZI.replace("{}", "{state: stopped}"),
        STRIMZI.replace("{}", "{pause: true}"),
        format!("{STRIMZI}  replicas: 0"),
        CONNECTOR.replacen('{', r#"{"initial_state": "PAUSED","#, 1),
        CONNECTOR.replacen('{', r#"{"status": {"connector": {"state": "STOPPED"}},"#, 1),
    ] {
        expect(&[&text], &[], Warning, "stopped or paused").await;
    }
    expect(
        &[&STRIMZI.replace("{}", "{state: running}")],
        &[],
        Nowhere,
        "stopped",
    )
    .await;
}

#[tokio::test]
async fn a_rejected_file_is_reported_with_the_cause() {
    let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
    for (text, wanted) in [
        (String::new(), "it is empty"),
        (
            STANDALONE.replace("=Mirror", "=\"Mirror"),
            "connector.class must not contain quotes",
        ),
        (
            STRIMZI.replacen(": ", ":\u{a0}", 1),
            "line 1 has a no-break space",
        ),
        (
            CHECKPOINTS.to_owned(),
            "MirrorSourceConnector with the same aliases is missing",
        ),
        (CHECKPOINTS.to_owned(), "both in one JSON or YAML file"),
        (
            format!("// ours\n{CONNECTOR}"),
            "not valid JSON: expected value at line 1",
        ),
        (format!("# ours\n{CONNECTOR}"), "JSON has no comments"),
        (nested(200), "limit of 128 nested levels"),
        (
            format!("{STRIMZI}status:\n\ta: {SECRET}"),
            "line 12: it is indented with a tab",
        ),
        (
            format!("{STRIMZI}status: {}", nested(70)),
            "limit of 64 nested levels",
        ),
        (
            format!("{STRIMZI}status: {}", nested(5000)),
            "limit of 64 nested levels",
        ),
        (
            format!("{STRIMZI}status: [{}]", "1,".repeat(250_000)),
            "limit of 250000 keys",
        ),
        (
            STRIMZI.to_owned() + &"---\na: 1\n".repeat(1024),
            "limit of 1024 documents",
        ),
        (STRIMZI.repeat(4000), "larger than 1 MiB"),
        (STRIMZI.repeat(2), "duplicate key"),
        (
            STRIMZI.replace("sourceCluster: eu", "sourceCluster: ue"),
            "sourceCluster is \"ue\"",
        ),
        (format!("{STANDALONE}name=second"), "holds one connector"),
        (
            DEDICATED.replace("->", " -> "),
            "line 4 is not a Kafka setting",
        ),
    ] {
        expect(&[&text], &[], Refusal, wanted).await;
    }
}

#[tokio::test]
async fn connectors_are_merged_unless_that_would_lose_a_setting() {
    let tuned = connector_with("tasks.max", json!(8));
    expect(&[CONNECTOR, &tuned], &[], Harmless, "tasks.max").await;

    let excluding = connector_with("topics.exclude", json!("cards"));
    expect(
        &[&excluding, CONNECTOR],
        &[],
        Refusal,
        "differ in eu->us.topics.exclude",
    )
    .await;
    expect(
        &[CONNECTOR, DEDICATED],
        &[],
        Refusal,
        "file1: it has no connector.class",
    )
    .await;
    expect(&[CONNECTOR], &[], Warning, "selects all groups").await;
}

#[tokio::test]
async fn importing_as_an_active_standby_pair_reports_the_ignored_settings() {
    let pair = ["--pair", "eu,us"];
    let two_ways = format!("{DEDICATED}us->eu.enabled = true\nus->eu.topics = returns");
    expect(&[&two_ways], &pair, Nowhere, "run init again").await;
    expect(&[&two_ways], &pair, Warning, "us->eu.topics: ignored").await;

    let latest = format!("{DEDICATED}eu.consumer.auto.offset.reset = latest");
    expect(&[&latest], &pair, Warning, "a pair mirrors all records").await;
    expect(
        &[DEDICATED],
        &["--pair", "us,eu"],
        Refusal,
        "use --pair eu,us",
    )
    .await;
}

#[tokio::test]
async fn a_setting_overridden_by_a_flag_is_reported() {
    let text = format!("{DEDICATED}topics = a");
    for (argument, part, wanted) in [
        (
            "--topics=b",
            Warning,
            "topics: --topics overrides its value",
        ),
        (
            "--destination=127.0.0.1:1",
            Warning,
            "us.bootstrap.servers: --destination overrides its value",
        ),
        (
            "--pair=lyon,us",
            Harmless,
            "eu: --pair calls this cluster lyon",
        ),
    ] {
        expect(&[&text], &[argument], part, wanted).await;
    }
}

#[tokio::test]
async fn a_cluster_alias_that_ends_with_ssl_keeps_its_settings() {
    let text = "clusters = eu-ssl, us-sasl\neu-ssl->us-sasl.enabled = true\n\
                eu-ssl.bootstrap.servers = eu.example.org:9092\n\
                us-sasl.bootstrap.servers = us.example.org:9092\n";
    expect(&[text], &[], Nowhere, "bootstrap.servers").await;
}
