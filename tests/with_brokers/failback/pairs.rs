//! Tests a pair against real clusters. The direction must reverse automatically after a switch or
//! failover, and the two mirrors must never copy the same topic at the same time.

use super::round_trips::ids;
use crate::eventually;
use crate::support::daemon::{Daemon, config};
use crate::support::kafka::{KafkaCluster, shared_pair, unique};
use crate::support::operate::{check, done, offline, operate, refused, text};
use crate::support::poll_until;
use crate::support::process::free_port;
use crate::support::producer::records;
use crate::support::settings::Settings;
use crate::support::steps::{arrives, end, end_of, produce, reconfigure, wait_in};

async fn stop(daemon: &mut Daemon, mirror: &str, topic: &str) {
    done(daemon, &["stop", "--mirror", mirror, "--all", "--yes"]).await;
    wait_in(daemon, topic, 0, "STOPPED").await;
}

pub(crate) async fn wait_standing_by(daemon: &mut Daemon) {
    daemon
        .wait_until("the mirror stands by", |status| {
            let mirror = &status["mirrors"][0];
            mirror["pair"]["active"] == "destination"
                && mirror["pair"]["well"] == true
                && mirror["topic_errors"].as_array().is_some_and(Vec::is_empty)
        })
        .await;
}

/// Starts the mirror `test` from `a` to `b`, and its pair `test-back`.
pub(crate) async fn start_pair(
    a: &KafkaCluster,
    b: &KafkaCluster,
    topics: &[&str],
    extra: &str,
) -> (Daemon, Daemon) {
    let file = config(&a.bootstrap(), &b.bootstrap(), topics, extra);
    let file = file.set("mirror.pair", "test-back");
    let forth = Daemon::start(&file);

    let (code, reversed) = offline("reverse", &forth.config_file(), &[]).await;
    assert_eq!(code, Some(0), "{reversed}");

    // Tests run in parallel, so the reverse mirror cannot use its fixed ports.
    let lines = reversed
        .lines()
        .map(|line| match line.starts_with("bind = ") {
            true => "bind = \"127.0.0.1:0\"",
            false => line,
        });
    (forth, Daemon::start(&lines.collect::<Vec<_>>().join("\n")))
}

/// Waits until `status` exits with 1 and has these words.
pub(crate) async fn wait_status(daemon: &mut Daemon, words: &str) -> String {
    poll_until(words, async || {
        let output = operate(daemon, &["status"]).await;
        let printed = text(&output.stdout);
        match output.status.code() == Some(1) && printed.contains(words) {
            true => Ok(printed),
            false => Err(printed),
        }
    })
    .await
}

pub(crate) const RECREATE: &str = "[mirror.policy]\non_divergence = \"recreate\"";

#[tokio::test(flavor = "multi_thread")]
async fn opposite_failovers_at_both_sites_keep_both_logs_until_the_operator_chooses_one() {
    let (a, b) = shared_pair().await;
    let topic = unique("conflict");
    a.create_topic(&topic, 1, 1, &[]).await;
    produce(a, &topic, 0, &records(1, 10)).await;
    let (mut forth, mut back) = start_pair(a, b, &[&topic], RECREATE).await;
    arrives(a, b, &[&topic]).await;
    wait_standing_by(&mut back).await;
    let fail_over = |mirror| ["failover", "--mirror", mirror, "--all", "--yes", "--wait"];

    end(&mut back).await;
    done(&mut forth, &fail_over("test")).await;
    produce(b, &topic, 0, &records(2, 2)).await;

    // The first site comes back, but cannot reach the second one.
    let nowhere = format!("127.0.0.1:{}", free_port());
    reconfigure(&back, |file| file.set_servers("mirror.source", &nowhere));
    back.start_again();
    done(&mut back, &fail_over("test-back")).await;
    produce(a, &topic, 0, &records(3, 3)).await;
    let original = ids(a, &topic).await;

    end(&mut back).await;
    reconfigure(&back, |file| {
        file.set_servers("mirror.source", &b.bootstrap())
    });
    back.start_again();
    for daemon in [&mut forth, &mut back] {
        let status = wait_status(daemon, "at most 3 records exist only on this cluster").await;
        assert!(
            status.contains("CONFLICT") && status.contains("failover at 2"),
            "{status}"
        );
    }
    refused(
        &mut forth,
        &["switch", "--mirror", "test", "--all", "--yes"],
        "both clusters became active",
    )
    .await;
    let repeated = operate(&mut forth, &fail_over("test")).await;
    assert_eq!(repeated.status.code(), Some(5), "{repeated:?}");
    let repeated = text(&repeated.stdout);
    assert!(
        repeated.contains("The failover left behind at least 3 records"),
        "{repeated}"
    );
    wait_status(&mut back, "[conflict]").await;
    assert_eq!(end_of(a, &topic).await, 13);

    let chosen = done(
        &mut forth,
        &["start", "--mirror", "test", "--topics", &topic, "--yes"],
    )
    .await;
    assert!(
        chosen.contains("only on the destination: 2 records"),
        "{chosen}"
    );
    wait_in(&mut forth, &topic, 0, "MIRRORING").await;
    arrives(a, b, &[&topic]).await;
    assert_eq!(ids(a, &topic).await, original);
    assert_eq!(end_of(a, &topic).await, 13);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_to_the_standby_does_not_reverse_the_mirroring_direction_of_an_empty_topic() {
    let (a, b) = shared_pair().await;
    let busy = unique("busy");
    let empty = unique("empty");
    for topic in [&busy, &empty] {
        a.create_topic(topic, 1, 1, &[]).await;
    }
    produce(a, &busy, 0, &records(1, 10)).await;
    let (mut forth, _back) = start_pair(a, b, &[&busy, &empty], RECREATE).await;
    wait_in(&mut forth, &empty, 0, "MIRRORING").await;
    let original = ids(a, &empty).await;

    produce(b, &empty, 0, &records(2, 1)).await;
    wait_status(&mut forth, "approve the repair:").await;
    done(
        &mut forth,
        &["recover", "--mirror", "test", "--topics", &empty, "--yes"],
    )
    .await;
    forth
        .wait_logged(&["destination topic recreated", &empty])
        .await;

    produce(a, &empty, 0, &records(3, 5)).await;
    arrives(a, b, &[&empty]).await;
    assert_eq!(ids(a, &empty).await, original);
    assert_eq!(end_of(a, &empty).await, 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_reverse_mirror_automatically_starts_each_topic_that_the_forward_mirror_has_stopped() {
    let (a, b) = shared_pair().await;
    let topic = unique("turns");
    let twin = unique("twin");
    a.create_topic(&topic, 1, 1, &[]).await;
    for cluster in [a, b] {
        cluster.create_topic(&twin, 1, 1, &[]).await;
    }
    produce(a, &topic, 0, &records(1, 10)).await;
    let (mut forth, mut back) = start_pair(a, b, &[&topic, &twin], "").await;

    eventually!(
        "both mirrors name each other",
        [checked = check(&forth.config_file(), &[]).await.1],
        checked.contains("the reverse mirror is test-back")
    );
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
    assert!(
        described.contains("2 partitions: 2 MIRRORING") && !described.contains("STOPPED"),
        "{described}"
    );
    let described = done(&mut forth, &["describe", "--mirror", "test"]).await;
    assert!(described.contains("2 partitions: 2 STOPPED"), "{described}");

    let last = format!("\nLast      failover to {} at 2", b.bootstrap());
    for daemon in [&mut forth, &mut back] {
        let status = text(&operate(daemon, &["status"]).await.stdout);
        assert!(status.contains(&last), "{status}");
    }

    stop(&mut back, "test-back", &topic).await;
    produce(a, &topic, 0, &records(3, 5)).await;
    wait_in(&mut forth, &topic, 0, "MIRRORING").await;
    arrives(a, b, &[&topic]).await;
    wait_standing_by(&mut back).await;
    assert_eq!((ids(a, &topic).await, ids(b, &topic).await), before);
    for daemon in [&forth, &back] {
        daemon.assert_never_logged("mirror-loop");
    }
}
