//! Scenario tests in which a cluster's retention deletes its oldest records while it is not active,
//! and the other cluster must not lose them too. The random simulations reach these cases only
//! about once in a thousand runs.

use super::play;
use super::stage::{Stage, expire, log_of, produce};
use super::table::{EAST, WEST, lose_east_and_fail_over, start_pair};

#[test]
fn records_that_expired_on_a_former_standby_are_kept_on_the_other_cluster() {
    play(async |stage| {
        start_pair(stage).await;
        stage.east.kill().await;
        stage.kill(EAST).await;
        stage.operate(WEST, "failover --to west --yes").await;
        produce(&stage.west, "orders", 3);

        // west is down while the applications use east, and returns with a log that starts above
        // the end of the log of east.
        stage.kill(WEST).await;
        stage.west.kill().await;
        stage.east.start();
        stage.start(EAST).await;
        stage.operate(EAST, "failover --to east --yes").await;
        expire(&stage.west, "orders", 103);
        stage.west.start();
        stage.start(WEST).await;

        stage.east.kill().await;
        stage.kill(EAST).await;
        stage.operate(WEST, "failover --to west --yes").await;
        produce(&stage.west, "orders", 5);

        stage.east.start();
        stage.start(EAST).await;
        stage
            .operate(EAST, "start --mirror west-to-east --topics orders --yes")
            .await;

        let copy = log_of(&stage.east, "orders");
        assert_eq!(
            copy.start()..copy.end(),
            0..log_of(&stage.west, "orders").end()
        );
        assert_eq!(copy.committed().len(), 100 + 5);
    });
}

#[test]
fn a_repeated_failover_does_not_make_the_old_cluster_keep_what_applications_have_deleted() {
    play(async |stage| {
        start_pair(stage).await;
        stage.kill(EAST).await;
        stage.operate(WEST, "failover --to west --yes").await;
        expire(&stage.west, "orders", 30);
        stage.operate(WEST, "failover --to west --yes").await;

        stage.start(EAST).await;
        stage.settle().await;
        assert_eq!(log_of(&stage.east, "orders").start(), 30);
    });
}

#[test]
fn repairing_a_diverged_topic_after_losing_the_state_topic_also_saves_its_oldest_records() {
    play(async |stage| {
        start_pair(stage).await;
        lose_east_and_fail_over(stage).await;
        stage.kill(WEST).await;
        stage.west.state().delete_topic("__mirror_state");

        expire(&stage.east, "orders", 30);
        stage.east.start();
        stage.start(WEST).await;
        stage.start(EAST).await;
        stage
            .operate(WEST, "start --mirror east-to-west --topics orders --yes")
            .await;

        let west = stage.west.state();
        let mut topics = west.topics.iter();
        let (_, rescue) = topics
            .find(|(name, _)| name.starts_with("__truemirror_rescue.orders."))
            .unwrap();
        assert_eq!(rescue.partitions[0].log.committed().len(), 30 + 5);
    });
}

#[test]
fn records_expired_only_on_the_standby_are_no_loss_after_a_lost_state_topic() {
    play(async |stage| {
        start_pair(stage).await;
        lose_first_records_of_east_and_state_topic_of_west(stage).await;

        let status = stage.run(EAST, "status").await;
        assert_eq!(log_of(&stage.east, "orders").committed().len(), 100);
        assert_eq!(status.exit_code, 0, "{}", status.stdout);
    });
}

#[test]
fn an_old_cluster_that_has_expired_its_diverged_records_is_copied_again() {
    play(async |stage| {
        // The mirror accepts a later log start only from a former standby.
        start_pair(stage).await;
        stage.operate(WEST, "switch --to west --yes").await;
        stage.operate(EAST, "switch --to east --yes").await;
        stage.kill(WEST).await;
        produce(&stage.east, "invoices", 10);
        stage.east.kill().await;
        stage.kill(EAST).await;
        stage.start(WEST).await;
        stage.operate(WEST, "failover --to west --yes").await;
        produce(&stage.west, "invoices", 20);

        // Nothing is left on east that shows the divergence at offset 40.
        expire(&stage.east, "invoices", 50);
        stage.east.start();
        stage.start(EAST).await;
        stage.settle().await;

        let finding = "east deleted offsets 40 to 49 of invoices-0";
        stage.expect(EAST, "status", 4, finding).await;
        assert_eq!(log_of(&stage.east, "invoices").committed().len(), 60);
    });
}

#[test]
fn status_says_how_to_recopy_a_standby_missing_old_records_after_state_loss() {
    play(async |stage| {
        // Make east the standby once. A former standby may have expired records by its own
        // retention, so the mirror will accept that its log starts later than west's.
        start_pair(stage).await;
        stage.operate(WEST, "switch --to west --yes").await;
        stage.operate(EAST, "switch --to east --yes").await;
        lose_first_records_of_east_and_state_topic_of_west(stage).await;

        let status = stage.run(EAST, "status").await.stdout;
        assert!(status.contains("[standby-starts-late]"), "{status}");
        assert!(status.contains("--delete --topic orders"), "{status}");
    });
}

#[test]
fn placeholder_records_below_the_log_start_are_deleted_after_a_restart_during_failback() {
    const DELETE_RECORDS: i16 = 21;

    play(async |stage| {
        start_pair(stage).await;
        expire(&stage.east, "orders", 30);
        stage.operate(WEST, "switch --to west --yes").await;

        stage.east.change(|state| {
            state.faults.failing_api = Some(DELETE_RECORDS);
            state.delete_topic("orders");
        });
        stage.settle().await;
        stage
            .operate(EAST, "recover --mirror west-to-east --topics orders --yes")
            .await;
        let truncated = log_of(&stage.east, "orders");
        assert_eq!(truncated.start()..truncated.end(), 0..30);

        stage.kill(EAST).await;
        stage.east.state().faults.failing_api = None;
        stage.start(EAST).await;

        let copy = log_of(&stage.east, "orders");
        assert_eq!(copy.start(), 30);
        assert_eq!(copy.committed(), log_of(&stage.west, "orders").committed());
    });
}

/// Fails over to west. Then west loses truemirror's state topic, and east its first 30 records.
/// Finally, the operator chooses west as the active cluster.
async fn lose_first_records_of_east_and_state_topic_of_west(stage: &mut Stage) {
    stage.east.kill().await;
    stage.kill(EAST).await;
    stage.operate(WEST, "failover --to west --yes").await;
    stage.kill(WEST).await;
    stage.west.state().delete_topic("__mirror_state");
    expire(&stage.east, "orders", 30);

    stage.east.start();
    stage.start(WEST).await;
    stage.start(EAST).await;
    let choice = "start --mirror west-to-east --topics orders,invoices --yes";
    stage.operate(EAST, choice).await;
}
