//! Configures test brokers with tiered storage, using Kafka's `LocalTieredStorage` plugin and a
//! local directory as the remote store.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use super::kafka::{ClusterOptions, KafkaCluster};
use super::nodes::default_version;
use super::poll_until;

static PLUGIN: LazyLock<PathBuf> = LazyLock::new(|| {
    let version = default_version();
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let jar = directory.join(format!("kafka-storage-{version}-test-fixtures.jar"));
    if !jar.exists() {
        let mut maven = Command::new("mvn");
        maven.args(["-q", "-B", "dependency:copy"]);
        maven.arg(format!(
            "-Dartifact=org.apache.kafka:kafka-storage:{version}:jar:test-fixtures"
        ));
        maven.arg(format!("-DoutputDirectory={}", directory.display()));
        assert!(maven.status().unwrap().success());
    }
    jar
});

/// A broker that uploads closed segments to `remote` within a second.
pub fn tiered_broker(name: &str, remote: &Path) -> ClusterOptions {
    let class = "org.apache.kafka.server.log.remote.storage.LocalTieredStorage";
    ClusterOptions::new(name)
        .with("remote.log.storage.system.enable", "true")
        .with("remote.log.storage.manager.class.name", class)
        .with(
            "remote.log.storage.manager.class.path",
            PLUGIN.to_str().unwrap(),
        )
        .with("rsm.config.dir", remote.to_str().unwrap())
        .with("remote.log.metadata.manager.listener.name", "INTERNAL")
        .with(
            "rlmm.config.remote.log.metadata.topic.replication.factor",
            "1",
        )
        .with("rlmm.config.remote.log.metadata.topic.num.partitions", "1")
        .with("remote.log.manager.task.interval.ms", "500")
        .with("log.initial.task.delay.ms", "500")
        .with("log.retention.check.interval.ms", "500")
}

/// Waits until partition 0 has at most two segments on the broker's disk.
pub async fn wait_uploaded(cluster: &KafkaCluster, topic: &str) {
    let log = cluster.broker_log_dir(1).join(format!("{topic}-0"));
    poll_until("the segments are remote", async || {
        let files = std::fs::read_dir(&log).unwrap().flatten();
        let local = files
            .filter(|file| file.path().extension().is_some_and(|end| end == "log"))
            .count();
        (local <= 2)
            .then_some(())
            .ok_or_else(|| format!("{local} are local"))
    })
    .await;
}
