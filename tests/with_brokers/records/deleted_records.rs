//! Records that somebody else removes from a copy that is being mirrored. Must not restart
//! anything.

use crate::support::daemon::{Daemon, config};
use crate::support::kafka::{shared_pair, unique};
use crate::support::producer::records;
use crate::support::status::{wait_failed, wait_mirrored};
use crate::support::steps::{arrives, produce, trim};

#[tokio::test(flavor = "multi_thread")]
async fn records_that_others_remove_from_a_copy_are_missed_while_it_is_idle() {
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
