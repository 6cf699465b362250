//! Scenario tests for the fetch sessions of a mirror with many quiet partitions.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::stage::{Stage, expire, log_of, produce};
use super::table::{EAST, WEST, configure_pair, start_mirror};
use super::{play, play_with_brokers};
use crate::kafka::{Configs, State};

const SECOND: Duration = Duration::from_secs(1);

/// Starts a pair with the topic `wide`, and waits until its partitions are quiet.
async fn start_quiet_pair(stage: &mut Stage) {
    stage.east.state().create_topic("wide", 100, Configs::new());
    produce(&stage.east, "wide", 10);
    configure_pair(stage, "");
    stage.edit_configuration(WEST, r#"["orders", "#, r#"["wide", "orders", "#);
    stage.start_together(&[WEST, EAST]).await;
    sleep(90 * SECOND).await;
}

/// Writes a record, and returns the time until west has it.
async fn latency(stage: &Stage, topic: &str) -> Duration {
    let written_at = Instant::now();
    produce(&stage.east, topic, 1);
    while log_of(&stage.west, topic).end() < log_of(&stage.east, topic).end() {
        assert!(
            written_at.elapsed() < 60 * SECOND,
            "the record is not mirrored"
        );
        sleep(Duration::from_millis(1)).await;
    }
    written_at.elapsed()
}

#[test]
fn a_busy_partition_does_not_make_the_source_read_the_quiet_ones() {
    play(async |stage| {
        start_quiet_pair(stage).await;

        let fetches_before = stage.east.state().topics["wide"].partitions[0].fetches;
        for _ in 0..600 {
            produce(&stage.east, "orders", 1);
            sleep(SECOND / 10).await;
        }
        let fetches = stage.east.state().topics["wide"].partitions[0].fetches - fetches_before;

        assert!((5..=12).contains(&fetches), "{fetches} fetches in a minute");
        stage.expect(WEST, "status", 0, "No action needed").await;
    });
}

#[test]
fn no_record_waits_while_its_partition_moves_between_the_sessions() {
    play(async |stage| {
        start_quiet_pair(stage).await;

        for pause_ms in [
            0, 10, 100, 250, 400, 700, 3_000, 59_900, 60_300, 65_000, 75_000, 30,
        ] {
            sleep(Duration::from_millis(pause_ms)).await;
            let latency = latency(stage, "wide").await;
            assert!(latency < SECOND / 10, "{latency:?} after {pause_ms} ms");
        }
    });
}

#[test]
fn quiet_partitions_have_no_lag_until_their_source_hangs() {
    play(async |stage| {
        start_quiet_pair(stage).await;
        let lag_of = |topic: &str| {
            let labels = format!(r#"mirror="east-to-west",partition="0",topic="{topic}""#);
            stage.metric(WEST, &format!("truemirror_lag_seconds{{{labels}}}"))
        };

        produce(&stage.east, "orders", 1);
        for _ in 0..25 {
            sleep(SECOND).await;
            assert!(lag_of("wide") < 1.0, "{}", lag_of("wide"));
        }

        stage.east.state().is_silent = true;
        sleep(4 * SECOND).await;
        let (quiet, busy) = (lag_of("wide"), lag_of("orders"));
        assert!(quiet >= busy && busy > 1.5, "{quiet} s and {busy} s");
    });
}

#[test]
fn a_switch_trims_a_quiet_partition_to_its_current_log_start_offset() {
    play(async |stage| {
        start_quiet_pair(stage).await;

        expire(&stage.east, "wide", 7);
        stage
            .expect(
                WEST,
                "switch --to west --yes --fence=false",
                0,
                "west is active",
            )
            .await;
        assert_eq!(log_of(&stage.west, "wide").start(), 7);
    });
}

#[test]
fn leader_moves_on_the_destination_leave_no_connections_to_the_source_behind() {
    play_with_brokers(2, async |stage| {
        start_mirror(stage, "").await;

        let mut counts = Vec::new();
        for _ in 0..6 {
            stage.west.change(State::elect_others);
            sleep(60 * SECOND).await;
            counts.push(Arc::strong_count(&stage.east.state().connections));
        }
        assert_eq!(counts[5], counts[1], "{counts:?}");
    });
}
