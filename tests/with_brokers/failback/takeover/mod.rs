//! Tests the truncation of diverged logs by takeover. truemirror leads the partition with a shorter
//! log, so that the real brokers truncate theirs. All replicas must end up identical and keep
//! working.

mod groups;
mod long;

use std::time::Duration;

use tokio::time::Instant;
use truemirror_config::Config;
use truemirror_domain::side::Side;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::{Cluster, ClusterOptions, Topics};
use truemirror_takeover::{ALWAYS_PERMITTED, Takeover, Truncation};

use crate::failback::rescue::{only_at, rescue_topics, restored};
use crate::failback::round_trips::failed_over;
use crate::support::daemon::{Daemon, config as daemon_config};
use crate::support::kafka::{ClusterOptions as KafkaOptions, KafkaCluster, shared_pair, unique};
use crate::support::operate::{check, done, planned};
use crate::support::pairs::three_sources;
use crate::support::process::free_port;
use crate::support::producer::{Producer, ProducerOptions, TestRecord, records};
use crate::support::proxy::{Action, Rule};
use crate::support::segments::{batches, batches_of_replica};
use crate::support::settings::Settings;
use crate::support::steps::{all_ends, arrives, produce, trim, wait_in};

/// A broker id that no test cluster has.
pub(crate) const US: i32 = 900;

/// Returns the configuration table that lets truemirror join this cluster as a broker.
pub(crate) fn table(cluster: &KafkaCluster) -> String {
    let controllers = cluster.controllers().into_values();
    let controllers: Vec<_> = controllers.map(|address| address.to_string()).collect();
    format!(
        "[destination.takeover]\ncontrollers = {controllers:?}\nbroker_id = {US}\nbind = \"127.0.0.1:{}\"\n",
        free_port(),
    )
}

/// A configuration that truncates the topics of `to` where they differ from those of `from`.
fn truncating(from: &KafkaCluster, to: &KafkaCluster, topics: &[&str]) -> String {
    let policy = "[mirror.policy]\non_divergence = \"truncate\"\n";
    let text = daemon_config(&from.bootstrap(), &to.bootstrap(), topics, policy);
    table(to) + &text
}

fn takeover(cluster: &KafkaCluster) -> (Cluster, Takeover) {
    let servers = cluster.bootstrap();
    let text = format!(
        "[destination]\nbootstrap_servers = [{:?}]\nrequest_timeout = \"5s\"\n{}[[mirror]]\nname = \"m\"\n\
         source.bootstrap_servers = [\"s:1\"]\ntopics.include = [\".*\"]\n",
        servers.split(',').next().unwrap(),
        table(cluster),
    );
    let config = Config::parse("test.toml", &text, None).unwrap();
    let servers = servers.split(',').map(str::to_owned).collect();
    let options = ClusterOptions::new(Side::Destination, servers);
    let found = Cluster::new(options).unwrap();
    let table = config.destination.takeover.as_ref().unwrap();
    let takeover = Takeover::new(found.clone(), table, &config.destination.connection);
    (found, takeover)
}

/// Builds one truncation per partition from its `(from, end)` offsets. Everything from `from` on is
/// removed.
async fn cuts(cluster: &Cluster, topic: &str, ends: &[(i64, i64)]) -> Vec<Truncation> {
    let topics = Topics::Named(vec![topic.into()]);
    let metadata = cluster.refresh(topics).await.unwrap();
    let topic_id = metadata.topic_id(topic);
    let cut = |(partition, (from, end)): (i32, &(i64, i64))| Truncation {
        partition: TopicPartition::new(topic, partition),
        topic_id,
        from: *from,
        end: *end,
    };
    (0..).zip(ends).map(cut).collect()
}

/// Every replica has the same batches, up to this offset.
async fn assert_replicas_end_at(cluster: &KafkaCluster, topic: &str, partition: i32, end: i64) {
    cluster.wait_in_sync(topic).await;
    let replicas = cluster.broker_ids().into_iter();
    let logs = replicas.map(|broker| batches_of_replica(cluster, broker, topic, partition));
    let logs: Vec<_> = logs.collect();
    for log in &logs {
        assert_eq!(log.last().map_or(0, |last| last.last_offset + 1), end);
        let differing = log.iter().zip(&logs[0]).find(|(one, other)| one != other);
        assert_eq!(
            (differing, log.len()),
            (None, logs[0].len()),
            "{topic}-{partition}"
        );
    }
}

/// Truncates three partitions, one of them completely, and then produces to them again.
async fn truncate_three_partitions(brokers: &KafkaCluster) {
    let topic = unique("cut");
    brokers.create_topic(&topic, 3, 3, &[]).await;
    let options = ProducerOptions::default().batches_of(10);
    let producer = Producer::new(&brokers.direct_bootstrap(), &options).await;
    for partition in 0..3 {
        // Each call is one batch.
        for batch in 0..10 {
            producer
                .produce(&topic, partition, &records(batch, 10))
                .await;
        }
    }
    let before = brokers.partitions(&topic).await.unwrap();
    let (cluster, takeover) = takeover(brokers);
    takeover.check().await.unwrap();
    let cuts = cuts(&cluster, &topic, &[(70, 100), (0, 100), (90, 100)]).await;
    let begun = Instant::now();
    takeover.cut(&cuts, ALWAYS_PERMITTED).await.unwrap();
    eprintln!("cut in {:?}", begun.elapsed());
    for (partition, end) in [(0, 70), (1, 0), (2, 90)] {
        assert_replicas_end_at(brokers, &topic, partition, end).await;
        let offsets = producer.produce(&topic, partition, &records(7, 3)).await;
        assert_eq!(offsets, [end, end + 1, end + 2]);
        assert_replicas_end_at(brokers, &topic, partition, end + 3).await;
    }
    let after = brokers.partitions(&topic).await.unwrap();
    for (partition, view) in &after {
        assert_eq!(view.replicas, before[partition].replicas);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_as_a_broker_truncates_all_replicas_and_keeps_the_replica_assignment() {
    let lent = three_sources().await;
    truncate_three_partitions(lent.source).await;
    let text = truncating(lent.destination, lent.source, &["none"]);
    let file = tempfile::NamedTempFile::new().unwrap();
    let controller = lent.source.controller();
    for (controllers, found) in [
        (
            &*controller,
            "truemirror can join the cluster as broker 900",
        ),
        (
            "127.0.0.1:1",
            "no controller in destination.takeover.controllers responded",
        ),
    ] {
        let text = text.set_list("destination.takeover.controllers", &[controllers]);
        std::fs::write(file.path(), text).unwrap();
        let (_, printed) = check(file.path(), &["--json"]).await;
        assert!(printed.contains(found), "{printed}");
    }
}

/// A transaction that lost only its end would block its partition forever.
#[tokio::test(flavor = "multi_thread")]
async fn a_truncation_removes_a_transaction_completely() {
    let (source, _) = shared_pair().await;
    let lent = three_sources().await;
    let brokers = lent.source;
    let topic = unique("cut-transaction");
    source.create_topic(&topic, 1, 1, &[]).await;
    brokers.create_topic(&topic, 1, 3, &[]).await;
    let timed = |seed, count| -> Vec<TestRecord> {
        let records = records(seed, count).into_iter();
        let timed = records.map(|record| TestRecord {
            timestamp: Some(1_700_000_000_000),
            ..record
        });
        timed.collect()
    };
    let before = timed(1, 10);
    let inside = timed(2, 5);
    for records in [&before, &inside, &timed(3, 20)] {
        produce(source, &topic, 0, records).await;
    }
    produce(brokers, &topic, 0, &before).await;
    let options = ProducerOptions::default().transactional(&unique("cut-txn"));
    let producer = Producer::new(&brokers.direct_bootstrap(), &options).await;
    producer.begin().await;
    producer.produce(&topic, 0, &inside).await;
    producer.commit().await;

    let mut daemon = Daemon::start(&truncating(source, brokers, &[&topic]));
    wait_in(&mut daemon, &topic, 0, "MIRRORING").await;
    arrives(source, brokers, &[&topic]).await;
    let cuts = daemon.log_lines_with(&["WARN", "from_offset"]);
    assert_eq!(cuts.len(), 1, "{cuts:#?}");
    assert!(
        cuts[0].contains("from_offset=10 end_offset=16 records=5 "),
        "{cuts:#?}"
    );
    assert_replicas_end_at(brokers, &topic, 0, 35).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pausing_a_topic_before_its_truncation_keeps_the_records() {
    const LIST_PARTITION_REASSIGNMENTS: i16 = 46;
    let (source, _) = shared_pair().await;
    let lent = three_sources().await;
    let brokers = lent.source;
    let topic = unique("cut-paused");
    source.create_topic(&topic, 1, 1, &[]).await;
    brokers.create_topic(&topic, 1, 3, &[]).await;
    produce(brokers, &topic, 0, &records(1, 5)).await;
    // The first request is part of the preliminary check. The truncation waits for the response to
    // the second.
    let late = Rule::on(
        LIST_PARTITION_REASSIGNMENTS,
        Action::DelayRequest(Duration::from_secs(4)),
    );
    brokers.proxy().add(late.after(1));
    let mut daemon = Daemon::start(&(truncating(source, brokers, &[&topic]) + "rescue = false\n"));
    daemon.wait_logged(&["WARN", "from_offset"]).await;
    done(
        &mut daemon,
        &["pause", "--mirror", "test", "--topics", &topic],
    )
    .await;
    daemon.wait_logged(&["destination topic is kept"]).await;
    brokers.proxy().clear();
    assert_replicas_end_at(brokers, &topic, 0, 5).await;
    let resume = ["resume", "--mirror", "test", "--all", "--dry-run"];
    let shown = done(&mut daemon, &resume).await;
    for words in [
        "would TRUNCATE the topic on the destination, removing 5 records",
        "partition 0: 5 records from offset 0 to 4",
        "5 records, LOST",
    ] {
        assert!(shown.contains(words), "{words} in {shown}");
    }
}

/// Retention has deleted records during a long outage: on the new source beyond the last common
/// offset, or on the old source up to its end.
#[tokio::test(flavor = "multi_thread")]
async fn a_failback_after_retention_rescues_all_remaining_records_that_were_never_mirrored() {
    let (new, _) = shared_pair().await;
    let lent = three_sources().await;
    let old = lent.source;
    for (trimmed, start, rescued_count) in [(new, 12, 5), (old, 15, 0)] {
        let topic = unique("cut-late");
        let lost = failed_over(old, new, &topic, 3).await;
        trim(trimmed, &topic, start).await;
        let mut daemon = Daemon::start(&truncating(new, old, &[&topic]));
        wait_in(&mut daemon, &topic, 0, "MIRRORING").await;
        arrives(new, old, &[&topic]).await;
        let mut saved = Vec::new();
        for name in rescue_topics(old, &topic).await {
            saved.extend(restored(old, &name).await);
        }
        assert_eq!(saved, Vec::from_iter(lost)[..rescued_count]);
    }
}
