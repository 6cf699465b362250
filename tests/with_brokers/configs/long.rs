//! Tests that the topic configs that delete, reject or change records (retention, compaction, size
//! and timestamp limits) keep their effective values through a switch, a failover and a failback.
//! This must hold whether a value is set on the topic, as a static broker default or as a dynamic
//! one.

use crate::eventually;
use crate::failback::pairs::{RECREATE, start_pair, wait_standing_by};
use crate::support::daemon::Daemon;
use crate::support::kafka::{ClusterOptions, ConfigOf, KafkaCluster, unique};
use crate::support::operate::done;
use crate::support::producer::TestRecord;
use crate::support::steps::{end, end_of, produce, wait_in};

/// The topic config, its broker config, and two values that are not Kafka's default.
const CONFIGS: [(&str, &str, [&str; 2]); 11] = [
    (
        "cleanup.policy",
        "log.cleanup.policy",
        ["compact,delete", "compact"],
    ),
    ("compression.type", "compression.type", ["gzip", "lz4"]),
    (
        "delete.retention.ms",
        "log.cleaner.delete.retention.ms",
        ["7200000", "3600000"],
    ),
    (
        "max.compaction.lag.ms",
        "log.cleaner.max.compaction.lag.ms",
        ["90000000", "80000000"],
    ),
    (
        "max.message.bytes",
        "message.max.bytes",
        ["2000000", "900000"],
    ),
    (
        "message.timestamp.after.max.ms",
        "log.message.timestamp.after.max.ms",
        ["9000000", "8000000"],
    ),
    (
        "message.timestamp.before.max.ms",
        "log.message.timestamp.before.max.ms",
        ["7000000", "6000000"],
    ),
    // This config has only one other value.
    (
        "message.timestamp.type",
        "log.message.timestamp.type",
        ["CreateTime", "LogAppendTime"],
    ),
    (
        "min.compaction.lag.ms",
        "log.cleaner.min.compaction.lag.ms",
        ["50000", "40000"],
    ),
    (
        "retention.bytes",
        "log.retention.bytes",
        ["3000000000", "2000000000"],
    ),
    (
        "retention.ms",
        "log.retention.ms",
        ["259200000", "86400000"],
    ),
];

/// The spellings of one day in `server.properties`. Each takes precedence over the one before it.
const STATIC_RETENTIONS: [(&str, &str); 3] = [
    ("log.retention.hours", "24"),
    ("log.retention.minutes", "1440"),
    ("log.retention.ms", "86400000"),
];

/// These configs act only on a compacted topic.
const OF_THE_CLEANER: [&str; 3] = [
    "delete.retention.ms",
    "max.compaction.lag.ms",
    "min.compaction.lag.ms",
];

/// Returns the values of the configs that act on the topic.
async fn effective(cluster: &KafkaCluster, topic: &str) -> Vec<String> {
    let values = cluster
        .describe_config(&ConfigOf::Topic(topic.into()))
        .await;
    let is_compacted = values["cleanup.policy"].contains("compact");

    CONFIGS
        .into_iter()
        .filter(|(key, ..)| is_compacted || !OF_THE_CLEANER.contains(key))
        .map(|(key, ..)| format!("{key}={}", values[key]))
        .collect()
}

/// One mirror of a pair.
struct Direction<'c> {
    mirror: &'static str,
    daemon: Daemon,
    from: &'c KafkaCluster,
    to: &'c KafkaCluster,
}

impl Direction<'_> {
    /// Returns the effective values on the cluster that is active afterwards.
    async fn move_topic(&mut self, command: &str, topic: &str) -> Vec<String> {
        produce(
            self.from,
            topic,
            0,
            &[TestRecord::new(&unique("key"), "value")],
        )
        .await;
        wait_in(&mut self.daemon, topic, 0, "MIRRORING").await;
        let written = end_of(self.from, topic).await;
        eventually!(
            "the record arrives",
            [copied = end_of(self.to, topic).await],
            copied == written
        );

        let mut arguments = vec![command, "--mirror", self.mirror, "--all", "--yes"];
        if command == "failover" {
            arguments.push("--wait");
        }
        done(&mut self.daemon, &arguments).await;
        wait_standing_by(&mut self.daemon).await;
        effective(self.to, topic).await
    }
}

/// Moves a topic with these `own` configs: a switch there and back, a failover, and a failback.
async fn assert_preserved(
    case: &str,
    home: &KafkaCluster,
    away: &KafkaCluster,
    own: &[(&str, &str)],
) {
    for command in ["switch", "failover"] {
        // After the first move, a topic has its values as overrides. So each command gets a new
        // one.
        let topic = unique(command);
        home.create_topic(&topic, 1, 1, own).await;
        produce(home, &topic, 0, &[TestRecord::new("first", "value")]).await;
        let original = effective(home, &topic).await;

        let (forth, mut back) = start_pair(home, away, &[&topic], RECREATE).await;
        wait_standing_by(&mut back).await;
        let mut forth = Direction {
            mirror: "test",
            daemon: forth,
            from: home,
            to: away,
        };
        let mut back = Direction {
            mirror: "test-back",
            daemon: back,
            from: away,
            to: home,
        };

        assert_eq!(
            forth.move_topic(command, &topic).await,
            original,
            "{case}: {command}"
        );
        assert_eq!(
            back.move_topic("switch", &topic).await,
            original,
            "{case}: back after a {command}"
        );
        end(&mut forth.daemon).await;
        end(&mut back.daemon).await;
    }
}

async fn assert_preserved_both_ways(
    case: &str,
    east: &KafkaCluster,
    west: &KafkaCluster,
    own: &[(&str, &str)],
) {
    tokio::join!(
        assert_preserved(case, east, west, own),
        assert_preserved(case, west, east, own)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn effective_configs_survive_a_switch_a_failover_and_a_failback() {
    let kafka_defaults = ClusterOptions::new("defaults-east").with("log.retention.hours", "168");
    let mut static_defaults = ClusterOptions::new("defaults-west");
    for (key, broker_key, [_, value]) in CONFIGS {
        if key != "retention.ms" {
            static_defaults = static_defaults.with(broker_key, value);
        }
    }
    let (east, mut west) = tokio::join!(
        KafkaCluster::start(kafka_defaults),
        KafkaCluster::start(static_defaults)
    );

    for (spelling, value) in STATIC_RETENTIONS {
        west.restart_with(1, spelling, value).await;
        assert_preserved_both_ways(spelling, &east, &west, &[]).await;
    }

    let own = CONFIGS.map(|(key, _, [value, _])| (key, value));
    assert_preserved_both_ways("on the topic", &east, &west, &own).await;

    // Each cluster gets dynamic defaults that differ from its static ones, and from the other's.
    for (cluster, column) in [(&east, 1), (&west, 0)] {
        let defaults = CONFIGS.map(|(_, broker_key, values)| (broker_key, Some(values[column])));
        cluster.alter_config(&ConfigOf::AllBrokers, &defaults).await;
    }
    assert_preserved_both_ways("dynamic defaults", &east, &west, &[]).await;
}
