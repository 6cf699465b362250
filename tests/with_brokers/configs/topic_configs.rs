//! Tests topic config sync: which configs follow the source, and what happens to those that are
//! excluded or that the destination rejects.
//!
//! While a topic is mirrored, truemirror holds some of its configs at override values (for example
//! `retention.ms=-1`), so that the destination neither deletes nor rejects records. It restores the
//! real values when the topic is stopped.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use bytes::BytesMut;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{
    DescribeConfigsResponse, IncrementalAlterConfigsResponse, MetadataResponse,
};
use kafka_protocol::protocol::{Encodable, HeaderVersion, StrBytes};

use crate::eventually;
use crate::support::daemon::{Daemon, config};
use crate::support::groups::{commit, offset, wait_offset};
use crate::support::kafka::{
    ConfigOf, DESTINATION_RETENTION, KafkaCluster, REQUEST_TIMED_OUT, shared_pair, unique,
};
use crate::support::operate::{delete_when_restored, done, refused};
use crate::support::pairs::proxied_pair;
use crate::support::poll_until;
use crate::support::producer::{TestRecord, records};
use crate::support::proxy::{Action, Rule};
use crate::support::raw::{on_answer, position};
use crate::support::settings::Settings;
use crate::support::status::{is_in, wait_rounds};
use crate::support::steps::{arrives, end, produce, start, wait_in};

/// Api keys.
const METADATA: i16 = 3;
const DESCRIBE_CONFIGS: i16 = 32;
const INCREMENTAL_ALTER_CONFIGS: i16 = 44;

/// Error code of POLICY_VIOLATION.
const POLICY_VIOLATION: i16 = 44;

/// The default configs of the destination.
const DEFAULTS: [(&str, &str); 6] = [
    ("flush.messages", "9223372036854775807"),
    ("max.message.bytes", "800000"),
    ("min.insync.replicas", "1"),
    ("retention.ms", DESTINATION_RETENTION),
    ("segment.bytes", "1073741824"),
    ("segment.ms", "604800000"),
];

fn default_of(key: &str) -> &'static str {
    DEFAULTS.iter().find(|(of, _)| *of == key).unwrap().1
}

pub(crate) async fn set(cluster: &KafkaCluster, topic: &str, entries: &[(&str, Option<&str>)]) {
    let of = ConfigOf::Topic(topic.to_owned());
    cluster.alter_config(&of, entries).await;
}

/// Changes configs of a mirrored topic on the destination, and waits until the daemon logs that it
/// has reverted `key`. That may happen before the change is visible to anyone else.
async fn set_until_reverted(
    daemon: &Daemon,
    destination: &KafkaCluster,
    topic: &str,
    key: &str,
    entries: &[(&str, Option<&str>)],
) {
    let put_right = || {
        let lines = daemon.log_lines_with(&["topic configs synced from the source", topic, key]);
        lines.len()
    };
    let before = put_right();
    let of = ConfigOf::Topic(topic.to_owned());
    destination.ask_config(&of, entries).await;
    eventually!("it is put right", [now = put_right()], now > before);
}

async fn configs(cluster: &KafkaCluster, topic: &str) -> BTreeMap<String, String> {
    let of = ConfigOf::Topic(topic.to_owned());
    cluster.describe_config(&of).await
}

/// Waits until a topic has these effective config values.
pub(crate) async fn wait_has(cluster: &KafkaCluster, topic: &str, wanted: &[(&str, &str)]) {
    poll_until(&format!("{topic} has {wanted:?}"), async || {
        let found = configs(cluster, topic).await;
        let mut other = wanted.iter().filter(|(key, value)| found[*key] != *value);
        match other.next() {
            None => Ok(()),
            Some((key, _)) => Err(format!("{key}={}", found[*key])),
        }
    })
    .await;
}

/// Waits until a config change of a mirrored topic is copied. A stopped or paused topic must keep
/// its configs meanwhile.
async fn follows(source: &KafkaCluster, destination: &KafkaCluster, topic: &str, value: &str) {
    set(source, topic, &[("segment.ms", Some(value))]).await;
    wait_has(destination, topic, &[("segment.ms", value)]).await;
}

async fn operator(daemon: &mut Daemon, command: &str, topic: &str) {
    let mut arguments = vec![command, "--mirror", "test", "--topics", topic];
    if command == "stop" {
        arguments.push("--yes");
    }
    done(daemon, &arguments).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_config_unknown_to_the_destination_is_logged_once_and_blocks_nothing() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let odd = unique("topic-odd");
    let plain = unique("topic-plain");
    for topic in [&odd, &plain] {
        let own = [("retention.ms", "1000000"), ("segment.ms", "7654321")];
        source.create_topic(topic, 1, 1, &own).await;
        produce(source, topic, 0, &records(1, 20)).await;
    }
    let with_vendors = odd.clone();
    let replace = on_answer(move |answer: &mut DescribeConfigsResponse| {
        let topics = answer.results.iter_mut();
        for topic in topics.filter(|topic| *topic.resource_name == *with_vendors) {
            let vendors = DescribeConfigsResourceResult::default()
                .with_name(StrBytes::from_static_str("vendor.setting"))
                .with_value(Some(StrBytes::from_static_str("1")))
                .with_config_source(1);
            topic.configs.push(vendors);
        }
    });
    source
        .proxy()
        .add(Rule::on(DESCRIBE_CONFIGS, Action::ReplaceAnswer(replace)));
    let mut daemon = start(source, destination, &[&odd, &plain]);

    // The topic is created with its other configs, and is mirrored.
    arrives(source, destination, &[&odd, &plain]).await;
    for topic in [&odd, &plain] {
        wait_has(destination, topic, &[("segment.ms", "7654321")]).await;
    }
    let refused = "truemirror_config_keys_refused";
    let wait_refused = async |daemon: &mut Daemon, wanted: f64| {
        eventually!(
            "refused keys are counted",
            [found = daemon.metric_sum(refused, &[("mirror", "test")]).await],
            found == wanted
        );
    };
    wait_refused(&mut daemon, 1.0).await;
    // Config changes are synced too, for both topics.
    set(source, &odd, &[("segment.bytes", Some("1048576"))]).await;
    wait_has(destination, &odd, &[("segment.bytes", "1048576")]).await;
    follows(source, destination, &plain, "8765432").await;
    produce(source, &odd, 0, &records(2, 20)).await;
    arrives(source, destination, &[&odd]).await;

    // The rejected config is not retried, once a sync round has seen the latest change.
    let rounds = async |daemon: &mut Daemon, more: f64| {
        let rounds = "truemirror_sync_failures_total";
        let before = daemon.metric_sum(rounds, &[("task", "configs")]).await;
        eventually!(
            "more rounds",
            [now = daemon.metric_sum(rounds, &[("task", "configs")]).await],
            now >= before + more
        );
    };
    rounds(&mut daemon, 2.0).await;
    destination.proxy().reset_counts();
    rounds(&mut daemon, 3.0).await;
    assert_eq!(destination.proxy().requests(INCREMENTAL_ALTER_CONFIGS), 0);
    let lines = daemon.warnings();
    let [line] = &*lines else {
        panic!("{lines:#?}");
    };
    for part in [&*odd, "vendor.setting", "value=\"1\"", "config_exclude"] {
        assert!(line.contains(part), "{part} in {line}");
    }
    let shown = done(&mut daemon, &["describe", "--mirror", "test"]).await;
    assert!(
        shown.contains(&format!("vendor.setting=1 of topic {odd}")),
        "{shown}"
    );

    // The stop also restores the held configs. The rejected config is no longer reported.
    for topic in [&plain, &odd] {
        operator(&mut daemon, "stop", topic).await;
        wait_in(&mut daemon, topic, 0, "STOPPED").await;
        wait_has(destination, topic, &[("retention.ms", "1000000")]).await;
    }
    wait_refused(&mut daemon, 0.0).await;
    let shown = done(&mut daemon, &["describe", "--mirror", "test"]).await;
    assert!(!shown.contains("vendor.setting"), "{shown}");
    end(&mut daemon).await;
}

/// Returns POLICY_VIOLATION for this topic to every request that contains `value`.
fn refused_value(topic: &str, value: &'static str) -> Action {
    let result = AlterConfigsResourceResponse::default()
        .with_error_code(POLICY_VIOLATION)
        .with_resource_type(2)
        .with_resource_name(StrBytes::from_string(topic.to_owned()));
    let refusal = IncrementalAlterConfigsResponse::default().with_responses(vec![result]);
    Action::AnswerItself(Arc::new(move |request| {
        position(request, value.as_bytes())?;
        let version = i16::from_be_bytes([request[2], request[3]]);
        let header_version = IncrementalAlterConfigsResponse::header_version(version);
        let mut answer = BytesMut::from(&request[4..8]);
        if header_version > 0 {
            // No tagged fields.
            answer.extend([0]);
        }
        refusal.encode(&mut answer, version).unwrap();
        Some(answer.to_vec())
    }))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_config_rejected_when_mirroring_stops_does_not_cause_later_changes_to_be_reverted() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let [topic, group] = ["given-back", "given-back-g"].map(unique);
    let own = [("retention.ms", "98765432"), ("compression.type", "gzip")];
    source.create_topic(&topic, 1, 1, &own).await;
    produce(source, &topic, 0, &records(1, 50)).await;
    let extra = format!("[mirror.groups]\ninterval = \"1h\"\ninclude = [\"{group}\"]\n");
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let mut daemon = Daemon::start(&config(&from, &to, &[&topic], &extra));
    arrives(source, destination, &[&topic]).await;
    commit(source, &group, &[(&topic, 0, 15)], "").await;
    let refused = refused_value(&topic, "98765432");
    destination
        .proxy()
        .add(Rule::on(INCREMENTAL_ALTER_CONFIGS, refused));
    operator(&mut daemon, "stop", &topic).await;
    daemon
        .wait_logged(&["WARN", "key=retention.ms", "98765432", &topic])
        .await;
    wait_in(&mut daemon, &topic, 0, "STOPPED").await;
    wait_has(destination, &topic, &[("compression.type", "gzip")]).await;
    assert_eq!(offset(destination, &group, &topic, 0).await, Some(15));

    // From here on the topic belongs to its users, and truemirror must not change it.
    commit(source, &group, &[(&topic, 0, 40)], "").await;
    let by_hand = [("compression.type", "lz4"), ("retention.ms", "5000000")];
    set(
        destination,
        &topic,
        &by_hand.map(|(key, value)| (key, Some(value))),
    )
    .await;
    delete_when_restored(&mut daemon).await;
    wait_has(destination, &topic, &by_hand).await;
    assert_eq!(offset(destination, &group, &topic, 0).await, Some(15));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switch_is_aborted_if_the_destination_does_not_validate_its_final_configs() {
    let lent = proxied_pair().await;
    let (source, destination) = (lent.source, lent.destination);
    let topic = unique("unvalidated");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 5)).await;
    let mut daemon = start(source, destination, &[&topic]);
    arrives(source, destination, &[&topic]).await;

    let without_controller = on_answer(|answer: &mut IncrementalAlterConfigsResponse| {
        answer.responses[0].error_code = REQUEST_TIMED_OUT;
    });
    let rule = Rule::on(
        INCREMENTAL_ALTER_CONFIGS,
        Action::ReplaceAnswer(without_controller),
    );
    destination.proxy().add(rule);
    let switch = ["switch", "--mirror", "test", "--all", "--yes"];
    refused(&mut daemon, &switch, "REQUEST_TIMED_OUT").await;

    produce(source, &topic, 0, &records(2, 5)).await;
    arrives(source, destination, &[&topic]).await;
    assert_eq!(configs(destination, &topic).await["retention.ms"], "-1");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_excluded_config_keeps_the_destinations_own_value() {
    let (source, destination) = shared_pair().await;
    let new = unique("topic-new");
    let old = unique("topic-old");
    let own = [
        ("max.message.bytes", "2000000"),
        ("retention.ms", "300000"),
        ("segment.ms", "7654321"),
    ];
    for topic in [&new, &old] {
        source.create_topic(topic, 1, 1, &own).await;
        produce(source, topic, 0, &records(1, 20)).await;
    }
    let kept = [
        ("retention.ms", "123456789"),
        ("flush.messages", "77"),
        ("max.message.bytes", "900000"),
    ];
    destination.create_topic(&old, 1, 1, &kept).await;
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let text = config(&from, &to, &[&new, &old], "");
    let excluded = ["retention.ms", "max.*", "flush.*"];
    let mut daemon = Daemon::start(&text.set_list("mirror.topics.config_exclude", &excluded));
    arrives(source, destination, &[&new, &old]).await;
    for topic in [&new, &old] {
        // While the topic is mirrored, the destination must neither delete nor reject its records.
        let held = [
            ("max.message.bytes", "2000000"),
            ("retention.ms", "-1"),
            ("segment.ms", "7654321"),
        ];
        wait_has(destination, topic, &held).await;
    }
    set(source, &new, &[("retention.ms", Some("400000"))]).await;
    set(source, &old, &[("flush.messages", Some("5"))]).await;
    follows(source, destination, &new, "8765432").await;
    follows(source, destination, &old, "8765432").await;
    for topic in [&new, &old] {
        operator(&mut daemon, "stop", topic).await;
        wait_in(&mut daemon, topic, 0, "STOPPED").await;
    }
    let defaults = ["max.message.bytes", "retention.ms"].map(|key| (key, default_of(key)));
    wait_has(destination, &new, &defaults).await;
    wait_has(destination, &old, &kept).await;
    end(&mut daemon).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn configs_are_synced_without_warnings_except_for_cluster_specific_ones() {
    let (source, destination) = shared_pair().await;
    let topic = unique("topic");
    let own = [("min.insync.replicas", "2"), ("segment.ms", "7654321")];
    source.create_topic(&topic, 1, 1, &own).await;
    let mut daemon = start(source, destination, &[&topic]);
    let first = [
        ("segment.ms", "7654321"),
        ("min.insync.replicas", default_of("min.insync.replicas")),
    ];
    wait_in(&mut daemon, &topic, 0, "MIRRORING").await;
    wait_has(destination, &topic, &first).await;
    // Of three manual changes, the config that the source lacks is removed, the excluded one stays,
    // and the one that makes the copy less durable than its original is undone.
    let by_hand = [
        ("flush.messages", Some("5")),
        ("leader.replication.throttled.replicas", Some("*")),
        ("unclean.leader.election.enable", Some("true")),
    ];
    set_until_reverted(&daemon, destination, &topic, "flush.messages", &by_hand).await;
    // One is added, one is changed.
    let changes = [
        ("segment.ms", Some("8765432")),
        ("segment.bytes", Some("1048576")),
    ];
    set(source, &topic, &changes).await;
    let all = [
        ("segment.ms", "8765432"),
        ("segment.bytes", "1048576"),
        ("flush.messages", default_of("flush.messages")),
        ("leader.replication.throttled.replicas", "*"),
        ("unclean.leader.election.enable", "false"),
        ("min.insync.replicas", default_of("min.insync.replicas")),
    ];
    wait_has(destination, &topic, &all).await;
    // Both are removed.
    set(
        source,
        &topic,
        &[("segment.ms", None), ("segment.bytes", None)],
    )
    .await;
    let defaults = ["segment.ms", "segment.bytes"].map(|key| (key, default_of(key)));
    wait_has(destination, &topic, &defaults).await;
    // The daemon reverts a manual config change at the destination.
    let by_hand = [("segment.ms", Some("1")), ("retention.ms", Some("5"))];
    set_until_reverted(&daemon, destination, &topic, "segment.ms", &by_hand).await;
    wait_has(destination, &topic, &defaults).await;
    wait_has(destination, &topic, &[("retention.ms", "-1")]).await;
    let lines = daemon.warnings();
    assert!(lines.is_empty(), "{lines:#?}");
    end(&mut daemon).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn source_changes_to_overridden_configs_take_effect_when_the_topic_is_stopped() {
    let (source, destination) = shared_pair().await;
    let topic = unique("held-changes");
    let own = [
        ("retention.ms", "86400000"),
        ("retention.bytes", "1000000000"),
    ];
    source.create_topic(&topic, 1, 1, &own).await;
    produce(source, &topic, 0, &records(1, 20)).await;
    let mut daemon = start(source, destination, &[&topic]);
    arrives(source, destination, &[&topic]).await;
    let changes = [
        ("retention.ms", Some("123456789")),
        ("retention.bytes", None),
        ("max.message.bytes", Some("4000000")),
        ("cleanup.policy", Some("compact")),
        ("compression.type", Some("gzip")),
    ];
    set(source, &topic, &changes).await;
    // The held configs follow the source's new values where needed, and the records are still
    // copied.
    let held = [
        ("retention.ms", "-1"),
        ("retention.bytes", "-1"),
        ("max.message.bytes", "4000000"),
        ("cleanup.policy", "compact,delete"),
        ("compression.type", "producer"),
    ];
    wait_has(destination, &topic, &held).await;
    let large = TestRecord {
        value: Some((0..3_000_000).map(|_| rand::random()).collect()),
        ..TestRecord::new("large", "")
    };
    produce(source, &topic, 0, &[large]).await;
    arrives(source, destination, &[&topic]).await;
    follows(source, destination, &topic, "7654321").await;
    operator(&mut daemon, "stop", &topic).await;
    wait_in(&mut daemon, &topic, 0, "STOPPED").await;
    let restored = [
        ("retention.ms", "123456789"),
        ("retention.bytes", "-1"),
        ("max.message.bytes", "4000000"),
        ("cleanup.policy", "compact"),
        ("compression.type", "gzip"),
    ];
    wait_has(destination, &topic, &restored).await;
    end(&mut daemon).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn configs_and_offsets_of_a_recreated_source_topic_are_not_synced_to_the_old_copy() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let [topic, beside, group] = ["anew", "beside", "anew-g"].map(unique);
    let own = [("retention.ms", "86400000"), ("segment.ms", "7654321")];
    for topic in [&topic, &beside] {
        source.create_topic(topic, 1, 1, &own).await;
    }
    produce(source, &topic, 0, &records(1, 20)).await;
    commit(source, &group, &[(&topic, 0, 15)], "").await;
    let extra = format!("[mirror.groups]\ninterval = \"200ms\"\ninclude = [\"{group}\"]\n");
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let mut daemon = Daemon::start(&config(&from, &to, &[&topic], &extra));
    arrives(source, destination, &[&topic]).await;
    wait_offset(destination, &group, &topic, 15).await;

    // Make the Metadata responses for all topics stale, so that they still show the old topic.
    let first = Arc::new(OnceLock::new());
    let seen = Arc::clone(&first);
    let mirrored = topic.clone();
    let lag = on_answer(move |answer: &mut MetadataResponse| {
        let place = |name: &str| {
            let mut names = answer.topics.iter().map(|topic| topic.name.as_ref());
            names.position(|found| found.is_some_and(|found| ***found == *name))
        };
        if place(&beside).is_some() {
            let found = place(&mirrored).map(|place| answer.topics.remove(place));
            let first: &MetadataResponseTopic = seen.get_or_init(|| found.unwrap());
            answer.topics.push(first.clone());
        }
    });
    let proxy = source.proxy();
    proxy.add(Rule::on(METADATA, Action::ReplaceAnswer(lag)));
    poll_until("a listing", async || {
        first.get().map(|_| ()).ok_or_else(|| "none".to_owned())
    })
    .await;
    source.delete_topic(&topic).await;
    source.create_topic(&topic, 1, 1, &[]).await;
    commit(source, &group, &[(&topic, 0, 3)], "").await;
    wait_rounds(&mut daemon, "configs", 2).await;
    wait_rounds(&mut daemon, "groups", 2).await;
    let still = [("retention.ms", "-1"), ("segment.ms", "7654321")];
    wait_has(destination, &topic, &still).await;
    assert_eq!(offset(destination, &group, &topic, 0).await, Some(15));

    proxy.clear();
    daemon.wait_logged(&["deleted and recreated", &topic]).await;
    daemon
        .wait_until("the HTTP status shows the failure", |status| {
            let error = &status["mirrors"][0]["topic_errors"][0];
            error["topic"] == *topic && is_in(status, &topic, 0, "FAILED")
        })
        .await;

    operator(&mut daemon, "stop", &topic).await;
    wait_in(&mut daemon, &topic, 0, "STOPPED").await;
    wait_has(destination, &topic, &own).await;
    assert_eq!(offset(destination, &group, &topic, 0).await, Some(15));
    end(&mut daemon).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn configs_of_paused_and_stopped_topics_are_not_synced() {
    let (source, destination) = shared_pair().await;
    let [live, paused, stopped] =
        ["live", "paused", "stopped"].map(|name| unique(&format!("alone-{name}")));
    let own = [("retention.ms", "86400000"), ("segment.ms", "7654321")];
    for topic in [&live, &paused, &stopped] {
        source.create_topic(topic, 1, 1, &own).await;
        produce(source, topic, 0, &records(1, 20)).await;
    }
    let mut daemon = start(source, destination, &[&live, &paused, &stopped]);
    arrives(source, destination, &[&live, &paused, &stopped]).await;
    operator(&mut daemon, "pause", &paused).await;
    operator(&mut daemon, "stop", &stopped).await;
    wait_in(&mut daemon, &paused, 0, "PAUSED").await;
    wait_in(&mut daemon, &stopped, 0, "STOPPED").await;
    wait_has(destination, &stopped, &own).await;
    // From here on, the destination's users manage the configs of the stopped topic.
    let by_hand = [
        ("retention.ms", Some("5000000")),
        ("flush.messages", Some("5")),
    ];
    set(destination, &stopped, &by_hand).await;
    for topic in [&paused, &stopped] {
        let changes = [("segment.ms", Some("1")), ("retention.ms", Some("6000000"))];
        set(source, topic, &changes).await;
    }
    // Wait for at least two sync rounds that began after these changes.
    follows(source, destination, &live, "1111111").await;
    follows(source, destination, &live, "2222222").await;
    let untouched = [
        ("segment.ms", "7654321"),
        ("retention.ms", "5000000"),
        ("flush.messages", "5"),
    ];
    let now = configs(destination, &stopped).await;
    for (key, value) in untouched {
        assert_eq!(now[key], value, "{key}");
    }
    let now = configs(destination, &paused).await;
    assert_eq!(
        (&*now["segment.ms"], &*now["retention.ms"]),
        ("7654321", "-1")
    );
    operator(&mut daemon, "resume", &paused).await;
    wait_has(destination, &paused, &[("segment.ms", "1")]).await;
    end(&mut daemon).await;
}
