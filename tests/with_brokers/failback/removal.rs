//! Tests the safeguards around deleting a diverged destination topic. The deletion is shown to the
//! operator beforehand, the divergence is confirmed by a second comparison, and nothing is deleted
//! until truemirror has the permissions for every later step.

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::{
    CreateTopicsRequest, CreateTopicsResponse, RequestHeader, ResponseHeader,
};
use kafka_protocol::protocol::{Decodable, Encodable};
use serde_json::{Value, json};
use truemirror_domain::reasons::{Code, Reason};
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::types::TopicId;
use truemirror_kafka::cluster::{Cluster, ClusterOptions, Topics};
use truemirror_kafka::network::peer::Peers;
use truemirror_wire::mirror_rpc::{
    WriteMirrorStatesPartition, WriteMirrorStatesRequest, WriteMirrorStatesTopic,
};

use crate::commands::init::TYPIST;
use crate::failback::rescue::{rescue_topics, restored};
use crate::security::acls::{
    self, ALL, ALLOW, CLUSTER, CLUSTER_ACTION, CREATE, DENY, DESCRIBE, GROUP, LITERAL, PREFIXED,
    TOPIC, TRANSACTIONAL_ID, rule,
};
use crate::support::daemon::{Daemon, config, state_topic, with_state_topic};
use crate::support::kafka::{ConfigOf, KafkaCluster, shared_pair, unique};
use crate::support::operate::{check, done, operate, planned, text};
use crate::support::pairs::proxied_pair;
use crate::support::producer::{Producer, ProducerOptions, TestRecord, records};
use crate::support::proxy::{Action, Rule};
use crate::support::security::{PASSWORD, secret_file};
use crate::support::settings::Settings;
use crate::support::status::{wait_failed, wait_mirrored};
use crate::support::steps::{arrives, end_of, produce, stop_and_time, wait_in};

const RECREATE: &str = "[mirror.policy]\non_divergence = \"recreate\"\n";
pub(super) const BLOCKED_MESSAGE: &str = "the repair is waiting";

pub(super) fn recreating(source: &KafkaCluster, destination: &KafkaCluster, topic: &str) -> String {
    config(
        &source.bootstrap(),
        &destination.bootstrap(),
        &[topic],
        RECREATE,
    )
}

pub(super) async fn topic_id(cluster: &KafkaCluster, topic: &str) -> TopicId {
    let options = ClusterOptions::new(Side::Destination, vec![cluster.direct_bootstrap()]);
    let topics = Topics::Named(vec![topic.into()]);
    let metadata = Cluster::new(options).unwrap().refresh(topics).await;
    metadata.unwrap().topic_id(topic)
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_deleted_before_all_steps_of_recreating_a_diverged_topic_are_permitted() {
    let lent = acls::guarded_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = unique("later-steps");
    for cluster in [source, destination] {
        cluster.create_topic(&topic, 1, 1, &[]).await;
    }
    let options = ProducerOptions::default().transactional(&topic);
    let producer = Producer::new(&source.direct_bootstrap(), &options).await;
    producer.begin().await;
    producer.produce(&topic, 0, &records(1, 10)).await;
    producer.commit().await;
    produce(destination, &topic, 0, &records(2, 3)).await;
    let before = topic_id(destination, &topic).await;
    let allow = |resource, operation| rule(resource, "mirror", "*", operation, ALLOW);
    let state = state_topic(&[&topic]);
    let prefix = "__truemirror_rescue.".to_owned();
    let no_create = rule((TOPIC, &topic, LITERAL), "mirror", "*", CREATE, DENY);
    let rules = [
        allow((TOPIC, &topic, LITERAL), ALL),
        allow((TOPIC, &state, LITERAL), ALL),
        allow((GROUP, "*", LITERAL), ALL),
        allow((CLUSTER, "kafka-cluster", LITERAL), DESCRIBE),
        no_create.clone(),
    ];
    acls::create(destination, &rules).await;
    let file = secret_file(destination.directory(), PASSWORD);
    let mut daemon = Daemon::start(&format!(
        "{}[destination.security]\nprotocol = \"SASL_PLAINTEXT\"\nsasl_mechanism = \"PLAIN\"\nusername = \"mirror\"\npassword_file = {file:?}\n",
        recreating(source, destination, &topic)
    ));
    let grants_transactions = "--operation Describe --transactional-id '*'";
    wait_failed(
        &mut daemon,
        &topic,
        0,
        &[BLOCKED_MESSAGE, grants_transactions],
    )
    .await;
    let (_, printed) = check(&daemon.config_file(), &["--json"]).await;
    assert!(printed.contains(grants_transactions), "{printed}");

    acls::create(
        destination,
        &[allow((TRANSACTIONAL_ID, "*", LITERAL), DESCRIBE)],
    )
    .await;
    let grants_create = format!("--operation Create --topic {topic}");
    wait_failed(&mut daemon, &topic, 0, &[BLOCKED_MESSAGE, &grants_create]).await;
    let (code, printed) = check(&daemon.config_file(), &["--json"]).await;
    assert_eq!(code, Some(1), "{printed}");
    for words in [
        "could not recreate",
        "none of the topic's 3 records will be removed",
        &grants_create,
        &prefix,
    ] {
        assert!(printed.contains(words), "{words} in {printed}");
    }

    acls::delete(destination, Some(&no_create)).await;
    let reason = wait_failed(
        &mut daemon,
        &topic,
        0,
        &[BLOCKED_MESSAGE, "control records"],
    )
    .await;
    assert!(!reason.contains(&grants_create), "{reason}");

    acls::create(
        destination,
        &[allow((CLUSTER, "kafka-cluster", LITERAL), CLUSTER_ACTION)],
    )
    .await;
    wait_failed(
        &mut daemon,
        &topic,
        0,
        &[BLOCKED_MESSAGE, "not saved yet", &prefix],
    )
    .await;
    assert_eq!(topic_id(destination, &topic).await, before);

    acls::create(destination, &[allow((TOPIC, &prefix, PREFIXED), ALL)]).await;
    wait_mirrored(&mut daemon, &topic, 0).await;
    assert_eq!(end_of(destination, &topic).await, 11);
    let saved = rescue_topics(destination, &topic).await;
    assert_eq!(restored(destination, &saved[0]).await.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_could_not_be_recreated_with_its_replication_factor_is_kept() {
    let (source, destination) = shared_pair().await;
    let topic = unique("replicas");
    for (cluster, seed) in [(source, 1), (destination, 2)] {
        cluster.create_topic(&topic, 1, 1, &[]).await;
        produce(cluster, &topic, 0, &records(seed, 3)).await;
    }
    let before = topic_id(destination, &topic).await;
    let text = recreating(source, destination, &topic) + "rescue = false\n";
    let text = text.set("mirror.topics.replication_factor", 2);
    let mut daemon = Daemon::start(&text);
    wait_failed(
        &mut daemon,
        &topic,
        0,
        &[BLOCKED_MESSAGE, "INVALID_REPLICATION_FACTOR"],
    )
    .await;
    assert_eq!(topic_id(destination, &topic).await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn start_and_resume_ask_for_confirmation_before_deleting_a_topic_with_python() {
    let (source, destination) = shared_pair().await;
    let topic = unique("announced");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 20)).await;
    let configuration = recreating(source, destination, &topic);
    let mut daemon = Daemon::start(&configuration);
    wait_mirrored(&mut daemon, &topic, 0).await;
    let command =
        |name, more: &[&'static str]| [&[name, "--mirror", "test", "--all"], more].concat();
    let shown = done(&mut daemon, &command("start", &["--dry-run"])).await;
    assert!(!shown.contains("DELETE"), "{shown}");
    stop_and_time(&mut daemon, &topic, 1).await;
    produce(destination, &topic, 0, &records(2, 7)).await;
    let before = topic_id(destination, &topic).await;

    let shown = done(&mut daemon, &command("start", &["--dry-run"])).await;
    for words in [
        "would DELETE the topic on the destination (27 records)",
        "only on the destination: 7 records, which will be saved",
    ] {
        assert!(shown.contains(words), "{words} in {shown}");
    }
    let shown = done(&mut daemon, &command("start", &["--dry-run", "--json"])).await;
    let removal = &serde_json::from_str::<Value>(&shown).unwrap()[0]["removal"];
    let found = ["action", "records", "recordsOnlyAtDestination"].map(|key| removal[key].clone());
    assert_eq!(found, [json!("recreate"), json!(27), json!(7)], "{shown}");

    let server = daemon.addr_of("listener ready").await.to_string();
    let line = [
        &[env!("CARGO_BIN_EXE_truemirror")],
        &command("start", &[])[..],
        &["--server", &server],
    ]
    .concat();
    let mut typist = Command::new("python3");
    typist.args([
        "-c",
        TYPIST,
        &line.join("\x1f"),
        "Type yes to remove these records from the destination: ",
        "no",
    ]);
    let asked = tokio::task::spawn_blocking(move || typist.output().unwrap());
    let asked = text(&asked.await.unwrap().stdout);
    for words in [
        "will DELETE the topic on the destination (27 records)",
        "nothing was changed",
    ] {
        assert!(asked.contains(words), "{words} in {asked}");
    }
    assert_eq!(topic_id(destination, &topic).await, before);

    // A script has no terminal.
    let unconfirmed = operate(&mut daemon, &command("start", &[])).await;
    assert_eq!(unconfirmed.status.code(), Some(2), "{unconfirmed:?}");
    assert_eq!(topic_id(destination, &topic).await, before);

    let shown = done(&mut daemon, &command("start", &["--yes"])).await;
    assert!(
        shown.contains("will DELETE the topic on the destination (27 records)"),
        "{shown}"
    );
    wait_mirrored(&mut daemon, &topic, 0).await;
    arrives(source, destination, &[&topic]).await;

    done(&mut daemon, &command("pause", &[])).await;
    wait_in(&mut daemon, &topic, 0, "PAUSED").await;
    produce(destination, &topic, 0, &records(3, 2)).await;
    let shown = done(&mut daemon, &command("resume", &["--dry-run"])).await;
    assert!(
        shown.contains("would DELETE the topic on the destination (22 records)"),
        "{shown}"
    );
    // A new deployment does not know that the topic was paused.
    let plan = planned(&with_state_topic(&configuration, &unique("state"))).await;
    let row = plan.iter().find(|row| row["action"] == "recreate");
    let remark = row.unwrap_or_else(|| panic!("{plan:#?}"))["remark"].to_string();
    assert!(
        remark.contains("and 22 records") && remark.contains("; 2 records"),
        "{remark}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_is_kept_if_a_second_comparison_does_not_confirm_its_divergence() {
    let (source, destination) = shared_pair().await;
    let topic = unique("outdated");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 20)).await;
    let mut daemon = Daemon::start(&recreating(source, destination, &topic));
    wait_mirrored(&mut daemon, &topic, 0).await;
    let before = topic_id(destination, &topic).await;
    let verdict = WriteMirrorStatesPartition {
        state: PartitionState::Failed.number(),
        reason: Some(
            Reason::new(
                Code::CopyRecordsDeleted,
                "records were deleted on the destination",
            )
            .into(),
        ),
        diverged_topic_id: before,
        diverged_at: 0,
        retry_attempt: -1,
        ..WriteMirrorStatesPartition::default()
    };
    let request = WriteMirrorStatesRequest {
        mirror_name: "test".into(),
        topics: vec![WriteMirrorStatesTopic {
            name: topic.as_str().into(),
            partitions: vec![verdict],
        }],
        ..WriteMirrorStatesRequest::default()
    };
    let address = daemon
        .addr_of("listener ready")
        .await
        .to_string()
        .parse()
        .unwrap();
    Peers::default()
        .call(&address, &request, Duration::from_secs(10))
        .await
        .unwrap();
    daemon
        .wait_logged(&["a second comparison does not find"])
        .await;
    produce(source, &topic, 0, &records(2, 5)).await;
    wait_mirrored(&mut daemon, &topic, 0).await;
    arrives(source, destination, &[&topic]).await;
    assert_eq!(topic_id(destination, &topic).await, before);
}

/// Responds to CreateTopics like a policy that limits `max.message.bytes` to Kafka's default of
/// 1,048,588.
fn refuse_large_batches(frame: &[u8]) -> Option<Vec<u8>> {
    const POLICY_VIOLATION: i16 = 44;
    let mut frame = Bytes::copy_from_slice(frame);
    let header = RequestHeader::decode(&mut frame, 2).unwrap();
    let version = header.request_api_version;
    let topic = CreateTopicsRequest::decode(&mut frame, version)
        .unwrap()
        .topics
        .remove(0);
    let limit = topic
        .configs
        .iter()
        .find(|config| config.name.as_str() == "max.message.bytes")?;
    if limit.value.as_ref()?.parse::<i64>().unwrap() <= 1_048_588 {
        return None;
    }
    let result = CreatableTopicResult::default()
        .with_name(topic.name)
        .with_error_code(POLICY_VIOLATION);
    let mut answer = BytesMut::new();
    let header = ResponseHeader::default().with_correlation_id(header.correlation_id);
    header.encode(&mut answer, 1).unwrap();
    let response = CreateTopicsResponse::default().with_topics(vec![result]);
    response.encode(&mut answer, version).unwrap();
    Some(answer.to_vec())
}

#[tokio::test(flavor = "multi_thread")]
async fn many_small_diverged_records_are_saved_to_a_rescue_topic_although_a_topic_policy_limits_batch_size()
 {
    const CREATE_TOPICS: i16 = 19;
    const COUNT: usize = 15_000;
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = unique("limited");
    for cluster in [source, destination] {
        cluster.create_topic(&topic, 1, 1, &[]).await;
    }
    produce(
        destination,
        &topic,
        0,
        &vec![TestRecord::new("k", "v"); COUNT],
    )
    .await;
    let policy = Action::AnswerItself(Arc::new(refuse_large_batches));
    destination.proxy().add(Rule::on(CREATE_TOPICS, policy));
    let mut daemon = Daemon::start(&recreating(source, destination, &topic));
    wait_mirrored(&mut daemon, &topic, 0).await;
    let saved = rescue_topics(destination, &topic).await.remove(0);
    assert_eq!(end_of(destination, &saved).await, COUNT as i64);
    let configs = destination.describe_config(&ConfigOf::Topic(saved)).await;
    assert_eq!(configs["max.message.bytes"], "1048588");
}
