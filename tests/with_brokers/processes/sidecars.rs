//! Tests several truemirror processes that share the partitions of one destination. They take over
//! from each other, any of them accepts commands, and one that was frozen does no harm when it
//! resumes. The tests measure recovery times, so they run one at a time.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::processes::single_writer::assert_single_writer;
use crate::support::checker::{CheckOptions, assert_equal};
use crate::support::daemon::{Daemon, SHORT_SESSION, config, member, state_topic};
use crate::support::ends::wait_for_same_end;
use crate::support::kafka::{KafkaCluster, shared_pair, unique};
use crate::support::operate::{described, done};
use crate::support::poll_until;
use crate::support::process::signal;
use crate::support::producer::{Load, every_partition, records};
use crate::support::settings::Settings;
use crate::support::status::{check_time_limit, count, partitions, scaled, wait_mirrored};
use crate::support::steps::{all_ends, all_flow, arrives, end, produce};

const PARTITIONS: i32 = 12;
/// The shortest that brokers allow by default (`group.min.session.timeout.ms`).
const SESSION: Duration = Duration::from_secs(6);

fn sidecar(source: &KafkaCluster, destination: &KafkaCluster, topic: &str, name: &str) -> Daemon {
    let text = config(&source.bootstrap(), &destination.bootstrap(), &[topic], "");
    Daemon::start(&member(&text, name, SHORT_SESSION))
}

fn load(source: &KafkaCluster, topic: &str) -> Load {
    let partitions = every_partition(topic, PARTITIONS);
    Load::start(&source.bootstrap(), 1_200, &partitions)
}

/// Returns how many partitions a sidecar owns, and how many of them are MIRRORING.
async fn shares(daemon: &mut Daemon) -> Result<(usize, usize), String> {
    let status = daemon.status().await?;
    Ok((partitions(&status).len(), count(&status, "MIRRORING")))
}

/// Waits until each sidecar owns the given number of partitions, all of them MIRRORING.
async fn wait_shared(sidecars: &mut [(&mut Daemon, usize)]) {
    poll_until("the work is shared", async || {
        let mut found = Vec::new();
        for (daemon, wanted) in sidecars.iter_mut() {
            found.push((shares(daemon).await?, *wanted));
        }
        let right = found
            .iter()
            .all(|((have, mirroring), wanted)| have == wanted && mirroring == wanted);
        if right {
            Ok(())
        } else {
            Err(format!("{found:?}"))
        }
    })
    .await;
}

/// Returns the states of all partitions, including those of other sidecars, as `describe` shows
/// them.
async fn states(daemon: &mut Daemon) -> Vec<String> {
    let shown = described(daemon).await;
    shown
        .iter()
        .map(|partition| partition["state"].as_str().unwrap_or_default().to_owned())
        .collect()
}

async fn wait_described(daemon: &mut Daemon, state: &str) {
    poll_until(&format!("all {state}"), async || {
        let states = states(daemon).await;
        let all = states.len() == PARTITIONS as usize && states.iter().all(|found| found == state);
        if all {
            Ok(())
        } else {
            Err(format!("{states:?}"))
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_processes_share_partitions_take_over_from_each_other_and_forward_commands() {
    let (source, destination) = shared_pair().await;
    let topic = unique("shared");
    source.create_topic(&topic, PARTITIONS, 1, &[]).await;
    let load = load(source, &topic);
    let mut one = sidecar(source, destination, &topic, "one");
    wait_shared(&mut [(&mut one, 12)]).await;
    let mut other = sidecar(source, destination, &topic, "other");
    wait_shared(&mut [(&mut one, 6), (&mut other, 6)]).await;
    all_flow(destination, &topic).await;
    wait_described(&mut one, "MIRRORING").await;
    wait_described(&mut other, "MIRRORING").await;

    // Either sidecar accepts a command, although the other sidecar owns half of the partitions and
    // coordinates many of them.
    done(&mut one, &["pause", "--mirror", "test", "--topics", &topic]).await;
    wait_described(&mut other, "PAUSED").await;
    done(
        &mut other,
        &["resume", "--mirror", "test", "--topics", &topic],
    )
    .await;
    wait_described(&mut one, "MIRRORING").await;

    // One of the two commands was forwarded. Each is logged by the process that the operator
    // called.
    for (daemon, name) in [(&one, "command=\"pause\""), (&other, "command=\"resume\"")] {
        daemon.wait_logged(&[name, "truemirror-cli"]).await;
        let lines = daemon.log_lines_with(&["command="]);
        assert_eq!(lines.len(), 1, "{lines:#?}");
    }

    one.kill();
    let taken_over = all_flow(destination, &topic).await;
    let limit = SESSION + Duration::from_secs(5);
    check_time_limit(
        limit,
        "a killed sidecar's partitions flow again",
        taken_over,
    );
    wait_shared(&mut [(&mut other, 12)]).await;
    one.start_again();
    wait_shared(&mut [(&mut one, 6), (&mut other, 6)]).await;

    // After a restart within the session timeout, no partition is reassigned.
    let ended = other.terminate().await;
    assert_eq!(ended.code(), Some(0));
    other.start_again();
    let back = all_flow(destination, &topic).await;
    let limit = Duration::from_secs(4);
    check_time_limit(limit, "a restarted sidecar's partitions flow again", back);
    wait_shared(&mut [(&mut one, 6), (&mut other, 6)]).await;

    load.stop().await;
    let from = source.bootstrap();
    let to = destination.bootstrap();
    wait_for_same_end(&from, &to, &[&topic]).await;
    assert_equal(&from, &to, &[&topic], &CheckOptions::default()).await;
    for daemon in [&one, &other] {
        daemon.assert_no_partition_failed();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_frozen_while_mirroring_is_being_stopped_appends_nothing_when_it_resumes() {
    let (source, destination) = shared_pair().await;
    let topic = unique("zombie");
    source.create_topic(&topic, PARTITIONS, 1, &[]).await;
    let load = load(source, &topic);
    let mut zombie = sidecar(source, destination, &topic, "zombie");
    wait_shared(&mut [(&mut zombie, 12)]).await;
    let mut other = sidecar(source, destination, &topic, "other");
    wait_shared(&mut [(&mut zombie, 6), (&mut other, 6)]).await;
    all_flow(destination, &topic).await;
    signal(zombie.pid().unwrap(), "STOP");
    wait_shared(&mut [(&mut other, 12)]).await;
    done(
        &mut other,
        &["stop", "--mirror", "test", "--all", "--yes", "--wait=false"],
    )
    .await;
    other
        .wait_until("all STOPPED", |status| count(status, "STOPPED") == 12)
        .await;
    let stopped = all_ends(destination, &topic).await;
    signal(zombie.pid().unwrap(), "CONT");
    // Once it knows that the partitions are stopped, any stale append would already have happened.
    zombie
        .wait_until("the frozen one knows", |status| {
            count(status, "MIRRORING") == 0 && count(status, "STOPPED") == partitions(status).len()
        })
        .await;
    assert_eq!(all_ends(destination, &topic).await, stopped);
    let counts = load.stop().await;
    assert!(
        counts
            .last_offset
            .values()
            .zip(stopped.values())
            .any(|(last, end)| last > end),
        "there was more to append"
    );
    assert_eq!(all_ends(destination, &topic).await, stopped);
}

/// Waits until each sidecar has logged every deletion of the state topic once, and is ready again.
async fn wait_restored(sidecars: &mut [&mut Daemon], deletions: usize) {
    poll_until("the states are written anew", async || {
        for daemon in sidecars.iter_mut() {
            let said = daemon.log_lines_with(&["ERROR", "state topic was deleted"]);
            assert!(said.len() <= deletions, "{said:#?}");
            let (ready, words) = daemon.get("/readyz").await?;
            if said.len() < deletions || ready != 200 {
                return Err(format!("{ready} {words} {said:#?}"));
            }
        }
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_or_recreated_state_topic_is_refilled_by_the_running_processes() {
    let (source, destination) = shared_pair().await;
    let topic = unique("stateless");
    source.create_topic(&topic, PARTITIONS, 1, &[]).await;
    let load = load(source, &topic);
    let mut one = sidecar(source, destination, &topic, "one");
    let mut other = sidecar(source, destination, &topic, "other");
    wait_shared(&mut [(&mut one, 6), (&mut other, 6)]).await;
    all_flow(destination, &topic).await;
    let state = state_topic(&[&topic]);

    // The second sidecar to notice the deletion finds the topic already recreated.
    destination.delete_topic(&state).await;
    let flowing = all_flow(destination, &topic).await;
    eprintln!("records flow {flowing:?} after the state topic was deleted");
    wait_restored(&mut [&mut one, &mut other], 1).await;
    wait_described(&mut one, "MIRRORING").await;
    wait_described(&mut other, "MIRRORING").await;

    // Someone else recreates it so quickly that no sidecar sees it missing.
    done(&mut one, &["pause", "--mirror", "test", "--topics", &topic]).await;
    wait_described(&mut other, "PAUSED").await;
    let paused_at = all_ends(destination, &topic).await;
    destination.delete_topic(&state).await;
    let configs = [
        ("cleanup.policy", "compact"),
        ("message.timestamp.type", "CreateTime"),
    ];
    destination.create_topic(&state, 4, 1, &configs).await;
    wait_restored(&mut [&mut one, &mut other], 2).await;
    for daemon in [&mut one, &mut other] {
        end(daemon).await;
        daemon.start_again();
    }
    wait_described(&mut one, "PAUSED").await;
    assert_eq!(all_ends(destination, &topic).await, paused_at);
    done(
        &mut other,
        &["resume", "--mirror", "test", "--topics", &topic],
    )
    .await;
    wait_described(&mut one, "MIRRORING").await;
    all_flow(destination, &topic).await;

    load.stop().await;
    let from = source.bootstrap();
    let to = destination.bootstrap();
    wait_for_same_end(&from, &to, &[&topic]).await;
    assert_equal(&from, &to, &[&topic], &CheckOptions::default()).await;
    for daemon in [&one, &other] {
        daemon.assert_no_partition_failed();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_process_with_the_same_member_id_exits_and_the_first_keeps_running() {
    let (source, destination) = shared_pair().await;
    let topic = unique("twins");
    source.create_topic(&topic, 1, 1, &[]).await;
    let mut first = sidecar(source, destination, &topic, "twin");
    wait_mirrored(&mut first, &topic, 0).await;
    let mut second = sidecar(source, destination, &topic, "twin");
    let ended = second.wait_for_exit().await;
    assert_ne!(ended.code(), Some(0));
    let words = ["group.member_id \"twin\"", "is running in group"];
    let said = second.log_lines_with(&words);
    assert!(!said.is_empty(), "{:#?}", second.log());
    produce(source, &topic, 0, &records(1, 10)).await;
    arrives(source, destination, &[&topic]).await;
    // The member id is free as soon as the first process stops responding.
    first.kill();
    second.start_again();
    wait_mirrored(&mut second, &topic, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_starts_although_another_group_has_its_member_id_and_its_old_port() {
    let (source, destination) = shared_pair().await;
    let topic = unique("ours");
    let other_topic = unique("theirs");
    source.create_topic(&topic, 1, 1, &[]).await;
    let mut ours = sidecar(source, destination, &topic, "host");
    wait_mirrored(&mut ours, &topic, 0).await;
    let old_address = ours.addr_of("listener ready").await.to_string();
    ours.kill();
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let text = config(&from, &to, &[&other_topic], "").set("listener.bind", &old_address);
    let mut theirs = Daemon::start(&member(&text, "host", SHORT_SESSION));
    theirs.addr_of("listener ready").await;
    ours.start_again();
    wait_mirrored(&mut ours, &topic, 0).await;
}

/// For `tests/run full`: several sessions must end.
mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_process_frozen_beyond_its_session_duplicates_no_record_when_it_resumes() {
        let (source, destination) = shared_pair().await;
        let topic = unique("topic");
        source.create_topic(&topic, PARTITIONS, 1, &[]).await;
        let load = load(source, &topic);
        let mut one = sidecar(source, destination, &topic, "one");
        let mut other = sidecar(source, destination, &topic, "other");
        let frozen_for = scaled(Duration::from_secs(10), Duration::from_secs(40));
        for round in 0..scaled(2, 6) {
            wait_shared(&mut [(&mut one, 6), (&mut other, 6)]).await;
            all_flow(destination, &topic).await;
            let (frozen, awake) = if round % 2 == 0 {
                (&mut one, &mut other)
            } else {
                (&mut other, &mut one)
            };
            let pid = frozen.pid().unwrap();
            signal(pid, "STOP");
            let since = Instant::now();
            wait_shared(&mut [(awake, 12)]).await;
            all_flow(destination, &topic).await;
            // Write states that the frozen process does not know about, although it coordinated
            // half of them.
            done(awake, &["pause", "--mirror", "test", "--topics", &topic]).await;
            wait_described(awake, "PAUSED").await;
            done(awake, &["resume", "--mirror", "test", "--topics", &topic]).await;
            wait_described(awake, "MIRRORING").await;
            all_flow(destination, &topic).await;
            sleep_until(since + frozen_for).await;
            signal(pid, "CONT");
        }
        wait_shared(&mut [(&mut one, 6), (&mut other, 6)]).await;
        all_flow(destination, &topic).await;
        load.stop().await.assert_nothing_failed();
        let from = source.bootstrap();
        let to = destination.bootstrap();
        wait_for_same_end(&from, &to, &[&topic]).await;
        assert_equal(&from, &to, &[&topic], &CheckOptions::default()).await;
        for daemon in [&mut one, &mut other] {
            daemon.assert_no_partition_failed();
            let text = daemon.metrics().await.unwrap();
            let refused = text
                .lines()
                .filter(|line| line.starts_with("truemirror_append_errors_total"));
            eprintln!(
                "appends that were refused or lost: {:#?}",
                refused.collect::<Vec<_>>()
            );
        }
        let state = state_topic(&[&topic]);
        let writes = tokio::task::spawn_blocking(move || assert_single_writer(&to, &state));
        let writes = writes.await.unwrap();
        eprintln!("{writes} states written, each on top of the one before");
        // Each partition was at least PAUSED and MIRRORING in each round.
        assert!(writes >= 2 * 2 * PARTITIONS as usize, "{writes}");
    }
}
