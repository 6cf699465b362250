//! Two mirrors that name each other, on real Kafka: they take turns by themselves, and never copy a topic together.

use super::round_trips::ids;
use crate::support::daemon::{Daemon, config};
use crate::support::kafka::{shared_pair, unique};
use crate::support::operate::{done, offline, refused};
use crate::support::producer::records;
use crate::support::steps::{arrives, produce, wait_in};

async fn stop(daemon: &mut Daemon, mirror: &str, topic: &str) {
    done(daemon, &["stop", "--mirror", mirror, "--all", "--yes"]).await;
    wait_in(daemon, topic, 0, "STOPPED").await;
}

async fn wait_standing_by(daemon: &mut Daemon) {
    daemon
        .wait_until("the mirror stands by", |status| {
            let mirror = &status["mirrors"][0];
            mirror["pair"]["active"] == "destination"
                && mirror["pair"]["well"] == true
                && mirror["topic_errors"].as_array().is_some_and(Vec::is_empty)
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pair_continues_each_stopped_topic_by_itself() {
    let (a, b) = shared_pair().await;
    let (topic, twin) = (unique("turns"), unique("twin"));
    a.create_topic(&topic, 1, 1, &[]).await;
    for cluster in [a, b] {
        cluster.create_topic(&twin, 1, 1, &[]).await;
    }
    produce(a, &topic, 0, &records(1, 10)).await;
    let file = config(&a.bootstrap(), &b.bootstrap(), &[&topic, &twin], "");
    let file = file.replace("name = \"test\"", "name = \"test\"\npair = \"test-back\"");
    let mut forth = Daemon::start(&file);
    let (code, reversed) = offline("reverse", &forth.config_file(), &[]).await;
    assert_eq!(code, Some(0), "{reversed}");
    let mut back = Daemon::start(&reversed);

    forth
        .wait_until("both mirrors name each other", |status| {
            let summary = status["mirrors"][0]["pair"]["summary"].as_str();
            summary.is_some_and(|summary| !summary.contains("Note:"))
        })
        .await;
    // The twin is empty at both clusters, so it follows its first record.
    produce(a, &twin, 0, &records(1, 1)).await;
    for name in [&topic, &twin] {
        wait_in(&mut forth, name, 0, "MIRRORING").await;
    }
    arrives(a, b, &[&topic]).await;
    let before = (ids(a, &topic).await, ids(b, &topic).await);
    wait_standing_by(&mut back).await;
    let start = ["start", "--mirror", "test-back", "--topics", &topic];
    refused(&mut back, &start, "in the other direction").await;

    stop(&mut forth, "test", &topic).await;
    produce(b, &topic, 0, &records(2, 5)).await;
    for name in [&topic, &twin] {
        wait_in(&mut back, name, 0, "MIRRORING").await;
    }
    arrives(b, a, &[&topic]).await;
    wait_standing_by(&mut forth).await;
    let described = done(&mut forth, &["describe"]).await;
    assert!(described.contains("mirror test stands by"), "{described}");

    stop(&mut back, "test-back", &topic).await;
    produce(a, &topic, 0, &records(3, 5)).await;
    wait_in(&mut forth, &topic, 0, "MIRRORING").await;
    arrives(a, b, &[&topic]).await;
    wait_standing_by(&mut back).await;
    assert_eq!((ids(a, &topic).await, ids(b, &topic).await), before);
    for daemon in [&forth, &back] {
        assert_eq!(daemon.log_lines_with(&["mirror loop"]), [""; 0]);
    }
}
