//! Tests `truemirror switch` without a write fence. Also covers `stop --wait`. The tests observe
//! only the commands, the log and the clusters.

use tokio::time::timeout;

use crate::eventually;
use crate::support::HANG;
use crate::support::daemon::{Daemon, config};
use crate::support::groups::{commit, commit_as, member, offset};
use crate::support::kafka::{shared_pair, unique};
use crate::support::operate::ONE_REPLICA;
use crate::support::operate::{done, operate, refused, text};
use crate::support::producer::{Load, every_partition, records};
use crate::support::settings::Settings;
use crate::support::steps::{arrives, end_of, grow, produce, restart, start, wait_in};
use crate::support::transactions::EmptyTransaction;

const SWITCH: [&str; 5] = ["switch", "--mirror", "test", "--all", "--yes"];

/// The shared clusters have one broker and no authorizer.
fn assert_warns_only_about_the_clusters(printed: &str) {
    let warnings = Vec::from_iter(printed.lines().filter(|line| line.contains("WARNING")));
    let [fence, epochs] = warnings[..] else {
        panic!("{printed}");
    };
    assert!(fence.ends_with("it has no authorizer"), "{printed}");
    assert!(epochs.contains(ONE_REPLICA), "{printed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switch_copies_new_partitions_new_topics_and_the_final_consumer_offsets() {
    let (source, destination) = shared_pair().await;
    let [old, new, group] = ["switch-old", "switch-new", "switch-group"].map(unique);
    source.create_topic(&old, 1, 1, &[]).await;
    produce(source, &old, 0, &records(1, 5)).await;
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let rarely =
        config(&from, &to, &[&old, &new], "").set("mirror.metadata_refresh_interval", "1h");
    let mut daemon = Daemon::start(&rarely);
    wait_in(&mut daemon, &old, 0, "MIRRORING").await;

    source.create_topic(&new, 1, 1, &[]).await;
    produce(source, &new, 0, &records(2, 3)).await;
    grow(source, &old, 2).await;
    produce(source, &old, 1, &records(3, 4)).await;
    commit(source, &group, &[(old.as_str(), 1, 4)], "").await;

    let printed = done(&mut daemon, &SWITCH).await;
    for words in [
        "sync consumer offsets",
        "2 topics switched",
        "Start the clients",
        &format!("bootstrap.servers={to}\n"),
    ] {
        assert!(printed.contains(words), "{printed}");
    }
    assert_warns_only_about_the_clusters(&printed);
    assert_eq!(offset(destination, &group, &old, 1).await, Some(4));
    arrives(source, destination, &[&old, &new]).await;
    produce(destination, &new, 0, &records(4, 1)).await;
    let again = done(&mut daemon, &SWITCH).await;
    assert!(again.contains("already active for 2 topics"), "{again}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switch_reports_active_clients_and_times_out_while_producers_are_writing() {
    let (source, destination) = shared_pair().await;
    let [topic, group] = ["switch-busy", "switch-reader"].map(unique);
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 5)).await;
    let mut daemon = start(source, destination, &[&topic]);
    let reader = member(source, &group, &topic, "classic").await;
    commit_as(&reader, &topic, 2).await;
    wait_in(&mut daemon, &topic, 0, "MIRRORING").await;
    let load = Load::start(&source.direct_bootstrap(), 100, &every_partition(&topic, 1));
    eventually!("the load writes", [writes = load.delivered() > 0], writes);

    let printed = done(&mut daemon, &[&SWITCH[..4], &["--dry-run"]].concat()).await;
    for words in [
        format!("producers are still writing to {topic}"),
        format!("group {group} has active members on the source: {topic}"),
        "ready to switch".to_owned(),
    ] {
        assert!(printed.contains(&words), "{printed}");
    }

    let hurried = [&SWITCH[..], &["--timeout", "2s"]].concat();
    refused(&mut daemon, &hurried, "Mirroring continues").await;
    load.stop().await;
    produce(source, &topic, 0, &records(2, 5)).await;
    arrives(source, destination, &[&topic]).await;

    done(&mut daemon, &["pause", "--mirror", "test", "--all"]).await;
    refused(&mut daemon, &SWITCH, "is paused").await;
    let stop = ["stop", "--mirror", "test", "--all", "--yes", "--wait"];
    let printed = done(&mut daemon, &stop).await;
    assert!(printed.contains("1 topic writable"), "{printed}");
    let shown = done(&mut daemon, &["describe"]).await;
    assert!(shown.contains("1 STOPPED"), "{shown}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switch_waits_for_a_lagging_group_with_members_on_the_destination() {
    let (source, destination) = shared_pair().await;
    let [topic, stale, moved] = ["switch-members", "switch-stale", "switch-moved"].map(unique);
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 5)).await;
    let mut daemon = start(source, destination, &[&topic]);
    wait_in(&mut daemon, &topic, 0, "MIRRORING").await;
    arrives(source, destination, &[&topic]).await;
    let mut members = Vec::new();
    for (group, offset) in [(&moved, 5), (&stale, 2)] {
        let reader = member(destination, group, &topic, "classic").await;
        commit_as(&reader, &topic, offset).await;
        members.push(reader);
        commit(source, group, &[(topic.as_str(), 0, 4)], "").await;
    }

    let reason = format!("group {stale} has active members on the destination");
    let dry_run = operate(&mut daemon, &[&SWITCH[..4], &["--dry-run"]].concat()).await;
    let printed = text(&dry_run.stdout);
    assert_eq!(dry_run.status.code(), Some(1), "{printed}");
    assert!(printed.contains(&reason), "{printed}");

    let hurried = [&SWITCH[..], &["--timeout", "15s"]].concat();
    refused(&mut daemon, &hurried, &reason).await;

    drop(members.pop());
    done(&mut daemon, &SWITCH).await;
    assert_eq!(offset(destination, &stale, &topic, 0).await, Some(4));
    assert_eq!(offset(destination, &moved, &topic, 0).await, Some(5));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switch_waits_for_the_marker_of_a_transaction_without_records() {
    let (source, destination) = shared_pair().await;
    let topic = unique("switch-marker");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 5)).await;
    let mut daemon = start(source, destination, &[&topic]);
    wait_in(&mut daemon, &topic, 0, "MIRRORING").await;

    let transaction = EmptyTransaction::begin(source, &topic).await;
    let server = daemon.addr_of("listener ready").await.to_string();
    let mut switch = tokio::process::Command::new(env!("CARGO_BIN_EXE_truemirror"));
    switch
        .args(SWITCH)
        .args(["--server", &server])
        .kill_on_drop(true);
    let abort = async {
        let reason = format!("has an open transaction in topic {topic}");
        eventually!(
            "the switch waits for the transaction",
            [shown = done(&mut daemon, &["describe"]).await],
            shown.contains(&reason)
        );
        transaction.abort().await;
    };
    let (output, ()) = tokio::join!(timeout(HANG, switch.output()), abort);
    let output = output.unwrap().unwrap();
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    let printed = text(&output.stdout);
    assert_warns_only_about_the_clusters(&printed);
    assert_eq!(end_of(destination, &topic).await, 6);
    arrives(source, destination, &[&topic]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switch_resumed_after_a_restart_keeps_its_warnings() {
    let (source, destination) = shared_pair().await;
    let [topic, group] = ["switch-resumed", "switch-left-out"].map(unique);
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 5)).await;
    commit(source, &group, &[(topic.as_str(), 0, 4)], "").await;
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let without_groups = config(&from, &to, &[&topic], "[mirror.groups]\nsync = false");
    let mut daemon = Daemon::start(&without_groups);
    wait_in(&mut daemon, &topic, 0, "MIRRORING").await;

    // The load keeps the switch waiting after its initial check, which has found the group.
    let load = Load::start(&source.direct_bootstrap(), 100, &every_partition(&topic, 1));
    let server = daemon.addr_of("listener ready").await.to_string();
    let _switch = tokio::process::Command::new(env!("CARGO_BIN_EXE_truemirror"))
        .args(SWITCH)
        .args(["--server", &server])
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    eventually!(
        "the switch waits for the producer",
        [shown = done(&mut daemon, &["describe"]).await],
        shown.contains("the source is still receiving records")
    );

    restart(&mut daemon).await;
    load.stop().await;
    daemon
        .wait_logged(&["[mirror.groups] excludes", &group])
        .await;
}
