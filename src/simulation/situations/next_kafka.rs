//! Scenario tests with brokers that are newer than Kafka 4.4. They reserve the name of the state
//! topic, and may have a `metadata.version` with which takeovers were not tested.

use truemirror_domain::state_topic::name::{DEFAULT, SUCCESSOR};
use truemirror_domain::types::Codec;
use truemirror_wire::encode::{BatchOptions, encode_batch};

use super::stage::{Stage, expire, log_of, produce};
use super::table::{
    EAST, INTO_WEST, WEST, configuration, configure_pair, lose_east_and_fail_over, start_mirror,
    start_pair,
};
use super::{play, play_with_brokers};
use crate::kafka::{Fill, Kafka};

const WAITING: &str = "truemirror moves its states to __truemirror_state once";

fn upgrade(cluster: &Kafka) {
    cluster.change(|state| state.upgraded.extend(state.live_brokers()));
}

fn has(cluster: &Kafka, topic: &str) -> bool {
    cluster.state().topics.contains_key(topic)
}

fn assert_equal_copies(stage: &Stage) {
    let [east, west] = [&stage.east, &stage.west].map(|one| log_of(one, "orders").committed());
    assert_eq!(east, west);
}

#[test]
fn a_new_pair_uses_the_successor_only_where_the_name_is_reserved() {
    play(async |stage| {
        upgrade(&stage.west);
        configure_pair(stage, "");
        stage.settle().await;
        let created = "__truemirror_state would be created";
        stage.expect(WEST, "check --verbose", 0, created).await;

        start_pair(stage).await;
        stage.operate(WEST, "switch --to west --yes").await;
        produce(&stage.west, "orders", 5);
        stage.operate(EAST, "switch --to east --yes").await;

        assert_equal_copies(stage);
        assert!(has(&stage.west, SUCCESSOR) && !has(&stage.west, DEFAULT));
        assert!(has(&stage.east, DEFAULT) && !has(&stage.east, SUCCESSOR));
    });
}

#[test]
fn the_states_move_once_the_last_broker_is_upgraded_and_stay_there_after_a_downgrade() {
    play_with_brokers(2, async |stage| {
        start_mirror(stage, "").await;
        stage.operate(INTO_WEST, "pause --topics orders").await;

        stage.west.state().upgraded.insert(1);
        stage.settle().await;
        assert!(!has(&stage.west, SUCCESSOR));

        upgrade(&stage.west);
        stage.settle().await;
        stage.expect(INTO_WEST, "describe", 0, "PAUSED").await;
        stage.operate(INTO_WEST, "resume --topics orders").await;

        stage.west.state().upgraded.clear();
        produce(&stage.east, "orders", 5);
        stage.start(INTO_WEST).await;
        stage.operate(INTO_WEST, "status").await;
        assert_equal_copies(stage);
    });
}

#[test]
fn a_standby_that_was_upgraded_while_its_process_was_down_fails_over_without_its_source() {
    play(async |stage| {
        start_mirror(stage, "").await;
        stage.kill(INTO_WEST).await;
        upgrade(&stage.west);
        stage.east.kill().await;

        stage.start(INTO_WEST).await;
        let failover = "failover --all --yes";
        stage.expect(INTO_WEST, failover, 0, "west is active").await;
    });
}

#[test]
fn the_states_of_a_pair_move_only_while_the_version_at_the_other_site_is_known() {
    play(async |stage| {
        start_pair(stage).await;
        stage.kill(EAST).await;
        upgrade(&stage.west);
        stage.settle().await;
        stage.expect(WEST, "status", 1, WAITING).await;
        assert!(!has(&stage.west, SUCCESSOR));

        stage.start(EAST).await;
        stage.operate(WEST, "switch --to west --yes").await;
        produce(&stage.west, "orders", 5);
        stage.settle().await;
        stage.operate(EAST, "status").await;
        assert_equal_copies(stage);
    });
}

#[test]
fn an_old_cluster_that_returns_upgraded_is_repaired_without_an_operator() {
    play(async |stage| {
        start_pair(stage).await;
        lose_east_and_fail_over(stage).await;

        upgrade(&stage.east);
        stage.east.start();
        stage.start(EAST).await;
        stage.settle().await;
        assert!(has(&stage.east, SUCCESSOR));
        assert_equal_copies(stage);
    });
}

#[test]
fn a_denied_write_moves_nothing() {
    play(async |stage| {
        start_mirror(stage, "").await;
        stage.west.state().hide(DEFAULT);
        stage.settle().await;

        stage.expect(INTO_WEST, "status", 1, DEFAULT).await;
        assert!(!has(&stage.west, SUCCESSOR));
    });
}

#[test]
fn the_old_states_are_not_read_in_place_of_a_hidden_successor() {
    play(async |stage| {
        start_pair(stage).await;
        upgrade(&stage.east);
        stage.settle().await;
        assert!(has(&stage.east, SUCCESSOR));

        stage.east.state().hide(SUCCESSOR);
        stage.start(WEST).await;
        let switch = stage.run(WEST, "switch --to west --dry-run").await;
        assert_eq!(switch.exit_code, 1, "{}", switch.stdout);
        assert!(stage.has_finding(WEST, "states-unread").await);
    });
}

#[test]
fn records_of_other_producers_in_the_reserved_topic_are_no_states() {
    play(async |stage| {
        start_mirror(stage, "").await;
        stage.operate(INTO_WEST, "pause --topics orders").await;
        stage.kill(INTO_WEST).await;

        // The same records, but written as Kafka's own coordinator would, without a producer ID.
        stage.west.change(|state| {
            let old = state.topics.remove(DEFAULT).unwrap();
            state.create_topic(DEFAULT, old.partitions.len(), old.configs.clone());
            for (index, partition) in (0..).zip(&old.partitions) {
                let records = partition.log.committed();
                let batch = encode_batch(&records, 0, &BatchOptions::plain(Codec::None)).unwrap();
                state.partition(DEFAULT, index).unwrap().log.append(&batch);
            }
        });
        upgrade(&stage.west);

        produce(&stage.east, "orders", 5);
        stage.start(INTO_WEST).await;
        assert_equal_copies(stage);
    });
}

#[test]
fn a_successor_of_another_deployment_does_not_replace_the_states() {
    play(async |stage| {
        start_mirror(stage, "").await;
        stage.operate(INTO_WEST, "pause --topics orders").await;
        stage.kill(INTO_WEST).await;

        let own = configuration(&stage.east, &stage.west);
        let other = own.replace("east-to-west", "other");
        let other = other.replace(r#""orders", "invoices""#, r#""tickets""#);
        stage.configure(INTO_WEST, &format!("state.topic = '{SUCCESSOR}'\n{other}"));
        stage.start(INTO_WEST).await;
        stage.kill(INTO_WEST).await;

        produce(&stage.east, "orders", 5);
        start_mirror(stage, "").await;
        assert_eq!(log_of(&stage.west, "orders").end(), 100);
        stage.expect(INTO_WEST, "status", 1, "state topic").await;
    });
}

fn with_takeovers(stage: &Stage) -> String {
    format!(
        "destination.takeover.controllers = ['{}']\n\
         destination.takeover.broker_id = 900\n\
         destination.takeover.bind = '127.0.0.1:9600'\n{}",
        stage.west.address(),
        configuration(&stage.east, &stage.west)
    )
}

#[test]
fn an_untested_metadata_version_gets_no_takeover() {
    for is_untested in [false, true] {
        play(async |stage| {
            stage.west.state().has_next_metadata_version = is_untested;
            expire(&stage.east, "orders", 50);
            stage.configure(
                INTO_WEST,
                &(with_takeovers(stage) + "fill.threshold = '0s'"),
            );

            stage.settle().await;
            let check = stage.run(INTO_WEST, "check").await;
            let is_named = check.stdout.contains("above 4.4-IV2");
            assert_eq!(
                (check.exit_code, is_named),
                (0, is_untested),
                "{}",
                check.stdout
            );

            stage.start(INTO_WEST).await;
            assert_equal_copies(stage);
            let fills = stage.west.state().fills.clone();
            let fill = if is_untested {
                Fill::EmptyRecords
            } else {
                Fill::Jump
            };
            assert_eq!(fills, [fill].into());
        });
    }
}

#[test]
fn a_dry_run_promises_no_epochs_for_partitions_on_a_cordoned_broker() {
    play_with_brokers(2, async |stage| {
        start_mirror(stage, "").await;
        let dry_run = "switch --all --dry-run";
        stage
            .expect(INTO_WEST, dry_run, 0, "raised in 3 of 3")
            .await;

        stage.west.state().cordoned.insert(2);
        stage
            .expect(INTO_WEST, dry_run, 0, "raised in 0 of 3")
            .await;
        stage
            .expect(INTO_WEST, dry_run, 0, "broker 2 is cordoned")
            .await;
    });
}
