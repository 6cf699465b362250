//! Scenario tests for a switch that waits at its prompt. Its preparation makes it fast, but whatever
//! changes until the confirmation still counts.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use truemirror_domain::access::authorizer::example_rules;
use truemirror_domain::failover::switch::PREPARATION_LIFETIME;

use super::commands::Printed;
use super::play;
use super::short_moves::{YEAR, commit_for_billing, config, offset_of_billing, set};
use super::stage::{Stage, produce};
use super::table::{EAST, WEST, configure_pair, start_pair};

const SWITCH: &str = "switch --to west";

/// Confirms a switch right after `change`.
async fn confirm_after(stage: &Stage, command: &str, change: impl AsyncFnOnce()) -> Printed {
    let meanwhile = async || {
        change().await;
        "yes"
    };
    stage.run_with_prompt(WEST, command, meanwhile).await
}

#[test]
fn the_quiet_of_a_switch_passes_while_the_operator_confirms() {
    for (quiet_seconds, waited_seconds) in [(4, 0), (0, 3)] {
        play(async |stage| {
            start_pair(stage).await;

            let confirmed_at = Cell::new(Instant::now());
            let printed = confirm_after(stage, &format!("{SWITCH} --fence=false"), async || {
                produce(&stage.east, "orders", 5);
                sleep(Duration::from_secs(quiet_seconds)).await;
                commit_for_billing(&stage.east, 105);
                confirmed_at.set(Instant::now());
            })
            .await;

            assert_eq!(printed.exit_code, 0, "{printed:?}");
            assert_eq!(confirmed_at.get().elapsed().as_secs(), waited_seconds);
            assert_eq!(offset_of_billing(&stage.west), 105);
        });
    }
}

#[test]
fn a_declined_switch_leaves_nothing_behind() {
    play(async |stage| {
        start_pair(stage).await;

        let declining = async || {
            stage.expect(WEST, "status", 0, "No action needed").await;
            "no"
        };
        let printed = stage.run_with_prompt(WEST, SWITCH, declining).await;
        assert_eq!(printed.exit_code, 1, "{printed:?}");

        stage.settle().await;
        stage.expect(WEST, "status", 0, "Active    east").await;
    });
}

#[test]
fn configs_that_are_set_just_before_the_confirmation_move_with_the_topic() {
    let seconds = Duration::from_secs;
    for waited in [seconds(0), seconds(60), PREPARATION_LIFETIME] {
        for command in [SWITCH, "switch --to west --fence"] {
            play(async |stage| {
                start_pair(stage).await;

                let printed = confirm_after(stage, command, async || {
                    sleep(waited).await;
                    set(&stage.east, "retention.ms", YEAR);
                    set(&stage.east, "delete.retention.ms", YEAR);
                })
                .await;

                assert_eq!(printed.exit_code, 0, "{printed:?}");
                assert_eq!(config(&stage.west, "retention.ms"), YEAR);
                assert_eq!(config(&stage.west, "delete.retention.ms"), YEAR);
            });
        }
    }
}

#[test]
fn a_config_that_is_changed_and_changed_back_at_the_prompt_keeps_its_last_value() {
    play(async |stage| {
        set(&stage.east, "retention.ms", YEAR);
        start_pair(stage).await;

        let printed = confirm_after(stage, SWITCH, async || {
            set(&stage.east, "retention.ms", "3600000");
            sleep(Duration::from_secs(60)).await;
            set(&stage.east, "retention.ms", YEAR);
        })
        .await;

        assert_eq!(printed.exit_code, 0, "{printed:?}");
        assert_eq!(config(&stage.west, "retention.ms"), YEAR);
    });
}

#[test]
fn a_blocker_that_appears_at_the_prompt_blocks_the_switch_unless_it_is_waived() {
    for (flag, exit_code) in [("", 1), (" --ignore-rights", 0)] {
        play(async |stage| {
            configure_pair(stage, "acls.include = []\n");
            stage.start_together(&[WEST, EAST]).await;

            let command = format!("{SWITCH} --fence{flag}");
            let printed = confirm_after(stage, &command, async || {
                let grants = example_rules("shop Write orders");
                stage.east.state().acls.extend(grants);
            })
            .await;

            assert_eq!(printed.exit_code, exit_code, "{printed:?}");
            assert_eq!(
                stage.east.state().denies_write("orders", "User:shop"),
                exit_code == 0
            );
        });
    }
}

#[test]
fn a_group_that_moves_ahead_on_the_standby_at_the_prompt_blocks_the_switch() {
    play(async |stage| {
        start_pair(stage).await;

        let printed =
            confirm_after(stage, SWITCH, async || commit_for_billing(&stage.west, 90)).await;

        assert_eq!(printed.exit_code, 1, "{printed:?}");
        stage.settle().await;
        stage.expect(WEST, "status", 1, "Active    east").await;
    });
}

#[test]
fn a_topic_that_is_deleted_at_the_prompt_does_not_make_the_switch_incomplete() {
    play(async |stage| {
        start_pair(stage).await;

        let printed = confirm_after(stage, "switch --to west --fence --json", async || {
            stage.east.state().delete_topic("invoices");
            sleep(Duration::from_secs(120)).await;
        })
        .await;

        assert_eq!(printed.exit_code, 0, "{printed:?}");
        assert!(
            printed.stdout.contains(r#""writable": true"#),
            "{printed:?}"
        );
    });
}

#[test]
fn the_limit_of_a_failover_applies_to_the_loss_at_the_confirmation() {
    play(async |stage| {
        start_pair(stage).await;
        stage.abort_a_switch(WEST).await;

        let losing_east = async || {
            stage.east.kill().await;
            "yes"
        };
        let command = "failover --to west --max-loss 0";
        let printed = stage.run_with_prompt(WEST, command, losing_east).await;

        assert_eq!(printed.exit_code, 3, "{printed:?}");
        assert_eq!(config(&stage.west, "retention.ms"), "-1");
    });
}

#[test]
fn two_operators_can_prepare_the_same_switch_at_once() {
    play(async |stage| {
        start_pair(stage).await;

        let confirmed_at = Cell::new(Instant::now());
        let confirming = confirm_after(stage, SWITCH, async || {
            sleep(Duration::from_secs(5)).await;
            confirmed_at.set(Instant::now());
        });
        let declining = stage.run_with_prompt(EAST, SWITCH, async || "no");

        let (confirmed, declined) = tokio::join!(Box::pin(confirming), Box::pin(declining));

        assert_eq!((confirmed.exit_code, declined.exit_code), (0, 1));
        assert_eq!(
            confirmed_at.get().elapsed().as_secs(),
            0,
            "the quiet has passed at the prompt"
        );
    });
}

#[test]
fn a_switch_is_not_blocked_by_the_saved_error_of_a_topic_that_has_recovered() {
    play(async |stage| {
        configure_pair(stage, "metadata_refresh_interval = '1s'\n");
        stage.start(WEST).await;
        stage.start(EAST).await;

        // The periodic check saves the error within a minute.
        stage.west.state().add_partitions_up_to("orders", 3);
        sleep(Duration::from_secs(65)).await;
        stage.expect(WEST, "status", 1, "too-many-partitions").await;

        stage.east.state().add_partitions_up_to("orders", 3);
        sleep(Duration::from_secs(5)).await;
        stage.expect(WEST, "status", 0, "Switch    ready").await;
        let switch = format!("{SWITCH} --yes");
        stage.expect(WEST, &switch, 0, "west is active").await;
    });
}
