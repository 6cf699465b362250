//! Tests against brokers that imitate two changes of Kafka 4.5: the name `__mirror_state` is reserved,
//! and ListOffsets with a replica ID needs ClusterAction.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::{
    ApiKey, ListOffsetsRequest, ListOffsetsResponse, RequestHeader, ResponseHeader,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion};

use crate::eventually;
use crate::failback::pairs::wait_standing_by;
use crate::support::daemon::{Daemon, config};
use crate::support::kafka::{ClusterOptions, KafkaCluster};
use crate::support::nodes::compile;
use crate::support::operate::{done, offline, operate, text, topic_command};
use crate::support::producer::records;
use crate::support::proxy::{Action, Rule};
use crate::support::settings::Settings;
use crate::support::steps::{arrives, end_of, produce, restart, wait_in};

const TOPIC: &str = "orders";
const TOPIC_AUTHORIZATION_FAILED: i16 = 29;

/// The denial of a ListOffsets request with a replica ID; `None` for a consumer's request.
fn deny_replicas(frame: &[u8]) -> Option<Vec<u8>> {
    let version = i16::from_be_bytes([frame[2], frame[3]]);
    let mut bytes = Bytes::copy_from_slice(frame);
    let header = RequestHeader::decode(&mut bytes, ListOffsetsRequest::header_version(version));
    let request = ListOffsetsRequest::decode(&mut bytes, version).unwrap();
    if request.replica_id == -1 {
        return None;
    }

    let topics = request.topics.into_iter().map(|topic| {
        let denials = topic.partitions.iter().map(|partition| {
            ListOffsetsPartitionResponse::default()
                .with_partition_index(partition.partition_index)
                .with_error_code(TOPIC_AUTHORIZATION_FAILED)
        });
        ListOffsetsTopicResponse::default()
            .with_partitions(denials.collect())
            .with_name(topic.name)
    });

    let mut response = Vec::new();
    ResponseHeader::default()
        .with_correlation_id(header.unwrap().correlation_id)
        .encode(&mut response, ListOffsetsResponse::header_version(version))
        .unwrap();
    ListOffsetsResponse::default()
        .with_topics(topics.collect())
        .encode(&mut response, version)
        .unwrap();
    Some(response)
}

async fn start_guarded(options: ClusterOptions) -> KafkaCluster {
    let cluster = KafkaCluster::start(options.proxied()).await;
    let denial = Action::AnswerItself(Arc::new(deny_replicas));
    cluster
        .proxy()
        .add(Rule::on(ApiKey::ListOffsets as i16, denial));
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pair_keeps_its_states_and_switches_after_an_upgrade_of_its_standby() {
    let mut upgradable = ClusterOptions::new("next-west");
    upgradable.plugins.push(compile("next", "ReservingKafka"));
    let (east, mut west) = tokio::join!(
        start_guarded(ClusterOptions::new("next-east")),
        start_guarded(upgradable)
    );
    east.create_topic(TOPIC, 1, 1, &[]).await;
    produce(&east, TOPIC, 0, &records(1, 10)).await;

    let file = config(&east.bootstrap(), &west.bootstrap(), &[TOPIC], "")
        .set("state.topic", "__mirror_state")
        .set("mirror.pair", "test-back");
    let mut forth = Daemon::start(&file);
    let (code, reversed) = offline("reverse", &forth.config_file(), &[]).await;
    assert_eq!(code, Some(0), "{reversed}");
    let reversed = reversed
        .set("listener.bind", "127.0.0.1:0")
        .set("http.bind", "127.0.0.1:0");
    let mut back = Daemon::start(&reversed);

    arrives(&east, &west, &[TOPIC]).await;
    wait_standing_by(&mut back).await;
    topic_command(&mut forth, "pause", TOPIC).await;
    wait_in(&mut forth, TOPIC, 0, "PAUSED").await;

    west.restart_as(1, "ReservingKafka").await;
    forth.wait_logged(&["created", "__truemirror_state"]).await;
    restart(&mut forth).await;
    wait_in(&mut forth, TOPIC, 0, "PAUSED").await;
    topic_command(&mut forth, "resume", TOPIC).await;

    let moves = [
        (&mut forth, "test", &east, &west),
        (&mut back, "test-back", &west, &east),
    ];
    for (daemon, mirror, source, destination) in moves {
        eventually!(
            "a switch is ready",
            [output = operate(daemon, &["status"]).await],
            text(&output.stdout).contains("Switch    ready")
        );
        done(daemon, &["switch", "--mirror", mirror, "--all", "--yes"]).await;
        produce(destination, TOPIC, 0, &records(2, 5)).await;
        arrives(destination, source, &[TOPIC]).await;
    }
    assert_eq!(end_of(&west, TOPIC).await, 20);

    // Kafka's tool fails for a group whose assignment names a topic that does not exist.
    let group = [
        "--describe",
        "--all-groups",
        "--bootstrap-server",
        &west.direct_bootstrap(),
    ];
    let class = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand";
    let described = west.tool(class, &group).await;
    assert!(described.contains(" __truemirror_state "), "{described}");
}
