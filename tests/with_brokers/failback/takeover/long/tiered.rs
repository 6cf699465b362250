//! Tests the repair of diverged topics with tiered storage. truemirror truncates a log only after
//! the last offset that was uploaded to remote storage.

use super::*;
use crate::eventually;
use crate::support::ends::ends;
use crate::support::status::{wait_failed, wait_mirrored};
use crate::support::tiered::tiered_broker;

#[tokio::test(flavor = "multi_thread")]
async fn truncation_removes_only_records_after_the_last_uploaded_offset() {
    let remote = tempfile::tempdir().unwrap();
    let options = tiered_broker("takeover-tiered", remote.path());
    let brokers = &KafkaCluster::start(options).await;
    let (source, _) = shared_pair().await;
    let uploaded = unique("cut-uploaded");
    let local = unique("cut-local");
    let common = records(1, 10).into_iter().map(|record| TestRecord {
        timestamp: Some(1_700_000_000_000),
        ..record
    });
    let common: Vec<_> = common.collect();
    for (topic, local_ms) in [(&uploaded, "1000"), (&local, "-2")] {
        let configs = [
            ("remote.storage.enable", "true"),
            ("retention.ms", "-1"),
            ("local.retention.ms", local_ms),
            ("segment.ms", "9000000000000"),
        ];
        brokers.create_topic(topic, 1, 1, &configs).await;
        source
            .create_topic(topic, 1, 1, &[("retention.ms", "-1")])
            .await;
        for (cluster, seed) in [(source, 2), (brokers, 3)] {
            produce(cluster, topic, 0, &common).await;
            produce(cluster, topic, 0, &records(seed, 5)).await;
        }
    }
    let segment = brokers
        .broker_log_dir(1)
        .join(format!("{uploaded}-0/{:020}.log", 0));
    eventually!(
        "the whole log is uploaded",
        [rolled = segment.with_file_name(format!("{:020}.log", 15)).exists()],
        rolled && !segment.exists()
    );

    let text = truncating(source, brokers, &[&uploaded, &local]);
    let plan = planned(&text).await;
    let action = |topic: &str| {
        let mut rows = plan.iter();
        let row = rows.find(|row| row["what"] == "existing topic" && row["name"] == topic);
        row.map(|row| row["action"].as_str().unwrap())
    };
    assert_eq!(
        (action(&uploaded), action(&local)),
        (Some("refused"), Some("truncate")),
        "{plan:#?}"
    );
    let mut daemon = Daemon::start(&text);
    let words = [
        "but this needs an operator",
        "uploaded it up to offset 14",
        "on_divergence = \"recreate\"",
    ];
    wait_failed(&mut daemon, &uploaded, 0, &words).await;
    assert_eq!(
        ends(&brokers.bootstrap(), &uploaded, "read_committed").await[&0],
        (0, 15)
    );
    wait_mirrored(&mut daemon, &local, 0).await;
    arrives(source, brokers, &[&local]).await;
}
