//! The slow takeover tests, for `tests/run full`: with dedicated clusters, compacted topics and
//! killed processes.

mod compacted;
mod kills;
mod large;
mod pauses;
mod placement;
mod quorum;
mod refusals;
mod secured;
mod tiered;

use std::sync::{Arc, Mutex, mpsc};

use tokio::sync::Notify;

use super::*;
use crate::support::poll_until;
use crate::support::producer::{Load, every_partition};
use crate::support::status::scaled;
use crate::support::steps::{stop_and_time, wait_mirroring};

/// The first request of a takeover that changes a partition. truemirror is fenced and not cordoned
/// then.
const ALTER_PARTITION_REASSIGNMENTS: i16 = 45;

/// truemirror is unfenced and in sync at this request.
const ELECT_LEADERS: i16 = 43;

/// Creates a topic with five records on every broker. Returns its name and the truncation that
/// removes them.
async fn five_records(brokers: &KafkaCluster, cluster: &Cluster) -> (String, Vec<Truncation>) {
    let topic = unique("cut");
    let all = brokers.broker_ids().len() as i16;
    brokers.create_topic(&topic, 1, all, &[]).await;
    produce(brokers, &topic, 0, &records(1, 5)).await;
    let cuts = cuts(cluster, &topic, &[(0, 5)]).await;
    (topic, cuts)
}

/// Drives `work` until its next request with this API key reaches the proxy. The proxy blocks until
/// the returned sender is dropped.
async fn hold_at(
    brokers: &KafkaCluster,
    api_key: i16,
    work: impl Future<Output: std::fmt::Debug>,
) -> mpsc::Sender<()> {
    let arrived = Arc::new(Notify::new());
    let (release, released) = mpsc::channel();
    let signal = Arc::clone(&arrived);
    let released = Mutex::new(released);
    let hold = Action::AnswerItself(Arc::new(move |_: &[u8]| {
        signal.notify_one();
        released.lock().unwrap().recv().unwrap_err();
        None
    }));
    brokers.proxy().add(Rule::on(api_key, hold).once());
    tokio::select! {
        ended = work => panic!("the takeover has ended before request {api_key}: {ended:?}"),
        () = arrived.notified() => release,
    }
}

/// Brokers convert the name to upper case, and find a leader only by that name.
#[tokio::test(flavor = "multi_thread")]
async fn joining_as_a_broker_works_with_a_lower_case_inter_broker_listener_name() {
    let options = KafkaOptions::new("takeover-case").with("inter.broker.listener.name", "internal");
    let brokers = &KafkaCluster::start(options).await;
    let (cluster, takeover) = takeover(brokers);
    let (topic, cuts) = five_records(brokers, &cluster).await;
    takeover.cut(&cuts, ALWAYS_PERMITTED).await.unwrap();
    assert_replicas_end_at(brokers, &topic, 0, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_as_a_broker_works_on_kafka_versions_that_cannot_cordon_log_directories() {
    let options = KafkaOptions {
        kafka_version: "4.0.0".into(),
        ..KafkaOptions::three_brokers("takeover-old")
    };
    truncate_three_partitions(&KafkaCluster::start(options).await).await;
}

/// The old source has records that nobody has mirrored, and the new one has others.
#[tokio::test(flavor = "multi_thread")]
async fn a_failback_after_a_failover_copies_only_the_difference() {
    let lent = three_sources().await;
    let old = lent.source;
    let new = lent.destination;
    let topic = unique("way-back");
    old.create_topic(&topic, 3, 3, &[]).await;
    let options = ProducerOptions::default().batches_of(50);
    let producer = Producer::new(&old.direct_bootstrap(), &options).await;
    for partition in 0..3 {
        let seed = partition as u64;
        producer
            .produce(&topic, partition, &records(seed, 3_000))
            .await;
    }
    let forth = daemon_config(&old.bootstrap(), &new.bootstrap(), &[&topic], "");
    let mut forth = Daemon::start(&forth);
    arrives(old, new, &[&topic]).await;
    forth.kill();
    // Partition 2 has the same records on both sides.
    for (partition, count) in [(0, 70), (1, 7)] {
        producer
            .produce(&topic, partition, &records(10, count))
            .await;
    }
    let first: Vec<_> = batches(old, &topic, 0).await;
    for broker in old.broker_ids() {
        old.kill(broker);
    }
    forth.start_again();
    done(
        &mut forth,
        &["stop", "--mirror", "test", "--topics", &topic, "--yes"],
    )
    .await;
    for partition in 0..3 {
        wait_in(&mut forth, &topic, partition, "STOPPED").await;
        let count = if partition == 0 { 20 } else { 200 };
        produce(new, &topic, partition, &records(20, count)).await;
    }
    old.start_all();
    old.wait_unfenced().await;
    old.wait_in_sync(&topic).await;

    let text = truncating(new, old, &[&topic]);
    let plan = planned(&text).await;
    let existing = plan.iter().filter(|row| row["what"] == "existing topic");
    let words: Vec<_> = existing
        .map(|row| row["remark"].as_str().unwrap())
        .collect();
    assert_eq!(words.len(), 2, "{plan:#?}");
    assert!(
        words[0]
            .contains("partition 0: truemirror will remove 70 records from offset 3000 to 3069")
    );
    assert!(
        words[1].contains("partition 1: truemirror will remove 7 records from offset 3000 to 3006")
    );

    let mut back = Daemon::start(&text);
    for partition in 0..3 {
        wait_in(&mut back, &topic, partition, "MIRRORING").await;
    }
    arrives(new, old, &[&topic]).await;
    let ends = all_ends(old, &topic).await;
    for (partition, end) in ends {
        assert_replicas_end_at(old, &topic, partition, end).await;
    }
    // The earlier batches were not rewritten: they keep their producer id and leader epoch.
    let found = batches(old, &topic, 0).await;
    let kept = first.iter().filter(|batch| batch.last_offset < 3_000);
    for (kept, found) in kept.zip(&found) {
        assert_eq!(format!("{kept:?}"), format!("{found:?}"));
    }
    eprintln!("{:#?}", back.log_lines_with(&["partitions handed back"]));
    let cuts = back.log_lines_with(&[
        "WARN",
        "truncating the records that exist only on the destination",
        "from_offset",
    ]);
    assert_eq!(cuts.len(), 2, "{cuts:#?}");
    let rescued = rescue_topics(old, &topic).await;
    assert_eq!(rescued.len(), 1, "{rescued:?}");
    assert_eq!(restored(old, &rescued[0]).await.len(), 77);
    assert_eq!(back.log_lines_with(&["ERROR"]), [""; 0]);
}
