//! Tests an active-active setup, in which two clusters mirror each other with topic prefixes. No
//! command may mistake a copy for an original and mirror it back.

use crate::eventually;
use crate::support::checker::read_all;
use crate::support::daemon::{Daemon, config};
use crate::support::kafka::{KafkaCluster, shared_pair, unique};
use crate::support::operate::{done, offline, operate, refused, text};
use crate::support::poll_until;
use crate::support::producer::records;
use crate::support::settings::Settings;
use crate::support::status::wait_mirrored;
use crate::support::steps::produce;

/// Starts a mirror whose pattern matches the topic and all of its copies, and waits for the copy.
async fn mirror(
    source: &KafkaCluster,
    destination: &KafkaCluster,
    topic: &str,
    prefix: &str,
) -> Daemon {
    let pattern = format!(".*{topic}");
    let file = config(
        &source.direct_bootstrap(),
        &destination.direct_bootstrap(),
        &[&pattern],
        "",
    );
    let file = file.set("mirror.topics.prefix", prefix);
    // The topics of a drill have the name of its mirror.
    let mut daemon = Daemon::start(&file.set("mirror.name", unique("both")));

    let copy = format!("{prefix}{topic}");
    wait_mirrored(&mut daemon, &copy, 0).await;
    eventually!(
        "the copy has all records",
        [found = read_all(&destination.direct_bootstrap(), &copy, "read_committed").await],
        found.len() == 10
    );
    daemon
}

#[tokio::test(flavor = "multi_thread")]
async fn no_command_mirrors_a_prefixed_copy_back_to_its_origin_when_both_clusters_are_active() {
    let (a, b) = shared_pair().await;
    let topic = unique("both-active");
    for cluster in [a, b] {
        cluster.create_topic(&topic, 1, 1, &[]).await;
        produce(cluster, &topic, 0, &records(1, 10)).await;
    }
    let _at_a = mirror(b, a, &topic, "b.").await;
    let mut at_b = mirror(a, b, &topic, "a.").await;
    let copy_of_copy = format!("a.b.{topic}");

    for command in [
        &["check", "--verbose"][..],
        &["plan"],
        &["verify"],
        &["drill"],
    ] {
        let (code, printed) = offline(command[0], &at_b.config_file(), &command[1..]).await;
        assert_eq!(code, Some(0), "{command:?}: {printed}");
        assert!(!printed.contains(&copy_of_copy), "{command:?}: {printed}");
        if command[0] == "check" {
            assert!(printed.contains("MiB for 1 partition"), "{printed}");
        }
    }

    poll_until("the mirror is ready", async || {
        let output = operate(&mut at_b, &["status"]).await;
        let printed = text(&output.stdout) + &text(&output.stderr);
        assert!(!printed.contains(&copy_of_copy), "{printed}");
        output.status.success().then_some(()).ok_or(printed)
    })
    .await;
    refused(
        &mut at_b,
        &["start", "--topics", &copy_of_copy],
        "a copy of a copy",
    )
    .await;

    for command in [
        &["describe"][..],
        &["stop", "--all", "--dry-run", "--max-loss", "0"],
        &["switch", "--all", "--dry-run"],
        &["switch", "--all", "--yes"],
        &["start", "--all"],
        &["stop", "--all", "--yes", "--wait"],
        &["start", "--all"],
        &["pause", "--all"],
        &["resume", "--all"],
    ] {
        let printed = done(&mut at_b, command).await;
        assert!(!printed.contains(&copy_of_copy), "{command:?}: {printed}");
        if command[0] == "start" {
            wait_mirrored(&mut at_b, &format!("a.{topic}"), 0).await;
        }
    }
    assert!(b.partitions(&copy_of_copy).await.is_err());
}
