//! Processor time and memory of a process that has nothing to copy.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::support::daemon::{Daemon, config};
use crate::support::ends::ends;
use crate::support::kafka::{ClusterOptions, KafkaCluster, unique};
use crate::support::process::{cpu_time, resident_bytes};
use crate::support::settings::Settings;

#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_idle_partitions_use_little_cpu_and_memory() {
    let source = KafkaCluster::start(ClusterOptions::new("source")).await;
    let destination = KafkaCluster::start(ClusterOptions::new("destination")).await;
    let topics: Vec<String> = (0..20).map(|n| unique(&format!("idle{n}"))).collect();
    for topic in &topics {
        source.create_topic(topic, 50, 1, &[]).await;
    }
    let names: Vec<&str> = topics.iter().map(String::as_str).collect();
    let mut daemon = Daemon::start(
        &config(&source.bootstrap(), &destination.bootstrap(), &names, "")
            .set("mirror.metadata_refresh_interval", "30s"),
    );
    daemon
        .wait_until("all are mirroring", |status| {
            let partitions = status["mirrors"][0]["partitions"].as_array();
            partitions.is_some_and(|found| {
                found.len() == 1_000 && found.iter().all(|p| p["state"] == "MIRRORING")
            })
        })
        .await;
    sleep(Duration::from_secs(3)).await;
    let pid = daemon.pid().unwrap();
    let cpu = cpu_time(pid).unwrap();
    let since = Instant::now();
    // Measure whole metadata refresh intervals, because a refresh is most of the work.
    sleep(Duration::from_secs(60)).await;
    let used = (cpu_time(pid).unwrap() - cpu).as_secs_f64() / since.elapsed().as_secs_f64();
    let memory = resident_bytes(pid).unwrap() as f64 / 1024.0 / 1024.0;
    eprintln!(
        "1,000 idle partitions: {:.2} % of one core, {memory:.1} MiB",
        used * 100.0
    );
    assert!(used < 0.02, "{:.2} % of one core", used * 100.0);
    assert!(memory < 100.0, "{memory:.1} MiB");
    let first = ends(
        &destination.bootstrap(),
        Box::leak(topics[0].clone().into_boxed_str()),
        "read_uncommitted",
    )
    .await;
    assert_eq!(first.len(), 50);
}
