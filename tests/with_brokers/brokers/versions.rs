//! Mirrors from and to each Kafka version that is still in common use, covering records, consumer
//! offsets, topic configs and operator commands. Edge cases are tested only with the newest
//! version.

use crate::eventually;
use crate::support::checker::{CheckOptions, assert_equal};
use crate::support::ends::wait_for_same_end;
use crate::support::groups::{commit, wait_offset};
use crate::support::kafka::{ClusterOptions, ConfigOf, KafkaCluster, shared_pair, unique};
use crate::support::operate::done;
use crate::support::producer::{Producer, ProducerOptions, records};
use crate::support::status::{scaled, wait_mirrored};
use crate::support::steps::{produce, start, wait_in};

/// The oldest first; true where the cluster has a ZooKeeper.
const VERSIONS: [(&str, bool); 6] = [
    ("2.8.2", true),
    ("3.3.2", false),
    ("3.5.2", true),
    ("3.7.2", false),
    ("3.9.1", false),
    ("4.0.0", false),
];

/// All other tests run with the newest.
#[tokio::test(flavor = "multi_thread")]
async fn older_brokers_are_mirrored_from_and_to() {
    for (version, has_zookeeper) in &VERSIONS[..scaled(1, VERSIONS.len())] {
        eprintln!("Kafka {version}");
        // Also simulate a busy broker that has no room for another fetch session.
        let options = ClusterOptions::version("older", version)
            .with("max.incremental.fetch.session.cache.slots", "0");
        both_ways(match has_zookeeper {
            true => options.with_zookeeper(),
            false => options,
        })
        .await;
    }
}

async fn both_ways(options: ClusterOptions) {
    let (source, destination) = shared_pair().await;
    let old = KafkaCluster::start(options).await;
    tokio::join!(mirrors(&old, destination), mirrors(source, &old));
}

async fn mirrors(source: &KafkaCluster, destination: &KafkaCluster) {
    let name = unique("version");
    let topic = |kind| format!("{name}-{kind}");
    let plain = topic("plain");
    let compacted = topic("compacted");
    let decided = topic("decided");
    let retention = [("retention.ms", "86400000000")];
    source.create_topic(&plain, 3, 1, &retention).await;
    let compact = [("cleanup.policy", "compact")];
    source.create_topic(&compacted, 1, 1, &compact).await;
    source.create_topic(&decided, 1, 1, &[]).await;
    let write = async |seed: u64| {
        for partition in 0..3 {
            produce(source, &plain, partition, &records(seed, 50)).await;
        }
        produce(source, &compacted, 0, &records(seed, 50)).await;
        let options = ProducerOptions::default().transactional(&unique("id"));
        let producer = Producer::new(&source.direct_bootstrap(), &options).await;
        producer.begin().await;
        producer.produce(&decided, 0, &records(seed, 10)).await;
        producer.commit().await;
        producer.begin().await;
        producer.produce(&decided, 0, &records(seed, 10)).await;
        producer.abort().await;
    };
    write(1).await;
    let group = unique("group");
    commit(source, &group, &[(&plain, 0, 42)], "").await;

    let topics = [&*plain, &compacted, &decided];
    let mut daemon = start(source, destination, &topics);
    for topic in topics {
        wait_mirrored(&mut daemon, topic, 0).await;
    }
    wait_offset(destination, &group, &plain, 42).await;
    let operate = async |daemon: &mut _, command: &str, more: &[&str]| {
        let arguments = [&[command, "--mirror", "test", "--all"], more].concat();
        done(daemon, &arguments).await;
    };
    operate(&mut daemon, "pause", &[]).await;
    wait_in(&mut daemon, &plain, 2, "PAUSED").await;
    write(2).await;
    operate(&mut daemon, "resume", &[]).await;
    let from = source.direct_bootstrap();
    let to = destination.direct_bootstrap();
    wait_for_same_end(&from, &to, &topics).await;
    assert_equal(&from, &to, &[&plain, &decided], &CheckOptions::default()).await;
    let cleaned = CheckOptions {
        compacted: true,
        ..CheckOptions::default()
    };
    assert_equal(&from, &to, &[&compacted], &cleaned).await;

    operate(&mut daemon, "stop", &["--yes"]).await;
    for topic in topics {
        wait_in(&mut daemon, topic, 0, "STOPPED").await;
    }
    eventually!(
        "configs are given back",
        [
            topic = ConfigOf::Topic(plain.clone()),
            found = destination.describe_config(&topic).await,
            kept = found.get("retention.ms").map(String::as_str)
        ],
        kept == Some("86400000000")
    );
}

/// For `tests/run full`: each test starts a cluster.
mod long {
    use super::*;
    use crate::failback::pairs::{RECREATE, start_pair, wait_standing_by};
    use crate::support::operate::done;
    use crate::support::steps::{arrives, end, restart, wait_in};

    /// When the old cluster is upgraded, it is active for one topic, is the standby for another,
    /// and has not yet learned that a third has failed over.
    #[tokio::test(flavor = "multi_thread")]
    async fn a_pair_keeps_mirroring_when_a_broker_upgrade_introduces_topic_ids() {
        const PROTOCOL: &str = "inter.broker.protocol.version";
        let (_, new) = shared_pair().await;
        let options = ClusterOptions::version("first-ids", "2.8.2").with_zookeeper();
        let mut old = KafkaCluster::start(options.with(PROTOCOL, "2.7")).await;
        let [active, standby, failed] = &["active", "standby", "failed"].map(unique);
        for topic in [active, standby, failed] {
            old.create_topic(topic, 1, 1, &[]).await;
            produce(&old, topic, 0, &records(1, 10)).await;
        }

        let (mut forth, mut back) = start_pair(&old, new, &[active, standby], RECREATE).await;
        let (mut survivor, mut returning) = start_pair(&old, new, &[failed], RECREATE).await;
        arrives(&old, new, &[active, standby, failed]).await;
        wait_standing_by(&mut back).await;
        wait_standing_by(&mut returning).await;
        done(
            &mut forth,
            &["switch", "--mirror", "test", "--topics", standby, "--yes"],
        )
        .await;
        wait_in(&mut back, standby, 0, "MIRRORING").await;
        end(&mut returning).await;
        done(&mut survivor, &["pause", "--mirror", "test", "--all"]).await;
        wait_in(&mut survivor, failed, 0, "PAUSED").await;
        produce(&old, failed, 0, &records(2, 3)).await;
        done(
            &mut survivor,
            &["failover", "--mirror", "test", "--all", "--yes", "--wait"],
        )
        .await;

        old.restart_with(1, PROTOCOL, "2.8").await;
        returning.start_again();
        wait_in(&mut returning, failed, 0, "MIRRORING").await;
        returning
            .wait_logged(&["are in the rescue topic", "records=3"])
            .await;

        produce(&old, active, 0, &records(3, 10)).await;
        arrives(&old, new, &[active]).await;
        done(
            &mut forth,
            &["switch", "--mirror", "test", "--all", "--yes"],
        )
        .await;
        for topic in [active, standby, failed] {
            produce(new, topic, 0, &records(4, 10)).await;
        }
        arrives(new, &old, &[active, standby, failed]).await;

        done(
            &mut back,
            &["switch", "--mirror", "test-back", "--all", "--yes"],
        )
        .await;
        for topic in [active, standby] {
            produce(&old, topic, 0, &records(5, 10)).await;
        }
        arrives(&old, new, &[active, standby]).await;
        back.assert_never_logged("source-topic-deleted");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_cluster_without_topic_ids_is_mirrored_from_and_to() {
        let options = ClusterOptions::version("no-ids", "3.5.2").with_zookeeper();
        both_ways(options.with("inter.broker.protocol.version", "2.7")).await;
    }

    /// In that version only the controller creates topics, and the group coordinator does not tell
    /// a restarted member that it is the group leader.
    #[tokio::test(flavor = "multi_thread")]
    async fn new_topics_are_mirrored_to_the_oldest_kafka_version_after_a_restart() {
        let (source, _) = shared_pair().await;
        let old = KafkaCluster::start(ClusterOptions {
            brokers: 2,
            ..ClusterOptions::version("two", "2.8.2").with_zookeeper()
        })
        .await;
        // This makes the second broker the controller.
        old.stop(1).await;
        old.start_again(1);
        old.wait_ready().await;
        let name = unique("restarted");
        let mut daemon = start(source, &old, &[&format!("{name}-.*")]);
        for round in 0..3 {
            let topic = format!("{name}-{round}");
            source.create_topic(&topic, 1, 1, &[]).await;
            produce(source, &topic, 0, &records(round, 5)).await;
            arrives(source, &old, &[&topic]).await;
            restart(&mut daemon).await;
            wait_mirrored(&mut daemon, &topic, 0).await;
        }
    }
}
