//! Tests that truemirror notices, without a restart, when someone else deletes records from a
//! destination topic that is being mirrored.

use crate::support::daemon::{Daemon, config};
use crate::support::kafka::{shared_pair, unique};
use crate::support::producer::records;
use crate::support::status::{wait_failed, wait_mirrored};
use crate::support::steps::{arrives, produce, trim};

#[tokio::test(flavor = "multi_thread")]
async fn records_deleted_from_an_idle_destination_topic_are_detected() {
    let (source, destination) = shared_pair().await;
    for policy in ["fail", "recreate"] {
        let topic = unique("removed");
        source.create_topic(&topic, 1, 1, &[]).await;
        produce(source, &topic, 0, &records(1, 100)).await;
        let extra = format!("[mirror.policy]\non_divergence = \"{policy}\"");
        let from = source.bootstrap();
        let to = destination.bootstrap();
        let mut daemon = Daemon::start(&config(&from, &to, &[&topic], &extra));
        wait_mirrored(&mut daemon, &topic, 0).await;
        trim(destination, &topic, 60).await;
        if policy == "recreate" {
            let done = "destination topic recreated";
            daemon.wait_logged(&[&topic, done]).await;
            wait_mirrored(&mut daemon, &topic, 0).await;
            arrives(source, destination, &[&topic]).await;
            continue;
        }
        let words = ["starts at offset 60, the source at 0", "truemirror recover"];
        wait_failed(&mut daemon, &topic, 0, &words).await;
    }
}
