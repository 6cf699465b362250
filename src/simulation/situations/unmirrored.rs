//! Scenario tests for topics that stop being mirrored: they are deleted, recreated or excluded on
//! the active cluster, or an operator ends their mirroring with `finish`. The copy of a deleted
//! topic is kept until `keep_deleted` has passed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;
use tokio::time::sleep;
use truemirror_domain::topics::write_fence::denial;
use truemirror_domain::types::TopicPartition;

use super::play;
use super::stage::{Stage, log_of, produce};
use super::table::{EAST, INTO_WEST, WEST, configuration, configure_pair};
use crate::kafka::{APPLICATIONS, Commit, Configs, Kafka};

pub(super) const KEEP_DELETED: Duration = Duration::from_mins(6);
pub(super) const POLICY: &str = "policy.keep_deleted = '6m'\n";
const FENCE: &str = "policy.fence_standby = true\n";

/// The applications may write to topics whose names begin with `t`.
pub(super) const TOPIC: &str = "tickets";
const SELECTION: &str = r#"topics.include = ["orders", "invoices", "t.*"]"#;

/// Creates `tickets` with 10 records, all of which the group `support` has consumed.
fn create_tickets(stage: &Stage) {
    create(&stage.east, TOPIC, 1, 10);
    commit(&stage.east, 10);
}

pub(super) fn create(cluster: &Kafka, topic: &str, partitions: usize, records: i64) {
    cluster.change(|state| state.create_topic(topic, partitions, Configs::new()));
    produce(cluster, topic, records);
}

pub(super) fn delete(cluster: &Kafka, topic: &str) {
    cluster.change(|state| state.delete_topic(topic));
}

pub(super) fn commit(cluster: &Kafka, offset: i64) {
    let commit = Commit {
        offset,
        ..Commit::default()
    };
    cluster.state().group("support").offsets = [(TopicPartition::new(TOPIC, 0), commit)].into();
}

fn committed(cluster: &Kafka) -> Option<i64> {
    let mut state = cluster.state();
    Some(
        state
            .group("support")
            .offsets
            .get(&TopicPartition::new(TOPIC, 0))?
            .offset,
    )
}

pub(super) fn has_topic(cluster: &Kafka, topic: &str) -> bool {
    cluster.state().topics.contains_key(topic)
}

pub(super) fn is_fenced(cluster: &Kafka, topic: &str) -> bool {
    cluster.state().denies_write(topic, APPLICATIONS)
}

/// Returns the number of records in each rescue topic of `west`, oldest first. truemirror saves
/// records to such a topic before it removes them from a mirrored one.
pub(super) fn rescued(stage: &Stage) -> Vec<usize> {
    let state = stage.west.state();
    let rescue_topics = state
        .topics
        .iter()
        .filter(|(name, _)| name.starts_with("__truemirror_rescue."));
    rescue_topics
        .map(|(_, topic)| {
            topic
                .partitions
                .iter()
                .map(|partition| partition.log.committed().len())
                .sum()
        })
        .collect()
}

pub(super) fn assert_mirrored(stage: &Stage, topic: &str) {
    assert_eq!(
        log_of(&stage.west, topic).committed(),
        log_of(&stage.east, topic).committed()
    );
}

pub(super) async fn start_pair(stage: &mut Stage, policy: &str) {
    create_tickets(stage);
    configure_pair(stage, &format!("{FENCE}{policy}"));
    stage.edit_configuration(
        WEST,
        r#"topics.include = ["orders", "invoices"]"#,
        SELECTION,
    );
    stage.start_together(&[WEST, EAST]).await;
}

pub(super) async fn start_mirror(stage: &mut Stage, policy: &str) {
    create_tickets(stage);
    stage.configure(
        INTO_WEST,
        &(configuration(&stage.east, &stage.west) + policy),
    );
    stage.edit_configuration(
        INTO_WEST,
        r#"topics.include = ["orders", "invoices"]"#,
        SELECTION,
    );
    stage.start(INTO_WEST).await;
}

async fn change_selection(stage: &mut Stage, old: &str, new: &str) {
    stage.edit_configuration(WEST, old, new);
    stage.start_together(&[WEST, EAST]).await;
}

pub(super) async fn outlive_keep_deleted(stage: &mut Stage) {
    sleep(KEEP_DELETED).await;
    stage.settle().await;
}

/// Lets an hour pass for a pair. Its processes are down meanwhile, which makes that quick.
pub(super) async fn pass_an_hour(stage: &mut Stage) {
    stage.kill_unnoticed(WEST).await;
    stage.kill_unnoticed(EAST).await;
    sleep(Duration::from_hours(1)).await;
    stage.start_together(&[WEST, EAST]).await;
}

pub(super) async fn pair_after_an_ordinary_week(stage: &mut Stage) {
    for topic in ["test-run", "traces", "transfers"] {
        create(&stage.east, topic, 1, 5);
    }
    start_pair(stage, "policy.keep_deleted = '7d'\n").await;

    delete(&stage.east, "test-run");
    delete(&stage.east, TOPIC);
    create(&stage.east, TOPIC, 2, 3);
    stage.settle().await;
    stage.operate(WEST, "finish --topics transfers --yes").await;
    change_selection(
        stage,
        SELECTION,
        &format!("{SELECTION}\ntopics.exclude = ['traces']"),
    )
    .await;

    stage.record_with_json(WEST, "status").await;
    for command in ["status", "check", "plan", "describe"] {
        stage.record(EAST, command).await;
    }
    for command in [
        "check",
        "plan",
        "switch --to west --dry-run",
        "failover --to west --max-loss 0 --dry-run",
        "failover --to west --topics test-run --dry-run",
        "recover --topics test-run",
    ] {
        stage.record(WEST, command).await;
    }
}

#[test]
fn the_copy_of_a_deleted_topic_expires_and_frees_its_name() {
    play(async |stage| {
        start_pair(stage, POLICY).await;
        delete(&stage.east, TOPIC);
        sleep(KEEP_DELETED.mul_f64(0.99)).await;
        assert_eq!(log_of(&stage.west, TOPIC).committed().len(), 10);
        stage.expect(EAST, "status", 0, "expires at").await;

        stage.settle().await;
        stage.settle().await;
        assert!(!has_topic(&stage.west, TOPIC) && !is_fenced(&stage.west, TOPIC));
        assert!(!stage.has_finding(WEST, "no-longer-mirrored").await);

        create(&stage.east, TOPIC, 1, 2);
        stage.settle().await;
        assert_mirrored(stage, TOPIC);
    });
}

#[test]
fn a_copy_does_not_expire_after_any_sign_of_use_or_of_a_disaster() {
    type Change = fn(&Stage);
    let cases: [(Change, &str); 3] = [
        (
            |stage| produce(&stage.west, TOPIC, 1),
            "a client has written",
        ),
        (
            |stage| commit(&stage.west, 4),
            "group support has committed",
        ),
        (
            |stage| {
                ["orders", "invoices"]
                    .into_iter()
                    .for_each(|topic| delete(&stage.east, topic))
            },
            "may have been wiped",
        ),
    ];

    for (event, reason) in cases {
        play(async |stage| {
            start_mirror(stage, POLICY).await;
            delete(&stage.east, TOPIC);
            stage.settle().await;
            event(stage);
            outlive_keep_deleted(stage).await;

            let status = stage.run(INTO_WEST, "status").await.stdout;
            assert!(
                has_topic(&stage.west, TOPIC) && status.contains(reason),
                "{status}"
            );
        });
    }
}

#[test]
fn a_switch_skips_a_deleted_topic_and_suspends_its_expiry() {
    play(async |stage| {
        start_pair(stage, POLICY).await;
        delete(&stage.east, TOPIC);
        stage.operate(WEST, "switch --to west --yes").await;
        outlive_keep_deleted(stage).await;

        assert!(is_fenced(&stage.west, TOPIC) && !has_topic(&stage.east, TOPIC));
        stage
            .expect(WEST, "status", 0, "--delete --topic tickets")
            .await;

        stage.operate(EAST, "switch --to east --yes").await;
        assert!(!has_topic(&stage.west, TOPIC));
    });
}

#[test]
fn a_topic_that_is_deleted_right_after_a_switch_is_kept_on_the_old_cluster() {
    play(async |stage| {
        start_pair(stage, POLICY).await;
        stage.kill(EAST).await;
        stage.operate(WEST, "failover --to west --yes").await;
        delete(&stage.west, TOPIC);
        stage.start(EAST).await;

        stage
            .expect(EAST, "status", 0, "topic tickets: deleted on west; expires")
            .await;
        outlive_keep_deleted(stage).await;
        assert!(!has_topic(&stage.east, TOPIC));
    });
}

#[test]
fn a_failover_undoes_the_deletion_of_a_topic_that_consumers_subscribe_to() {
    play(async |stage| {
        start_pair(stage, POLICY).await;
        stage.east.change(|state| {
            state.group("support").has_consumers = true;
            state.group("support").subscription = vec![TOPIC.into()];
            state.delete_topic(TOPIC);
        });
        stage.settle().await;
        stage
            .expect(EAST, "status", 4, "[deleted-topic-in-use]")
            .await;

        stage.east.state().group("support").has_consumers = false;
        stage
            .operate(WEST, "failover --to west --topics tickets --yes")
            .await;
        assert!(!is_fenced(&stage.west, TOPIC));
        assert_eq!(committed(&stage.west), Some(10));
        stage.operate(WEST, "status").await;

        stage.operate(EAST, "switch --to east --yes").await;
        outlive_keep_deleted(stage).await;
        assert_eq!(log_of(&stage.east, TOPIC).committed().len(), 10);
        assert_eq!(committed(&stage.east), Some(10));
    });
}

#[test]
fn a_wiped_source_cluster_is_an_error_even_after_it_gets_new_topics() {
    play(async |stage| {
        start_mirror(stage, POLICY).await;
        stage.east.change(|state| state.topics.clear());
        create(&stage.east, "trial", 1, 1);
        create(&stage.east, "invoices", 1, 1);
        outlive_keep_deleted(stage).await;
        stage.start(INTO_WEST).await;

        stage
            .expect(INTO_WEST, "status", 1, "[source-topic-deleted]")
            .await;
        assert_eq!(log_of(&stage.west, TOPIC).committed().len(), 10);
        assert_eq!(log_of(&stage.west, "invoices").committed().len(), 40);
    });
}

#[test]
fn a_recreated_topic_is_replaced_and_its_old_records_expire() {
    play(async |stage| {
        start_pair(stage, POLICY).await;
        delete(&stage.east, TOPIC);
        create(&stage.east, TOPIC, 3, 20);
        stage.settle().await;

        assert_mirrored(stage, TOPIC);
        assert_eq!(stage.west.state().topics[TOPIC].partitions.len(), 3);
        assert_eq!((committed(&stage.west), rescued(stage)), (None, vec![10]));
        assert!(is_fenced(&stage.west, TOPIC));
        stage
            .expect(
                WEST,
                "status",
                0,
                "the old records of a recreated topic; expires",
            )
            .await;

        outlive_keep_deleted(stage).await;
        assert!(rescued(stage).is_empty());
        assert!(!stage.has_finding(WEST, "no-longer-mirrored").await);
    });
}

#[test]
fn describe_and_status_show_every_partition_of_a_recreated_topic_as_failed() {
    play(async |stage| {
        start_mirror(stage, "").await;
        delete(&stage.east, "orders");
        create(&stage.east, "orders", 1, 20);
        stage.settle().await;

        let described = stage.run(INTO_WEST, "describe --json").await.stdout;
        let rows: Vec<Value> = serde_json::from_str(&described).unwrap();
        let failed: Vec<_> = rows
            .iter()
            .filter(|row| row["state"] == "FAILED")
            .map(|row| format!("{}-{}", row["topic"].as_str().unwrap(), row["partition"]))
            .collect();
        assert_eq!(failed, ["orders-0", "orders-1"], "{described}");

        let status = stage.run(INTO_WEST, "status --json").await.stdout;
        let status: Value = serde_json::from_str(&status).unwrap();
        assert_eq!(status["mirrors"][0]["partitions"]["by_state"]["FAILED"], 2);
    });
}

#[test]
fn a_just_recreated_topic_immediately_blocks_a_switch() {
    play(async |stage| {
        start_pair(stage, "").await;
        delete(&stage.east, TOPIC);
        stage.settle().await;
        create(&stage.east, TOPIC, 1, 20);

        stage
            .expect(WEST, "status", 1, "would lose an unknown number")
            .await;
        stage
            .expect(WEST, "switch --to west --yes", 1, "deleted and recreated")
            .await;
    });
}

#[test]
fn the_failover_of_a_deselected_topic_has_an_unknown_loss() {
    play(async |stage| {
        start_pair(stage, "").await;
        change_selection(stage, SELECTION, r#"topics.include = ["orders"]"#).await;

        let failover = "failover --to west --topics orders,tickets --max-loss 0 --yes";
        stage
            .expect(WEST, failover, 3, "tickets is no longer mirrored")
            .await;
    });
}

#[test]
fn standby_only_records_are_kept_when_a_recreated_topic_is_replaced() {
    play(async |stage| {
        start_mirror(stage, POLICY).await;
        delete(&stage.east, TOPIC);
        stage.settle().await;
        produce(&stage.west, TOPIC, 2);
        create(&stage.east, TOPIC, 1, 20);
        stage.settle().await;

        // The group has not consumed these records, so replacing the old copy with the new topic
        // needs an operator's approval.
        stage.operate(INTO_WEST, "recover --all --yes").await;
        assert_mirrored(stage, TOPIC);
        assert_eq!(rescued(stage), [10, 2]);

        outlive_keep_deleted(stage).await;
        assert_eq!(rescued(stage), [2]);
        assert!(stage.has_finding(INTO_WEST, "rescue-topic").await);
    });
}

#[test]
fn a_deselected_topic_stays_out_of_a_switch_and_resumes_when_it_is_selected_again() {
    play(async |stage| {
        let narrow = r#"topics.include = ["orders", "invoices"]"#;
        start_pair(stage, POLICY).await;
        change_selection(stage, SELECTION, narrow).await;
        produce(&stage.east, TOPIC, 5);

        stage.operate(WEST, "switch --to west --fence --yes").await;
        outlive_keep_deleted(stage).await;
        assert_eq!(log_of(&stage.west, TOPIC).committed().len(), 10);
        assert!(is_fenced(&stage.west, TOPIC) && !is_fenced(&stage.east, TOPIC));
        stage.operate(EAST, "status").await;

        change_selection(stage, narrow, SELECTION).await;
        assert_mirrored(stage, TOPIC);
        assert!(!stage.has_finding(WEST, "no-longer-mirrored").await);
    });
}

#[test]
fn a_topic_that_had_failed_before_its_deletion_blocks_nothing() {
    play(async |stage| {
        start_mirror(stage, "").await;
        produce(&stage.west, TOPIC, 1);
        produce(&stage.east, TOPIC, 1);
        stage.settle().await;
        assert!(stage.has_finding(INTO_WEST, "partition-failed").await);

        delete(&stage.east, TOPIC);
        stage.settle().await;
        stage
            .expect(INTO_WEST, "status", 4, "a client has written")
            .await;
        let failed = |series: &String| series.contains(TOPIC) && series.contains("FAILED");
        assert!(!stage.metric_series(INTO_WEST).iter().any(failed));
        stage.operate(INTO_WEST, "switch --all --yes").await;
        stage.operate(INTO_WEST, "finish --yes").await;
    });
}

#[test]
fn start_resumes_mirroring_and_the_deny_acls_of_a_topic_ended_by_the_finish_command() {
    play(async |stage| {
        start_pair(stage, "").await;
        stage.operate(WEST, "finish --topics tickets --yes").await;
        produce(&stage.east, TOPIC, 5);
        stage
            .operate(WEST, "start --mirror east-to-west --all --yes")
            .await;
        assert_eq!(log_of(&stage.west, TOPIC).committed().len(), 10);

        stage
            .operate(WEST, "start --mirror east-to-west --topics tickets --yes")
            .await;
        assert_mirrored(stage, TOPIC);
        stage.operate(WEST, "switch --to west --yes").await;
        assert!(!is_fenced(&stage.west, TOPIC) && is_fenced(&stage.east, TOPIC));
    });
}

#[test]
fn after_the_finish_command_a_topic_name_is_mirrored_again_only_if_free_on_the_destination() {
    play(async |stage| {
        start_mirror(stage, POLICY).await;
        stage
            .operate(INTO_WEST, "switch --topics tickets --yes")
            .await;
        stage
            .operate(INTO_WEST, "finish --topics tickets --yes")
            .await;
        delete(&stage.east, TOPIC);
        create(&stage.east, TOPIC, 1, 3);
        outlive_keep_deleted(stage).await;
        assert_eq!(log_of(&stage.west, TOPIC).committed().len(), 10);
        stage
            .expect(INTO_WEST, "status", 0, "east has a new topic of this name")
            .await;

        delete(&stage.west, TOPIC);
        stage.settle().await;
        assert_mirrored(stage, TOPIC);
    });
}

#[test]
fn a_mirror_ended_by_the_finish_command_mirrors_no_new_topic_and_cannot_be_started() {
    play(async |stage| {
        start_mirror(stage, "").await;
        stage.operate(INTO_WEST, "finish --yes").await;
        delete(&stage.east, TOPIC);
        delete(&stage.west, TOPIC);
        create(&stage.east, TOPIC, 1, 3);
        stage.settle().await;

        assert!(!has_topic(&stage.west, TOPIC));
        stage
            .expect(
                INTO_WEST,
                "start --topics tickets --yes",
                1,
                "has ended this mirror",
            )
            .await;
    });
}

#[test]
fn new_topics_get_deny_acls_on_the_standby_unless_it_has_a_topic_of_its_own_with_records() {
    play(async |stage| {
        start_pair(stage, "").await;
        stage
            .west
            .change(|state| state.create_topic("typo", 1, Configs::new()));
        create(&stage.east, "trips", 1, 1);
        stage.settle().await;
        assert!(is_fenced(&stage.west, "trips"));
        assert!(!stage.has_finding(WEST, "not-fenced").await);

        produce(&stage.west, "typo", 1);
        stage.settle().await;
        create(&stage.east, "tours", 1, 1);
        stage.settle().await;
        let status = stage.run(WEST, "status").await.stdout;
        assert!(
            status.contains("west has no write fence for topic tours"),
            "{status}"
        );
    });
}

#[test]
fn the_remedy_names_the_deny_acl_that_stops_mirroring() {
    play(async |stage| {
        start_mirror(stage, "").await;
        let rule = denial(&TOPIC.into(), &"User:*".into());
        stage.west.state().acls.insert(rule);
        produce(&stage.east, TOPIC, 1);
        stage.settle().await;

        stage
            .expect(INTO_WEST, "status", 1, "--deny-principal 'User:*'")
            .await;
    });
}

/// Counts the records in truemirror's state topic that compaction would keep.
fn live_state_records(cluster: &Kafka) -> usize {
    let state = cluster.state();
    let logs = state.topics["__mirror_state"].partitions.iter();
    let records = logs.flat_map(|partition| partition.log.committed());
    let last_values: BTreeMap<_, _> = records.map(|record| (record.key, record.value)).collect();
    last_values.into_values().flatten().count()
}

#[test]
fn deleted_topics_leave_no_state_records_metrics_or_acls() {
    let (waves, topics_of_wave) = if super::is_full_suite() {
        (10, 500)
    } else {
        (2, 25)
    };

    play(async |stage| {
        start_pair(stage, "policy.keep_deleted = '1m'\n").await;
        pass_an_hour(stage).await;
        let counts = async |stage: &mut Stage, waves: usize, topics_of_wave: usize| {
            for wave in 0..waves {
                let topics = Vec::from_iter(
                    (0..topics_of_wave).map(|index| format!("test-{waves}-{wave}-{index}")),
                );
                topics
                    .iter()
                    .for_each(|topic| create(&stage.east, topic, 1, 1));
                stage.settle().await;
                assert!(topics.iter().all(|topic| is_fenced(&stage.west, topic)));
                topics.iter().for_each(|topic| delete(&stage.east, topic));
            }
            stage.settle().await;
            stage.settle().await;

            [(&stage.east, EAST), (&stage.west, WEST)].map(|(cluster, host)| {
                let series = BTreeSet::from_iter(stage.metric_series(host));
                let state = cluster.state();
                let objects = (state.topics.len(), state.acls.len());
                drop(state);
                (live_state_records(cluster), objects, series)
            })
        };

        // Take the baseline after one topic has come and gone, because the first topic creates some
        // metric series without a topic label, which stay.
        let at_start = counts(stage, 1, 1).await;
        assert_eq!(counts(stage, waves, topics_of_wave).await, at_start);
    });
}

#[test]
fn a_failover_without_the_source_lists_deleted_topics_that_stay_read_only() {
    play(async |stage| {
        start_pair(stage, "").await;
        delete(&stage.east, TOPIC);
        stage.settle().await;
        assert!(!stage.has_finding(WEST, "may-be-recreated").await);

        stage.east.kill().await;
        stage.kill(EAST).await;
        create(&stage.east, TOPIC, 1, 20);

        let remedy = "failover --mirror east-to-west --topics tickets";
        stage
            .expect(WEST, "failover --to west --yes", 0, remedy)
            .await;
        assert!(is_fenced(&stage.west, TOPIC));

        stage.operate(WEST, &format!("{remedy} --yes")).await;
        assert!(!is_fenced(&stage.west, TOPIC));
        assert!(!stage.has_finding(WEST, "may-be-recreated").await);
    });
}

#[test]
fn a_failover_of_a_deleted_topic_waits_for_it_although_the_state_topic_is_read_late() {
    const DELETE_ACLS: i16 = 31;

    play(async |stage| {
        start_pair(stage, "").await;
        delete(&stage.east, TOPIC);
        stage.settle().await;
        stage.east.kill().await;
        stage.kill(EAST).await;

        stage.west.change(|state| {
            state.faults.fetch_time = Duration::from_millis(300);
            state.faults.failing_api = Some(DELETE_ACLS);
        });
        stage.settle().await;
        let failover = "failover --to west --topics tickets --yes";
        stage
            .expect(WEST, failover, 1, "west is not writable")
            .await;

        stage.west.state().faults.failing_api = None;
        stage.expect(WEST, failover, 0, "west").await;
        assert!(!is_fenced(&stage.west, TOPIC));
    });
}

#[test]
fn a_deletion_is_confirmed_although_mirroring_into_an_existing_topic_had_only_just_begun() {
    play(async |stage| {
        start_pair(stage, POLICY).await;
        create(&stage.east, "trips", 1, 1);
        stage
            .west
            .change(|state| state.create_topic("trips", 1, Configs::new()));

        // The write fence comes before the config overrides and the first record.
        for _ in 0..60_000 {
            if !is_fenced(&stage.west, "trips") {
                sleep(Duration::from_millis(1)).await;
            }
        }
        assert!(stage.west.state().topics["trips"].configs.is_empty());
        delete(&stage.east, "trips");
        stage.settle().await;

        stage
            .expect(WEST, "status", 0, "topic trips: deleted on east; expires")
            .await;
        outlive_keep_deleted(stage).await;
        assert!(!has_topic(&stage.west, "trips") && !is_fenced(&stage.west, "trips"));
    });
}

#[test]
fn records_of_the_standby_are_kept_if_the_original_is_deleted_right_after_start() {
    play(async |stage| {
        start_pair(stage, POLICY).await;
        create(&stage.east, "trips", 1, 1);
        create(&stage.west, "trips", 1, 3);
        stage.settle().await;

        let start = "start --mirror east-to-west --topics trips --yes";
        stage.expect(WEST, start, 0, "trips").await;
        delete(&stage.east, "trips");
        outlive_keep_deleted(stage).await;

        stage
            .expect(WEST, "status", 4, "a client has written")
            .await;
        assert_eq!(log_of(&stage.west, "trips").committed().len(), 3);
    });
}

#[test]
fn a_new_topic_keeps_its_cluster_active_when_the_last_mirrored_topic_there_is_deleted() {
    play(async |stage| {
        start_pair(stage, "").await;
        stage
            .operate(WEST, "switch --to west --topics orders,invoices --yes")
            .await;

        // Both changes fall between two metadata refreshes.
        sleep(Duration::from_secs(10)).await;
        create(&stage.east, "trips", 1, 1);
        delete(&stage.east, TOPIC);
        stage.settle().await;
        assert!(has_topic(&stage.west, "trips"), "trips is not mirrored");

        for cluster in [&stage.east, &stage.west] {
            cluster.change(|state| state.create_topic("tours", 1, Configs::new()));
        }
        stage.settle().await;
        assert!(!is_fenced(&stage.east, "tours"));
        stage
            .expect(WEST, "status", 0, "new topics are active on east")
            .await;
    });
}

#[test]
fn a_topic_that_both_clusters_delete_is_forgotten_while_a_step_of_another_topic_fails() {
    play(async |stage| {
        // With one partition in the state topic, the state records are removed soonest.
        configure_pair(stage, "");
        stage.edit_configuration(WEST, "state.partitions = 2", "state.partitions = 1");
        stage.start_together(&[WEST, EAST]).await;
        stage
            .operate(WEST, "switch --to west --topics orders --yes")
            .await;
        delete(&stage.east, "orders");
        delete(&stage.west, "orders");

        // The configs of invoices cannot be restored, which is retried after a few seconds.
        stage.west.state().fails_config_changes = true;
        let failover = "stop --mirror east-to-west --topics invoices --yes --wait=false";
        stage.operate(WEST, failover).await;

        let describe = "describe --mirror east-to-west";
        let described = stage.run(WEST, describe).await.stdout;
        assert!(described.contains("invoices"), "{described}");
        assert!(!described.contains("orders"), "{described}");
    });
}
