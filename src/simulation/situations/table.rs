//! The scenarios whose command output is compared with the files in `outputs/`. Each function sets
//! up one situation on the simulated clusters `east` and `west`, and records the commands that an
//! operator would run in it.

use std::time::Duration;

use tokio::time::sleep;

use super::stage::{Host, Stage, produce};
use crate::kafka::{Configs, Kafka};

/// The two sites of a pair.
pub(super) const EAST: Host = Host {
    file: "pair.toml",
    site: Some("east"),
};
pub(super) const WEST: Host = Host {
    file: "pair.toml",
    site: Some("west"),
};

/// The processes of one-way mirrors.
pub(super) const INTO_EAST: Host = Host {
    file: "into-east.toml",
    site: None,
};
pub(super) const INTO_WEST: Host = Host {
    file: "into-west.toml",
    site: None,
};

pub(super) async fn pair_before_its_first_start(stage: &mut Stage) {
    configure_pair(stage, "");

    record_reports(stage, WEST).await;
}

pub(super) async fn healthy_pair(stage: &mut Stage) {
    start_pair(stage).await;

    record_reports(stage, WEST).await;
    stage.record_with_json(EAST, "status").await;
    record_moves(stage, WEST, "--to west").await;
    record_moves(stage, EAST, "--to east").await;
}

pub(super) async fn pair_without_processes(stage: &mut Stage) {
    start_pair(stage).await;
    stage.kill(EAST).await;
    stage.kill(WEST).await;
    produce(&stage.east, "orders", 5);

    record_reports(stage, WEST).await;
    record_moves(stage, WEST, "--to west").await;
}

pub(super) async fn pair_right_after_a_kill(stage: &mut Stage) {
    start_pair(stage).await;
    stage.kill_unnoticed(WEST).await;
    stage.record(WEST, "status").await;

    // This time, no other process responds either.
    stage.start(WEST).await;
    stage.kill_unnoticed(EAST).await;
    stage.kill_unnoticed(WEST).await;
    stage.record(WEST, "status").await;
    stage.record_with_json(WEST, "status").await;
}

pub(super) async fn pair_with_a_recreated_topic(stage: &mut Stage) {
    start_pair(stage).await;
    stage.east.change(|state| {
        state.delete_topic("orders");
        state.create_topic("orders", 2, Configs::new());
    });
    produce(&stage.east, "orders", 150);
    stage.settle().await;
    stage.record_with_json(WEST, "status").await;

    stage.record(WEST, "describe").await;
    record_moves(stage, WEST, "--to west").await;

    stage
        .record(WEST, "recover --mirror east-to-west --topics orders --yes")
        .await;
    stage.record(WEST, "status").await;
}

pub(super) async fn pair_with_topics_on_both_clusters(stage: &mut Stage) {
    start_pair(stage).await;
    stage
        .operate(WEST, "switch --to west --topics orders --yes")
        .await;

    record_reports(stage, WEST).await;
    stage.record_with_json(EAST, "status").await;
    record_moves(stage, WEST, "--to west").await;
}

pub(super) async fn pair_with_a_write_on_the_standby(stage: &mut Stage) {
    start_pair(stage).await;
    produce(&stage.west, "orders", 3);
    stage.settle().await;

    record_reports(stage, WEST).await;
    stage.record_with_json(EAST, "status").await;
    record_moves(stage, WEST, "--to west").await;
    stage
        .record_with_json(WEST, "recover --topics orders --dry-run")
        .await;
}

/// The group has a member on the standby. Then the active cluster dies, and the process at the
/// standby's site restarts.
pub(super) async fn pair_with_a_group_on_the_standby(stage: &mut Stage) {
    stage.west.state().group("billing").has_consumers = true;
    start_pair(stage).await;

    stage.record_with_json(WEST, "status").await;
    stage.record(EAST, "status").await;
    record_moves(stage, WEST, "--to west").await;

    stage.east.kill().await;
    stage.kill(EAST).await;
    stage.start(WEST).await;
    stage.record(WEST, "status").await;
    stage.record(WEST, "failover --to west --yes").await;
}

pub(super) async fn pair_after_a_repair(stage: &mut Stage) {
    start_pair(stage).await;
    lose_east_and_fail_over(stage).await;

    // The runbook asks for a plan before the process of the returned cluster starts.
    stage.east.start();
    stage.record_with_json(EAST, "plan").await;
    stage.start(EAST).await;

    record_reports(stage, EAST).await;
    stage.record_with_json(WEST, "status").await;
    record_moves(stage, EAST, "--to east").await;
}

/// Fails a pair over to west. Then west goes down, and east returns without knowing of the failover.
pub(super) async fn return_east_without_west(stage: &mut Stage) {
    start_pair(stage).await;
    lose_east_and_fail_over(stage).await;

    stage.kill(WEST).await;
    stage.west.kill().await;
    stage.east.start();
    stage.start(EAST).await;
}

/// Each site has had a failover while the other site was down.
pub(super) async fn conflict(stage: &mut Stage) {
    return_east_without_west(stage).await;
    stage.operate(EAST, "failover --to east --yes").await;

    stage.west.start();
    stage.start(WEST).await;

    record_reports(stage, WEST).await;
    stage.record_with_json(EAST, "status").await;
    record_moves(stage, WEST, "--to west").await;
    stage
        .record_with_json(WEST, "start --mirror east-to-west --all --dry-run")
        .await;
}

pub(super) async fn silent_active_cluster(stage: &mut Stage) {
    start_pair(stage).await;
    stage.east.state().is_silent = true;
    stage.kill(EAST).await;

    record_reports(stage, WEST).await;
    record_moves(stage, WEST, "--to west").await;
    stage
        .record(WEST, "failover --to west --max-loss 0 --dry-run")
        .await;
}

pub(super) async fn silent_standby(stage: &mut Stage) {
    start_pair(stage).await;
    stage.west.state().is_silent = true;
    stage.kill(WEST).await;

    record_reports(stage, EAST).await;
    record_moves(stage, EAST, "--to west").await;
}

/// The standby's process starts without access to the state topic of the active cluster.
pub(super) async fn unreadable_state_topic(stage: &mut Stage) {
    start_pair(stage).await;
    stage.kill(WEST).await;
    stage.east.state().hide("__mirror_state");
    stage.start(WEST).await;

    record_reports(stage, WEST).await;
    stage.record_with_json(EAST, "status").await;
    record_moves(stage, WEST, "--to west").await;
}

/// After a failover, the active cluster loses its state topic, and the operator starts mirroring
/// again only for `invoices`. Then this cluster becomes unreachable. Nothing tells how far `orders`
/// lags, so its loss cannot be stated as a time.
pub(super) async fn lost_state_topic(stage: &mut Stage) {
    start_pair(stage).await;
    lose_east_and_fail_over(stage).await;

    stage.kill(WEST).await;
    stage.west.state().delete_topic("__mirror_state");
    stage.east.start();
    stage.start(WEST).await;
    stage.start(EAST).await;
    record_reports(stage, EAST).await;

    stage
        .operate(EAST, "start --mirror west-to-east --topics invoices --yes")
        .await;
    stage.west.state().is_silent = true;
    stage.kill(WEST).await;
    stage.record_with_json(EAST, "status").await;
    record_moves(stage, EAST, "--to east").await;
}

pub(super) async fn late_records(stage: &mut Stage) {
    start_mirror(stage, "").await;
    stage.operate(INTO_WEST, "switch --all --yes").await;
    // The records arrive between two periodic checks, so that `finish` is the first to see them.
    sleep(Duration::from_millis(2_500)).await;
    produce(&stage.east, "orders", 3);

    stage.record(INTO_WEST, "finish --yes").await;
    stage.record_with_json(INTO_WEST, "status").await;
}

pub(super) async fn healthy_mirror(stage: &mut Stage) {
    start_mirror(stage, "").await;

    record_mirror(stage).await;
}

pub(super) async fn paused_topic(stage: &mut Stage) {
    start_mirror(stage, "").await;
    stage.operate(INTO_WEST, "pause --topics orders").await;
    produce(&stage.east, "orders", 5);

    record_mirror(stage).await;
    stage
        .record_with_json(INTO_WEST, "resume --topics orders --dry-run")
        .await;
}

/// A second mirror is added, whose source also has a topic `orders`.
pub(super) async fn two_mirrors_into_one_destination(stage: &mut Stage) {
    start_mirror(stage, "").await;
    stage.kill(INTO_WEST).await;

    let north = Kafka::new("north", 9_094, 1);
    for topic in ["orders", "orders-north"] {
        north.state().create_topic(topic, 1, Configs::new());
        produce(&north, topic, 10);
    }
    let second_mirror = mirror_table(&north, &stage.west, r#"["orders.*"]"#);
    start_mirror(stage, &second_mirror).await;

    record_mirror(stage).await;
    record_moves(stage, INTO_WEST, "--mirror north-to-west --all").await;
    stage
        .record_with_json(
            INTO_WEST,
            "start --mirror north-to-west --topics orders --dry-run",
        )
        .await;
}

/// A second mirror would copy the mirrored topics back to their source, and the two mirrors are not
/// configured as a pair.
pub(super) async fn loop_of_two_mirrors(stage: &mut Stage) {
    start_mirror(stage, "").await;
    let reverse = configuration(&stage.west, &stage.east);
    stage.configure(
        INTO_EAST,
        &format!("listener.bind = '127.0.0.1:9496'\n{reverse}"),
    );
    stage.start(INTO_EAST).await;

    record_reports(stage, INTO_EAST).await;
    stage.record_with_json(INTO_WEST, "status").await;
    record_moves(stage, INTO_EAST, "--mirror west-to-east --all").await;
}

pub(super) async fn topic_prefix(stage: &mut Stage) {
    start_mirror(stage, "topics.prefix = 'east.'").await;

    record_mirror(stage).await;
}

pub(super) async fn hidden_topic(stage: &mut Stage) {
    stage.east.state().hide("invoices");
    start_mirror(stage, "").await;

    record_mirror(stage).await;
}

async fn record_reports(stage: &mut Stage, host: Host) {
    for command in ["check", "plan", "status"] {
        stage.record_with_json(host, command).await;
    }
}

/// Records the dry runs of `switch` and `failover`. They have no JSON output.
async fn record_moves(stage: &mut Stage, host: Host, target: &str) {
    for command in ["switch", "failover"] {
        stage
            .record(host, &format!("{command} {target} --dry-run"))
            .await;
    }
}

async fn record_mirror(stage: &mut Stage) {
    record_reports(stage, INTO_WEST).await;
    record_moves(stage, INTO_WEST, "--mirror east-to-west --all").await;
}

/// Kills east and fails over to west. Afterward, each cluster has records that the other one does
/// not have.
pub(super) async fn lose_east_and_fail_over(stage: &mut Stage) {
    stage.east.kill().await;
    stage.kill(EAST).await;
    produce(&stage.east, "orders", 20);

    stage.operate(WEST, "failover --to west --yes").await;
    produce(&stage.west, "orders", 5);
}

pub(super) async fn start_pair(stage: &mut Stage) {
    configure_pair(stage, "");
    stage.start(WEST).await;
    stage.start(EAST).await;
}

/// Writes the configuration file of a pair. `more` is appended to its `[[mirror]]` table.
pub(super) fn configure_pair(stage: &Stage, more: &str) {
    let sites = r#"
        [site.west]
        listener.bind = "127.0.0.1:9494"

        [site.east]
        listener.bind = "127.0.0.1:9496"
        http.bind = "127.0.0.1:9497"
        "#;
    stage.configure(
        WEST,
        &(configuration(&stage.east, &stage.west) + more + sites),
    );
}

/// Starts a one-way mirror from `east` to `west`. `more` is appended to its `[[mirror]]` table.
pub(super) async fn start_mirror(stage: &mut Stage, more: &str) {
    stage.configure(INTO_WEST, &(configuration(&stage.east, &stage.west) + more));
    stage.start(INTO_WEST).await;
}

pub(super) fn configuration(source: &Kafka, destination: &Kafka) -> String {
    let name = destination.state().name;
    let servers = destination.bootstrap_servers();
    let mirror = mirror_table(source, destination, r#"["orders", "invoices"]"#);

    // Set `member_id`, because its default is the name of the real host, which differs between
    // machines.
    format!(
        r#"
        group.member_id = "host-1"
        state.partitions = 2
        destination.name = "{name}"
        destination.bootstrap_servers = {servers:?}
        {mirror}"#
    )
}

fn mirror_table(source: &Kafka, destination: &Kafka, include: &str) -> String {
    let from = source.state().name;
    let to = destination.state().name;
    let servers = source.bootstrap_servers();
    format!(
        r#"
        [[mirror]]
        name = "{from}-to-{to}"
        source.name = "{from}"
        source.bootstrap_servers = {servers:?}
        topics.include = {include}
        "#
    )
}
