//! Tests `truemirror drill`, which rehearses a failover with a temporary canary topic while the
//! real mirror keeps running. It must leave nothing behind, and must also clean up after an
//! interrupted drill. The tests observe only the command and the clusters.

use kafka_protocol::messages::OffsetForLeaderEpochRequest;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use serde_json::Value;
use truemirror_wire::api::admin::text;

use crate::security::acls::{all, guarded_pair};
use crate::support::daemon::{Daemon, config};
use crate::support::fake_broker::{Asked, FakeBroker, answer_metadata, metadata};
use crate::support::kafka::{ConfigOf, KafkaCluster, shared_pair, unique};
use crate::support::operate::offline;
use crate::support::producer::records;
use crate::support::settings::Settings;
use crate::support::steps::{arrives, produce};
use crate::support::{HANG, poll_until};

/// The topics of the drill that a cluster has.
async fn left(cluster: &KafkaCluster, canary: &str) -> Vec<String> {
    let mut found = Vec::new();
    for topic in [canary.to_owned(), format!("{canary}.state")] {
        if cluster.partitions(&topic).await.is_ok() {
            found.push(topic);
        }
    }
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_drill_measures_rpo_and_rto_and_cleans_up_after_an_interrupted_drill() {
    let (source, destination) = shared_pair().await;
    let topic = unique("beside-drill");
    let mirror = unique("drill");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 50)).await;
    let canary = format!("truemirror-drill-{mirror}");
    // The running mirror's pattern also matches the canary topic, which it must ignore.
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let text = config(&from, &to, &[&topic, &canary], "");
    let text = text.set("mirror.name", &*mirror);
    let daemon = Daemon::start(&text);
    arrives(source, destination, &[&topic]).await;

    let file = daemon.config_file();
    let mut interrupted = std::process::Command::new(env!("CARGO_BIN_EXE_truemirror"))
        .args(["drill", "--config"])
        .arg(&file)
        .stdout(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    poll_until("the canary topic is mirrored", async || {
        if let Some(status) = interrupted.try_wait().unwrap() {
            let printed = std::io::read_to_string(interrupted.stdout.take().unwrap()).unwrap();
            panic!("the drill ended before it was interrupted, {status}:\n{printed}");
        }
        let found = left(destination, &canary).await;
        (found.len() == 2)
            .then_some(())
            .ok_or_else(|| format!("{found:?}"))
    })
    .await;
    interrupted.kill().unwrap();
    interrupted.wait().unwrap();
    assert_eq!(left(source, &canary).await, std::slice::from_ref(&canary));

    let (code, printed) = offline("drill", &file, &["--json"]).await;
    assert_eq!(code, Some(0), "{printed}");
    let report: Value = serde_json::from_str(&printed).unwrap();
    eprintln!("{printed}");
    assert_eq!(report["steps"][0]["result"], "3 topics", "{printed}");
    assert!(
        report["rpo"]["records"].as_i64().unwrap() < 10_000,
        "{printed}"
    );
    assert!(report["rto_seconds"].as_f64().unwrap() > 0.0, "{printed}");
    for cluster in [source, destination] {
        assert!(left(cluster, &canary).await.is_empty());
    }
    assert!(daemon.warnings().is_empty(), "{:#?}", daemon.warnings());
    arrives(source, destination, &[&topic]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drill_applies_the_read_only_acls_and_works_with_log_append_time() {
    let lent = guarded_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let brokers = ConfigOf::AllBrokers;
    let key = "log.message.timestamp.type";
    let stamping = [(key, Some("LogAppendTime"))];
    source.alter_config(&brokers, &stamping).await;
    let from = source.direct_bootstrap();
    let to = destination.direct_bootstrap();
    let text = config(&from, &to, &["none"], "");
    let text = text.set("mirror.read_only", "acl");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    let (code, printed) = offline("drill", file.path(), &[]).await;
    source.alter_config(&brokers, &[(key, None)]).await;
    assert_eq!(code, Some(0), "{printed}");
    assert!(printed.contains("deny writes to the copy"), "{printed}");
    assert!(all(destination).await.is_empty());
}

/// Uses fake brokers, because a real broker shows a new topic late only when it is busy.
#[tokio::test]
async fn a_drill_waits_until_the_source_shows_the_new_topic() {
    const CANARY: &str = "truemirror-drill-test";
    let (tell, mut asked_leader) = tokio::sync::watch::channel(());
    let (note_creation, is_created) = tokio::sync::watch::channel(false);
    // Each broker forwards this request to the controller.
    let create = move |asked: &Asked| {
        note_creation.send_replace(true);
        let created = CreatableTopicResult::default().with_name(text(CANARY));
        let answer = CreateTopicsResponse::default().with_topics(vec![created]);
        asked.answer::<CreateTopicsRequest>(&answer)
    };

    let create_at_leader = create.clone();
    let leader = FakeBroker::start(Box::new(move |asked| {
        if asked.is::<CreateTopicsRequest>() {
            return Some(create_at_leader(asked));
        }
        if asked.is::<OffsetForLeaderEpochRequest>() {
            tell.send_replace(());
        }
        answer_metadata(asked, &metadata("c", &[], "other", &[]))
    }))
    .await;

    let brokers = [(1, leader.address)];
    let mut since_creation = 0;
    let broker = FakeBroker::start(Box::new(move |asked| {
        if asked.is::<CreateTopicsRequest>() {
            return Some(create(asked));
        }
        since_creation += i32::from(*is_created.borrow());
        let topic = if since_creation > 10 { CANARY } else { "other" };
        answer_metadata(asked, &metadata("c", &brokers, topic, &[1]))
    }))
    .await;
    let address = broker.address.to_string();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        &file,
        config(&address, &leader.address.to_string(), &["t"], ""),
    )
    .unwrap();
    let mut drill = tokio::process::Command::new(env!("CARGO_BIN_EXE_truemirror"));
    drill
        .args(["drill", "--config"])
        .arg(file.path())
        // As in a read-only container, no temporary file can be created.
        .env("TMPDIR", "/dev/null")
        .kill_on_drop(true);
    tokio::select! {
        ended = drill.output() => panic!("the drill did not begin to write: {ended:?}"),
        asked = tokio::time::timeout(HANG, asked_leader.changed()) => asked.unwrap().unwrap(),
    }
}
