//! Scenario tests that `status`, the commands and the metrics tell the truth in subtle cases, where
//! no request fails but a switch or failover would lose records or skip work.

use std::time::Duration;

use tokio::time::sleep;
use truemirror_host::wall_clock_ms;

use super::damage::{offset, set_offset};
use super::play;
use super::stage::{Stage, log_of, produce};
use super::table::{EAST, INTO_WEST, WEST, conflict, start_mirror, start_pair};
use crate::kafka::Configs;

const FETCH: i16 = 1;
const DESCRIBE_PRODUCERS: i16 = 61;

#[test]
fn status_of_healthy_two_way_mirroring_under_load_needs_no_action() {
    play(async |stage| {
        start_pair(stage).await;

        for second in 1..=240 {
            produce(&stage.east, "orders", 1);
            stage.east.change(|state| set_offset(state, 100 + second));
            if second % 15 == 0 {
                let site = if second % 2 == 0 { EAST } else { WEST };
                let status = stage.run(site, "status").await;
                assert_eq!(status.exit_code, 0, "{}", status.stdout);
            }
            sleep(Duration::from_secs(1)).await;
        }
    });
}

#[test]
fn a_switch_fails_while_a_group_coordinator_is_unavailable() {
    play(async |stage| {
        start_pair(stage).await;
        stage.kill(WEST).await;
        set_offset(&mut stage.east.state(), 90);
        stage.east.state().group("billing").has_lost_coordinator = true;
        stage.start(WEST).await;

        let status = stage.run(EAST, "status").await;
        assert_eq!(status.exit_code, 1, "{status:?}");
        let switch = stage
            .run(WEST, "switch --to west --yes --timeout 20s")
            .await;
        assert_eq!(switch.exit_code, 1, "{switch:?}");
        assert!(switch.stderr.contains("no coordinator"), "{switch:?}");
        assert_eq!(offset(&mut stage.west.state()), Some(40));

        stage.east.state().group("billing").has_lost_coordinator = false;
        stage.operate(WEST, "switch --to west --yes").await;
        assert_eq!(offset(&mut stage.west.state()), Some(90));
    });
}

/// The second of the day up to which a command's output says that west is complete.
fn complete_at(output: &str) -> i64 {
    let words = Vec::from_iter(output.split_whitespace()).join(" ");
    let (_, rest) = words
        .split_once("west has everything that east had acknowledged at ")
        .unwrap_or_else(|| panic!("{output}"));

    let (_, time) = rest.split_once('T').unwrap();
    let parts = time[..8]
        .split(':')
        .map(|part| part.parse::<i64>().unwrap());
    parts.fold(0, |seconds, part| seconds * 60 + part)
}

#[test]
fn the_stated_time_of_a_loss_stays_the_same_while_the_source_is_down() {
    play(async |stage| {
        start_pair(stage).await;
        let died_at = wall_clock_ms() / 1_000 % 86_400;
        stage.east.kill().await;

        let mut outputs = Vec::new();
        for command in [
            "status",
            "failover --to west --dry-run",
            "failover --to west --yes",
            "status",
        ] {
            sleep(Duration::from_mins(2)).await;
            let printed = stage.run(WEST, command).await;
            outputs.push(printed.stdout);
            if command.ends_with("--yes") {
                outputs.push(printed.stderr);
            }
        }

        // New topics may have gone unnoticed for `metadata_refresh_interval`, and the last response
        // for a quiet partition can be 10 s old.
        let latest = died_at - 30;
        let first = complete_at(&outputs[0]);
        assert!((latest - 12..=latest).contains(&first), "{outputs:?}");

        for output in &outputs {
            assert!(complete_at(output).abs_diff(first) <= 1, "{outputs:?}");
        }
    });
}

#[test]
fn records_above_the_high_watermark_count_as_loss_and_delay_consumer_offset_sync() {
    play(async |stage| {
        start_pair(stage).await;
        stage
            .east
            .state()
            .partition("invoices", 0)
            .unwrap()
            .log
            .replicate();
        produce(&stage.east, "invoices", 60);
        set_offset(&mut stage.east.state(), 100);
        sleep(Duration::from_secs(30)).await;

        let status = stage.run(EAST, "status").await.stdout;
        assert!(status.contains("would lose at most 60 records"), "{status}");
        assert_eq!(offset(&mut stage.west.state()), Some(40));

        stage.settle().await;
        stage.east.kill().await;
        let failover = stage
            .run(WEST, "failover --to west --max-lag 1h --yes")
            .await;
        assert_eq!(failover.exit_code, 3, "{failover:?}");
        assert!(
            failover
                .stderr
                .contains("acknowledged records of topic invoices"),
            "{failover:?}"
        );

        let result = stage
            .run(WEST, "failover --to west --yes --json")
            .await
            .stdout;
        let result: serde_json::Value = serde_json::from_str(&result).unwrap();
        assert!(
            result["loss"].get("most_seconds").unwrap().is_null(),
            "{result}"
        );
    });
}

#[test]
fn the_lag_is_unknown_after_a_restart_without_the_source() {
    play(async |stage| {
        start_mirror(stage, "").await;
        assert!(stage.metric(INTO_WEST, "truemirror_lag_seconds") < 2.0);

        stage.east.kill().await;
        stage.start(INTO_WEST).await;
        assert_eq!(
            stage.metric(INTO_WEST, "truemirror_lag_seconds"),
            f64::INFINITY
        );
    });
}

#[test]
fn the_lag_after_a_switch_back_does_not_include_the_time_as_the_active_cluster() {
    play(async |stage| {
        start_pair(stage).await;
        stage.operate(WEST, "switch --to west --yes").await;
        sleep(Duration::from_mins(30)).await;

        let switch = stage.run(EAST, "switch --to east --yes").await;
        assert_eq!(switch.exit_code, 0, "{switch:?}");

        // The mirror cannot catch up with these records, which would reset the lag.
        produce(&stage.east, "orders", 1);
        stage
            .west
            .change(|state| state.faults.failing_api = Some(DESCRIBE_PRODUCERS));
        sleep(Duration::from_secs(20)).await;

        let described = stage
            .run(
                WEST,
                "describe --mirror east-to-west --topics orders --json",
            )
            .await;
        let rows: serde_json::Value = serde_json::from_str(&described.stdout).unwrap();
        let seconds = rows[0]["lagSeconds"].as_f64().unwrap();
        assert!((10.0..30.0).contains(&seconds), "{rows}");
    });
}

#[test]
fn the_remedy_for_many_topics_names_the_first_twenty_and_then_the_others() {
    play(async |stage| {
        let names = Vec::from_iter((10..40).map(|number| format!("orders-{number}")));
        for name in &names {
            stage
                .east
                .change(|state| state.create_topic(name, 1, Configs::new()));
        }
        start_mirror(stage, "").await;
        stage.edit_configuration(INTO_WEST, r#"["orders", "#, r#"["orders.*", "#);
        stage.start(INTO_WEST).await;
        stage.east.kill().await;
        stage.run(INTO_WEST, "failover --all --yes").await;

        let mut counts = Vec::new();
        while stage.has_finding(INTO_WEST, "shortfall").await {
            let status = stage.run(INTO_WEST, "status").await.stdout;
            let (_, rest) = status.split_once("truemirror recover ").unwrap();
            let flags = rest.lines().next().unwrap();
            assert_eq!(
                status.contains("this covers 20 of "),
                counts.is_empty(),
                "{status}"
            );

            counts.push(flags.split(',').count());
            stage.operate(INTO_WEST, &format!("recover {flags}")).await;
        }
        assert_eq!(counts, [20, 12]);
    });
}

#[test]
fn logs_that_could_not_be_compared_after_a_switch_do_not_count_as_lost() {
    play(async |stage| {
        start_pair(stage).await;
        stage.kill(EAST).await;
        stage.operate(WEST, "switch --to west --yes").await;
        stage
            .expect(WEST, "status", 1, "would lose no records")
            .await;

        stage
            .east
            .change(|state| state.faults.failing_api = Some(FETCH));
        stage
            .expect(WEST, "status", 1, "would lose an unknown number")
            .await;
    });
}

#[test]
fn status_does_not_suggest_a_reverse_mirror_for_prefixed_topics() {
    play(async |stage| {
        start_mirror(stage, "topics.prefix = 'east.'").await;
        stage.operate(INTO_WEST, "failover --all --yes").await;

        let status = stage.run(INTO_WEST, "status").await.stdout;
        assert!(status.contains("have a prefix"), "{status}");
        assert!(!status.contains("truemirror reverse"), "{status}");
    });
}

#[test]
fn a_topic_that_is_created_during_a_conflict_waits_and_no_cluster_is_called_the_standby() {
    play(async |stage| {
        conflict(stage).await;
        stage.west.state().delete_topic("invoices");
        stage.east.state().delete_topic("invoices");
        stage.settle().await;
        stage
            .west
            .change(|state| state.create_topic("invoices", 1, Configs::new()));
        produce(&stage.west, "invoices", 3);
        stage.settle().await;

        let status = stage.run(WEST, "status").await.stdout;
        assert!(
            status.contains("only west has topic invoices, although east is active"),
            "{status}"
        );

        let start = "start --mirror west-to-east --topics invoices --yes";
        stage.operate(EAST, start).await;
        assert_eq!(log_of(&stage.east, "invoices").end(), 3);
    });
}

#[test]
fn a_reinstalled_standby_is_mirrored_again_or_reported() {
    play(async |stage| {
        start_pair(stage).await;
        stage.kill(WEST).await;
        stage.west.change(|state| {
            state.topics.clear();
            state.groups.clear();
            state.create_topic("orders", 2, Default::default());
        });
        stage.start(WEST).await;

        let copied = stage.west.state().partition("orders", 0).unwrap().log.end();
        for site in [EAST, WEST] {
            let status = stage.run(site, "status").await;
            assert!(
                copied == 100 || status.stdout.contains("truemirror start"),
                "{status:?}"
            );
            assert_eq!(status.exit_code == 0, copied == 100, "{status:?}");
        }
    });
}

#[test]
fn the_lag_of_a_busy_partition_counts_only_unmirrored_records() {
    const LIST_OFFSETS: i16 = 2;
    const PAUSE: Duration = Duration::from_millis(10);

    play(async |stage| {
        start_mirror(stage, "").await;
        let produce_for = async |seconds: u32| {
            let mut highest_lag = 0.0;
            for _ in 0..100 * seconds {
                produce(&stage.east, "orders", 1);
                sleep(PAUSE).await;
                highest_lag = f64::max(highest_lag, lag_of_orders(stage));
            }
            highest_lag
        };

        // A round trip takes only a few milliseconds, so at most a few records are unmirrored at a
        // time.
        let lag = produce_for(5).await;
        assert!(lag <= 3.0, "{lag}");

        // A record counts as lag until it is known to be replicated on the destination, which the
        // failing ListOffsets prevents. The metric is at most a second old, so it must show at
        // least four of the five seconds of records.
        stage.west.state().faults.failing_api = Some(LIST_OFFSETS);
        let lag = produce_for(5).await;
        assert!(lag >= 400.0, "{lag}");
    });
}

fn lag_of_orders(stage: &Stage) -> f64 {
    let series = r#"truemirror_lag_records{mirror="east-to-west",partition="0",topic="orders"}"#;
    stage.metric(INTO_WEST, series)
}
