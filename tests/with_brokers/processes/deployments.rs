//! Tests two independent deployments that share one destination, and a host whose clock is wrong.
//! The tests observe only the commands, the log and the clusters.

use truemirror_domain::state_topic::route::of_mirror;

use crate::states::fixtures::make_state_topic;
use crate::support::daemon::{Daemon, config, member, state_topic, with_state_topic};
use crate::support::kafka::{shared_pair, unique};
use crate::support::operate::done;
use crate::support::producer::records;
use crate::support::settings::Settings;
use crate::support::steps::{arrives, produce, start, wait_in, wait_mirroring};

#[tokio::test(flavor = "multi_thread")]
async fn two_deployments_with_different_mirrors_work_in_one_group() {
    let (source, destination) = shared_pair().await;
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let [red, blue] = ["red", "blue"].map(unique);
    assert_ne!(of_mirror("red", 4), of_mirror("blue", 4));
    let mut daemons = Vec::new();
    for (mirror, topic) in [("red", &red), ("blue", &blue)] {
        source.create_topic(topic, 2, 1, &[]).await;
        let text = config(&from, &to, &[topic], "").set("mirror.name", mirror);
        let text = with_state_topic(&text, &state_topic(&[&red]));
        let mut daemon = Daemon::start(&member(&text, mirror, ""));
        wait_mirroring(&mut [&mut daemon], 2).await;
        daemons.push(daemon);
    }
    for topic in [&red, &blue] {
        for partition in 0..2 {
            produce(source, topic, partition, &records(1, 5)).await;
        }
    }
    arrives(source, destination, &[&red, &blue]).await;
    let stop = ["stop", "--mirror", "blue", "--all", "--yes"];
    done(&mut daemons[0], &stop).await;
    wait_in(&mut daemons[1], &blue, 1, "STOPPED").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_works_if_the_state_topic_rejects_the_hosts_timestamps() {
    let (source, destination) = shared_pair().await;
    let topic = unique("clock");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 5)).await;
    let states = state_topic(&[&topic]);
    // This topic rejects any clock: it accepts no timestamp in the past, and a record's timestamp
    // is in the past by the time it arrives.
    let strict = [("message.timestamp.before.max.ms", "0")];
    make_state_topic(destination, &states, 4, &strict).await;
    let mut daemon = start(source, destination, &[&topic]);
    arrives(source, destination, &[&topic]).await;
    done(&mut daemon, &["stop", "--mirror", "test", "--all", "--yes"]).await;
    wait_in(&mut daemon, &topic, 0, "STOPPED").await;
    let said = daemon.log_lines_with(&["WARN", "Correct the clock"]);
    assert_eq!(said.len(), 1, "{:#?}", daemon.warnings());
}
