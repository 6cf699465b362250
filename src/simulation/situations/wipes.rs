//! Scenario tests for a source that loses most of its topics, but not in one request.

use super::play;
use super::stage::Stage;
use super::table::{EAST, WEST};
use super::unmirrored::{
    POLICY, create, delete, has_topic, is_fenced, outlive_keep_deleted, pass_an_hour, start_pair,
};
use crate::kafka::Kafka;

/// Besides these, the pair mirrors three topics.
const TOPICS: [&str; 6] = ["t0", "t1", "t2", "t3", "t4", "t5"];

const WIPE: &str = "most mirrored topics have vanished from east";

fn create_all(cluster: &Kafka) {
    TOPICS.iter().for_each(|topic| create(cluster, topic, 1, 5));
}

/// The first three deletions look ordinary.
async fn wipe_gradually(stage: &mut Stage) {
    create_all(&stage.east);
    start_pair(stage, POLICY).await;

    let (first, later) = TOPICS.split_at(3);
    first.iter().for_each(|topic| delete(&stage.east, topic));
    stage.settle().await;
    stage.expect(WEST, "status", 0, "expires at").await;

    later.iter().for_each(|topic| delete(&stage.east, topic));
    stage.settle().await;
}

#[test]
fn a_gradual_wipe_is_a_blocker_and_a_failover_moves_all_of_its_copies() {
    play(async |stage| {
        wipe_gradually(stage).await;
        outlive_keep_deleted(stage).await;

        stage.expect(EAST, "status", 1, WIPE).await;
        let status = stage.run(WEST, "status").await.stdout;
        assert!(!status.contains("--delete"), "{status}");

        stage.operate(WEST, "failover --to west --yes").await;
        for topic in TOPICS {
            assert!(has_topic(&stage.west, topic), "{topic}");
            assert!(!is_fenced(&stage.west, topic), "{topic}");
        }
    });
}

#[test]
fn recover_acknowledges_an_intended_cleanup_topic_by_topic() {
    play(async |stage| {
        wipe_gradually(stage).await;

        stage
            .operate(WEST, "recover --topics t0,t1,t2,t3,t4 --yes")
            .await;
        let remedy = "recover --mirror east-to-west --topics t5";
        stage.expect(WEST, "status", 1, remedy).await;

        stage.operate(WEST, &format!("{remedy} --yes")).await;
        stage.expect(WEST, "status", 0, "expires at").await;
        outlive_keep_deleted(stage).await;
        assert!(!TOPICS.iter().any(|topic| has_topic(&stage.west, topic)));
    });
}

#[test]
fn a_gradual_wipe_ends_when_its_topics_are_created_again() {
    play(async |stage| {
        wipe_gradually(stage).await;
        create_all(&stage.east);
        stage.settle().await;
        stage.settle().await;

        stage.operate(WEST, "status").await;
    });
}

#[test]
fn deleting_topics_that_appeared_within_the_hour_is_no_wipe() {
    play(async |stage| {
        start_pair(stage, POLICY).await;
        pass_an_hour(stage).await;
        create_all(&stage.east);
        stage.start(WEST).await;

        TOPICS.iter().for_each(|topic| delete(&stage.east, topic));
        stage.settle().await;
        stage.expect(WEST, "status", 0, "expires at").await;
    });
}
