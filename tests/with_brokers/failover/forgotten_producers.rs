//! Tests the warning about producers that keep writing to the source after a failover, where nobody
//! mirrors their records any more. The test uses only the log, the metrics and the commands.

use crate::support::kafka::{shared_pair, unique};
use crate::support::operate::{described, done};
use crate::support::poll_until;
use crate::support::producer::{Producer, ProducerOptions, records};
use crate::support::steps::{arrives, produce, start, wait_in};

const METRIC: &str = "truemirror_source_records_after_stop";

#[tokio::test(flavor = "multi_thread")]
async fn writes_to_the_source_after_a_failover_are_reported_until_acknowledged() {
    let (source, destination) = shared_pair().await;
    let topic = unique("forgotten");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 5)).await;
    let options = ProducerOptions::default().transactional(&topic);
    let forgotten = Producer::new(&source.direct_bootstrap(), &options).await;
    let mut daemon = start(source, destination, &[&topic]);
    arrives(source, destination, &[&topic]).await;
    wait_in(&mut daemon, &topic, 0, "MIRRORING").await;
    done(&mut daemon, &["stop", "--mirror", "test", "--all", "--yes"]).await;
    daemon
        .wait_logged(&["watching the source of stopped topics"])
        .await;

    // The end offset at the stop survives a restart. The commit marker does not count as a record.
    daemon.kill();
    forgotten.begin().await;
    forgotten.produce(&topic, 0, &records(2, 3)).await;
    forgotten.commit().await;
    daemon.start_again();
    let message = "the source received 3 records after the stop, from producer id";
    let name = format!("(transactional.id \"{topic}\")");
    daemon
        .wait_logged(&["WARN", message, "transactional.id"])
        .await;
    daemon
        .wait_metric(METRIC, &[("topic", &topic), ("producer", &topic)], 3.0)
        .await;
    let shown = done(&mut daemon, &["describe", "--mirror", "test"]).await;
    let message = "the source received 3 records after the switch or failover, from producer id";
    assert!(shown.contains(message) && shown.contains(&name), "{shown}");
    let writes = &described(&mut daemon).await[0]["writesAfterStop"];
    assert_eq!(writes["records"], 3);
    assert_eq!(writes["producers"][0]["transactionalId"], topic.as_str());
    let status = daemon.status().await.unwrap();
    assert_eq!(status["mirrors"][0]["writes_after_stop"][0]["records"], 3);

    let printed = done(&mut daemon, &["recover", "--mirror", "test", "--all"]).await;
    let words = "late writes to the source acknowledged\nmirror test: 1 topic acknowledged";
    assert!(printed.contains(words), "{printed}");
    poll_until("the alarm ends", async || {
        let metrics = daemon.metrics().await?;
        match metrics.contains(&format!("{METRIC}{{")) {
            true => Err("it has not".to_owned()),
            false => Ok(()),
        }
    })
    .await;
}
