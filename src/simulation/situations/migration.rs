//! Scenario tests for a migration from `east` to `west` in two waves: `orders` is switched first,
//! then `invoices`. The group `billing` reads both, so it stays on `east` until the second switch.
//! `truemirror finish` then ends the mirroring.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use truemirror_domain::access::acls::{AclRule, Operation, Permission, ResourceType};
use truemirror_domain::types::TopicPartition;

use super::damage::{read_acl, set_offset};
use super::play;
use super::stage::{Host, Stage, produce};
use super::table::{
    EAST, INTO_WEST, WEST, configure_pair, lose_east_and_fail_over, start_mirror, start_pair,
};
use crate::kafka::{APPLICATIONS, Configs, Kafka};

const FIRST_WAVE: &str = "switch --to west --topics orders --fence --yes";
const SECOND_WAVE: &str = "switch --to west --topics invoices --fence --yes";
const COPY_ACLS: &str = "acls.include = ['TOPIC;orders', 'GROUP;billing']";

fn acls_of_team() -> [AclRule; 2] {
    let topic = AclRule {
        operation: Operation::All,
        ..read_acl(Permission::Allow)
    };
    let group = AclRule {
        resource_type: ResourceType::Group,
        resource_name: "billing".into(),
        ..topic.clone()
    };
    [topic, group]
}

/// Sets up the team's ACLs and offsets. Then starts a pair at `WEST` and `EAST`, or a one-way
/// mirror if `host` is `INTO_WEST`.
async fn begin(stage: &mut Stage, host: Host) {
    stage.east.change(|state| {
        state.acls.extend(acls_of_team());
        state
            .group("billing")
            .offsets
            .entry(TopicPartition::new("invoices", 0))
            .or_default()
            .offset = 5;
    });

    if host == INTO_WEST {
        start_mirror(stage, COPY_ACLS).await;
    } else {
        configure_pair(stage, COPY_ACLS);
        stage.start_together(&[WEST, EAST]).await;
    }
}

/// Runs the first switch and then `steps`, once with a one-way mirror and once with a pair.
fn between_waves(steps: impl AsyncFn(&mut Stage, Host)) {
    for host in [INTO_WEST, WEST] {
        play(async |stage| {
            begin(stage, host).await;
            stage.operate(host, FIRST_WAVE).await;
            steps(stage, host).await;
        });
    }
}

fn position(cluster: &Kafka) -> i64 {
    cluster.state().group("billing").offsets[&TopicPartition::new("orders", 0)].offset
}

fn end_of(cluster: &Kafka, topic: &str) -> i64 {
    cluster.state().partition(topic, 0).unwrap().log.end()
}

pub(super) async fn migration_by_one_mirror(stage: &mut Stage) {
    record_waves(stage, INTO_WEST).await;
}

pub(super) async fn migration_by_a_pair(stage: &mut Stage) {
    record_waves(stage, WEST).await;
}

/// Runs the whole migration, and stores the output of each command for comparison with the files in
/// `outputs/`.
async fn record_waves(stage: &mut Stage, host: Host) {
    begin(stage, host).await;
    stage
        .record(host, "switch --to west --topics orders --dry-run")
        .await;
    stage.record(host, FIRST_WAVE).await;

    stage.east.change(|state| {
        set_offset(state, 70);
        state.group("billing").has_consumers = true;
        state.acls.retain(|rule| {
            rule.resource_type != ResourceType::Group || &*rule.resource_name != "billing"
        });
    });
    stage.settle().await;
    stage.record(host, "status").await;
    stage.record(host, "describe").await;
    stage.record_with_json(host, "describe --groups").await;

    stage.east.state().group("billing").has_consumers = false;
    for command in [
        SECOND_WAVE,
        "finish --dry-run",
        "finish --yes",
        "check",
        "plan",
    ] {
        stage.record(host, command).await;
    }
    stage.record_with_json(host, "status").await;
}

#[test]
fn acls_revoked_on_the_old_cluster_are_kept_on_the_new_one() {
    between_waves(async |stage, host| {
        stage
            .east
            .state()
            .acls
            .retain(|rule| !acls_of_team().contains(rule));
        stage.settle().await;

        if host == WEST {
            stage.expect(host, "status", 4, "[access-revoked]").await;
            stage
                .expect(
                    EAST,
                    "switch --to east --yes",
                    1,
                    "lost permissions on east",
                )
                .await;
            stage
                .operate(EAST, "finish --mirror west-to-east --topics orders --yes")
                .await;
        }
        stage.expect(host, "status", 0, "[acls-kept]").await;
        stage.operate(host, SECOND_WAVE).await;
        assert!(stage.west.state().acls.is_superset(&acls_of_team().into()));
    });
}

#[test]
fn acls_revoked_on_the_new_cluster_stay_revoked_and_sync_to_the_standby() {
    between_waves(async |stage, host| {
        stage
            .west
            .state()
            .acls
            .retain(|rule| !acls_of_team().contains(rule));
        stage.settle().await;

        let [topic, group] = acls_of_team();
        assert!(stage.west.state().acls.is_disjoint(&acls_of_team().into()));
        assert_eq!(stage.east.state().acls.contains(&topic), host == INTO_WEST);
        assert!(stage.east.state().acls.contains(&group));
    });
}

#[test]
fn a_group_left_on_the_old_cluster_gets_its_offset_back_after_its_topic_is_recreated() {
    const POLL_PAUSE: Duration = Duration::from_millis(1);
    /// Longer than the interval of the offset sync.
    const SLOW_FETCH: Duration = Duration::from_secs(20);

    play(async |stage| {
        begin(stage, WEST).await;
        stage.operate(WEST, FIRST_WAVE).await;
        set_offset(&mut stage.east.state(), 70);
        produce(&stage.east, "orders", 1);
        stage.settle().await;

        let (east, west) = (stage.east.clone(), stage.west.clone());
        let slow_copy = async {
            let has_old_topic = || {
                let mut state = east.state();
                let partition = state.partition("orders", 0);
                partition.is_ok_and(|partition| partition.log.end() > 0)
            };
            while has_old_topic() {
                sleep(POLL_PAUSE).await;
            }

            west.state().faults.fetch_time = SLOW_FETCH;
            sleep(SLOW_FETCH).await;
            assert_eq!(position(&east), 0);
            west.state().faults.fetch_time = Duration::ZERO;
        };
        let ((), slowed) = tokio::join!(
            stage.operate(EAST, "recover --mirror west-to-east --topics orders --yes"),
            timeout(3 * SLOW_FETCH, slow_copy)
        );

        slowed.unwrap();
        assert_eq!(position(&stage.east), 70);
    });
}

#[test]
fn a_busy_group_keeps_the_progress_it_made_on_the_standby_when_it_moves() {
    play(async |stage| {
        begin(stage, WEST).await;
        for offset in 41..=70 {
            set_offset(&mut stage.east.state(), offset);
            sleep(Duration::from_secs(1)).await;
        }
        stage.operate(WEST, FIRST_WAVE).await;
        produce(&stage.west, "orders", 300);
        stage.start(WEST).await;
        set_offset(&mut stage.east.state(), 380);
        stage.settle().await;
        stage.settle().await;

        stage
            .expect(
                EAST,
                "status",
                0,
                "the committed offset for orders-0 is 380 on east and 70 on west",
            )
            .await;
        stage.operate(WEST, SECOND_WAVE).await;
        assert_eq!([position(&stage.east), position(&stage.west)], [380, 380]);
    });
}

#[test]
fn repeating_a_switch_syncs_the_consumer_offsets_of_its_topics() {
    between_waves(async |stage, host| {
        for offset in [60, 90] {
            set_offset(&mut stage.east.state(), offset);
            stage
                .expect(host, FIRST_WAVE, 0, "only syncs the offsets")
                .await;
            assert_eq!(position(&stage.west), offset);
        }
    });
}

#[test]
fn offsets_that_expired_on_the_new_cluster_are_synced_again() {
    between_waves(async |stage, host| {
        stage
            .west
            .state()
            .group("billing")
            .offsets
            .remove(&TopicPartition::new("orders", 0));
        stage.settle().await;

        stage.operate(host, SECOND_WAVE).await;
        assert_eq!(position(&stage.west), 40);
    });
}

#[test]
fn an_offset_reset_on_the_new_cluster_is_kept_and_reported() {
    between_waves(async |stage, host| {
        set_offset(&mut stage.east.state(), 90);
        set_offset(&mut stage.west.state(), 10);

        stage
            .expect(
                host,
                SECOND_WAVE,
                0,
                "group billing for orders are higher on east",
            )
            .await;
        assert_eq!(position(&stage.west), 10);
    });
}

#[test]
fn a_consumer_offset_in_records_written_after_the_switch_is_capped_at_the_switch_offset() {
    between_waves(async |stage, host| {
        produce(&stage.east, "orders", 3);
        // Let truemirror notice these three records on the old cluster first. Otherwise a reverse
        // mirror may append west's next records before it has noticed them.
        stage.settle().await;
        produce(&stage.west, "orders", 50);
        set_offset(&mut stage.east.state(), 103);
        stage.settle().await;

        stage
            .expect(host, SECOND_WAVE, 0, "not known to be identical")
            .await;
        assert_eq!(position(&stage.west), 100);
        stage
            .expect(host, "finish --yes", 1, "offsets 100 to 102 of orders-0")
            .await;
    });
}

#[test]
fn a_topic_ended_by_the_finish_command_is_left_alone_while_the_others_are_mirrored() {
    between_waves(async |stage, host| {
        stage.operate(host, "finish --topics orders --yes").await;
        produce(&stage.west, "orders", 5);
        produce(&stage.east, "invoices", 5);
        stage.start(host).await;

        stage
            .expect(host, "status", 0, "Finished  1 topic on west")
            .await;
        assert_eq!(
            [
                end_of(&stage.east, "orders"),
                end_of(&stage.west, "invoices")
            ],
            [100, 45]
        );
        for (verb, refusal) in [
            ("switch", "is no longer mirrored"),
            ("failover", "finish has ended"),
        ] {
            let command = format!("{verb} --mirror east-to-west --topics orders --yes");
            stage.expect(host, &command, 1, refusal).await;
        }

        stage.operate(host, "switch --to west --yes").await;
        if host == WEST {
            stage.operate(EAST, "failover --to east --yes").await;
        }
        assert_is_left_on_west(stage, 105);
    });
}

fn assert_is_left_on_west(stage: &Stage, end: i64) {
    assert_eq!(end_of(&stage.west, "orders"), end);
    assert!(!stage.west.state().denies_write("orders", APPLICATIONS));
    assert!(stage.east.state().denies_write("orders", APPLICATIONS));
    for cluster in [&stage.east, &stage.west] {
        assert_eq!(cluster.state().topics["orders"].configs, Configs::new());
    }
}

#[test]
fn the_finish_command_keeps_a_topic_that_has_not_moved_on_the_old_cluster() {
    between_waves(async |stage, host| {
        stage
            .expect(
                host,
                "finish --yes",
                0,
                "east stays active for 1 topic: invoices",
            )
            .await;
        produce(&stage.east, "invoices", 5);
        stage.start(host).await;

        assert_eq!(end_of(&stage.west, "invoices"), 40);
        assert!(!stage.east.state().denies_write("invoices", APPLICATIONS));
        assert_is_left_on_west(stage, 100);
    });
}

#[test]
fn a_process_that_dies_during_the_finish_command_changes_nothing_on_the_active_cluster() {
    for (called, killed) in [(WEST, WEST), (WEST, EAST), (EAST, WEST), (EAST, EAST)] {
        for milliseconds in [300, 1_300, 3_300] {
            play(async |stage| {
                begin(stage, WEST).await;
                stage.operate(WEST, "switch --to west --fence --yes").await;
                let finishing = stage.run(called, "finish --yes");
                timeout(Duration::from_millis(milliseconds), finishing)
                    .await
                    .ok();
                stage.kill(killed).await;

                produce(&stage.west, "orders", 5);
                stage.start_together(&[WEST, EAST]).await;
                for site in [EAST, WEST] {
                    stage
                        .expect(site, "status", 0, "Finished  2 topics on west")
                        .await;
                }
                assert_is_left_on_west(stage, 105);
            });
        }
    }
}

#[test]
fn the_finish_command_fails_until_the_old_cluster_is_back_and_its_saved_records_are_resent() {
    play(async |stage| {
        start_pair(stage).await;
        lose_east_and_fail_over(stage).await;
        stage
            .expect(WEST, "finish --yes", 1, "east is unreachable")
            .await;

        stage.east.start();
        stage.settle().await;
        stage
            .expect(WEST, "finish --yes", 1, "is not running at east")
            .await;

        stage.start(EAST).await;
        stage
            .expect(WEST, "finish --yes", 1, "have not been replayed yet")
            .await;
    });
}

pub(super) async fn topic_that_the_standby_excludes(stage: &mut Stage) {
    configure_pair(stage, "");
    stage.append_to_configuration(EAST, "mirror.topics.exclude = ['orders']");
    stage.start_together(&[WEST, EAST]).await;
    stage.operate(WEST, FIRST_WAVE).await;

    stage.record_with_json(WEST, "status").await;
    stage.expect(EAST, "status", 0, "[not-mirrored]").await;
}

/// First the new cluster denies the team access, and after the switch the old one does.
pub(super) async fn missing_permissions(stage: &mut Stage) {
    stage.west.state().acls.insert(read_acl(Permission::Deny));
    begin(stage, WEST).await;
    stage.record_with_json(WEST, "status").await;

    stage.west.state().acls.remove(&read_acl(Permission::Deny));
    stage.operate(WEST, FIRST_WAVE).await;
    stage
        .east
        .state()
        .acls
        .retain(|rule| !acls_of_team().contains(rule));
    stage.settle().await;
    stage.record(WEST, "status").await;
}

#[test]
fn a_switch_is_rejected_if_a_group_would_skip_records_of_a_topic_that_moved_earlier() {
    between_waves(async |stage, host| {
        stage.east.state().group("billing").has_consumers = true;
        set_offset(&mut stage.west.state(), 90);
        stage.settle().await;
        stage
            .expect(host, SECOND_WAVE, 1, "--topic orders:0 --to-offset 40")
            .await;

        set_offset(&mut stage.west.state(), 40);
        stage.operate(host, SECOND_WAVE).await;
    });
}
