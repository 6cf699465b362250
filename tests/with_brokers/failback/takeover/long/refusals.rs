//! Tests clusters on which a takeover would be unsafe. truemirror must report the blocker and
//! remove nothing.

use super::*;
use crate::eventually;
use crate::security::acls::{
    self, ALL, ALLOW, CLUSTER, CLUSTER_ACTION, DESCRIBE, LITERAL, PREFIXED, TOPIC, rule,
};
use crate::support::security::{PASSWORD, secret_file, with_sasl};
use crate::support::settings::Settings;
use crate::support::status::wait_failed;
use crate::support::steps::end_of;

/// Asserts that a new, diverged topic stays FAILED with `words` in its reason, and keeps its
/// records.
async fn refuses(brokers: &KafkaCluster, configure: impl Fn(String) -> String, words: &str) {
    let (source, _) = shared_pair().await;
    let topic = unique("cut-refused");
    for (cluster, seed) in [(source, 1), (brokers, 2)] {
        cluster.create_topic(&topic, 1, 1, &[]).await;
        produce(cluster, &topic, 0, &records(seed, 5)).await;
    }
    let mut daemon = Daemon::start(&configure(truncating(source, brokers, &[&topic])));
    wait_failed(
        &mut daemon,
        &topic,
        0,
        &["but this needs an operator", words],
    )
    .await;
    assert_eq!(end_of(brokers, &topic).await, 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_as_a_broker_is_blocked_on_a_zookeeper_cluster() {
    let options = KafkaOptions::version("takeover-zookeeper", "2.8.2").with_zookeeper();
    refuses(
        &KafkaCluster::start(options).await,
        |text| text,
        "uses ZooKeeper",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_as_a_broker_is_blocked_by_a_missing_acl_or_a_listener_shared_with_clients() {
    let options = KafkaOptions {
        client_protocol: "SASL_PLAINTEXT".into(),
        ..KafkaOptions::version("takeover-shared", "4.0.0")
    };
    // The SASL listener is given to the controller, so clients and brokers share the other
    // listener.
    let options = with_sasl(options)
        .with("controller.listener.names", "CONTROLLER,CLIENT")
        .with("listener.name.client.sasl.enabled.mechanisms", "PLAIN")
        .with(
            "authorizer.class.name",
            "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        );
    let brokers = &KafkaCluster::start(options).await;
    let file = secret_file(brokers.directory(), PASSWORD);
    let configure = |text: String| {
        let text = text
            .set_servers("destination", &brokers.direct_bootstrap())
            .set_list("destination.takeover.controllers", &[&brokers.bootstrap()]);
        format!(
            "{text}[destination.takeover.security]\nprotocol = \"SASL_PLAINTEXT\"\nsasl_mechanism = \"PLAIN\"\n\
             username = \"mirror\"\npassword_file = {file:?}"
        )
    };
    let command = "--add --allow-principal User:mirror --operation ClusterAction --cluster";
    refuses(brokers, configure, command).await;
    let cluster = (CLUSTER, "kafka-cluster", LITERAL);
    acls::create(
        brokers,
        &[rule(cluster, "mirror", "*", CLUSTER_ACTION, ALLOW)],
    )
    .await;
    refuses(brokers, configure, "use the same listener").await;
}

/// Brokers list only the topics that a user may describe, so truemirror would not find its replicas
/// in other topics.
#[tokio::test(flavor = "multi_thread")]
async fn joining_as_a_broker_requires_permission_to_describe_all_topics() {
    const JOINS: &str = "truemirror can join the cluster";
    let lent = acls::guarded_pair().await;
    let brokers = lent.destination;
    let password = secret_file(brokers.directory(), PASSWORD);
    let text = format!(
        "{}[destination.security]\nprotocol = \"SASL_PLAINTEXT\"\nsasl_mechanism = \"PLAIN\"\n\
         username = \"mirror\"\npassword_file = {password:?}\n",
        truncating(lent.source, brokers, &["mirrored"]),
    );
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    let own = [
        (CLUSTER, "kafka-cluster", LITERAL),
        (TOPIC, "mirrored", PREFIXED),
    ];
    let own = own.map(|resource| rule(resource, "mirror", "*", ALL, ALLOW));
    acls::create(brokers, &own).await;
    let (_, printed) = check(file.path(), &["--json"]).await;
    assert!(!printed.contains(JOINS), "{printed}");
    assert!(
        printed.contains("grant Describe on all topics"),
        "{printed}"
    );
    let all = rule((TOPIC, "*", LITERAL), "mirror", "*", DESCRIBE, ALLOW);
    acls::create(brokers, &[all]).await;
    let (_, printed) = check(file.path(), &["--json"]).await;
    assert!(printed.contains(JOINS), "{printed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn truncating_a_partition_is_blocked_by_an_offline_replica_or_a_reassignment() {
    let lent = three_sources().await;
    let brokers = lent.source;
    let offline = unique("cut-offline");
    let moving = unique("cut-moving");
    for topic in [&offline, &moving] {
        brokers.create_topic(topic, 1, 3, &[]).await;
        produce(brokers, topic, 0, &records(1, 5)).await;
    }
    brokers.reassign(&moving, 0, &[1, 2]).await;
    brokers.stop(3).await;
    let (cluster, takeover) = takeover(brokers);
    let refused = async {
        for (topic, words) in [(&offline, "in sync"), (&moving, "being reassigned")] {
            eventually!(
                "a replica is behind",
                [view = &brokers.partitions(topic).await?[&0]],
                view.isr.len() < view.replicas.len()
            );
            let cuts = cuts(&cluster, topic, &[(0, 5)]).await;
            let reason = takeover
                .cut(&cuts, ALWAYS_PERMITTED)
                .await
                .unwrap_err()
                .to_string();
            assert!(reason.contains(words), "{reason}");
        }
        brokers.start_again(3);
    };
    tokio::join!(brokers.reassign(&moving, 0, &[1, 2, 3]), refused);
    for topic in [&offline, &moving] {
        assert_replicas_end_at(brokers, topic, 0, 5).await;
    }
}
