//! Scenario tests for a site with two processes, one of which cannot reach a cluster. What that
//! process sees must not decide the outcome of a command.

use std::collections::BTreeMap;

use super::stage::{Host, Stage, produce};
use super::table::{EAST, WEST, configuration, configure_pair};
use super::{play, play_with_brokers};
use crate::kafka::{Configs, Kafka};
use crate::network::{self, Cut};

pub(super) const SECOND_WEST: Host = Host {
    file: "second-host.toml",
    site: Some("west"),
};

const WEST_PORT: u16 = 9_494;
const SECOND_WEST_PORT: u16 = 9_498;

/// Starts a pair that also selects the topic `audit`, and configures a second host at `west`.
pub(super) async fn start_pair_with_spare_host(stage: &mut Stage) {
    network::start();
    configure_pair(stage, "");

    let sites = format!(
        "[site.west]\nlistener.bind = '127.0.0.1:{SECOND_WEST_PORT}'\n\
         http.bind = '127.0.0.1:9499'\n\
         [site.east]\nlistener.bind = '127.0.0.1:9496'\nhttp.bind = '127.0.0.1:9497'\n"
    );
    let text = configuration(&stage.east, &stage.west).replace("host-1", "host-2") + &sites;
    stage.configure(SECOND_WEST, &text);

    for host in [WEST, SECOND_WEST] {
        stage.edit_configuration(host, r#""invoices""#, r#""invoices", "audit""#);
    }
    stage.start(WEST).await;
    stage.start(EAST).await;
}

/// Fails over to `west`, and creates `audit` on both clusters while `east` is down. The operator
/// must then choose its direction.
pub(super) async fn leave_topic_undecided(stage: &mut Stage) {
    stage.east.kill().await;
    stage.kill(EAST).await;
    stage.operate(WEST, "failover --to west --yes").await;

    for cluster in [&stage.east, &stage.west] {
        cluster.change(|state| state.create_topic("audit", 1, Configs::new()));
        produce(cluster, "audit", 30);
    }
    stage.east.start();
    stage.start(EAST).await;
    stage.expect(WEST, "status", 1, "truemirror start").await;
}

fn cut(host: u16, cluster: &Kafka, kind: Cut) {
    let paths = cluster.ports().into_iter().map(|port| ((host, port), kind));
    network::change(|cuts| cuts.extend(paths));
}

/// Starts the second process without a connection to `west`, so it never learns of the first one.
async fn start_without_destination(stage: &mut Stage, kind: Cut) {
    start_pair_with_spare_host(stage).await;
    cut(SECOND_WEST_PORT, &stage.west, kind);
    stage.start(SECOND_WEST).await;
}

#[test]
fn a_switch_works_on_a_host_that_has_never_reached_the_standby() {
    for kind in [Cut::Refused, Cut::Silent] {
        play(async |stage| {
            start_without_destination(stage, kind).await;

            let switch = "switch --to west --yes";
            stage.expect(SECOND_WEST, switch, 0, "west is active").await;
        });
    }
}

#[test]
fn status_blames_the_process_for_a_standby_that_other_processes_reach() {
    play(async |stage| {
        start_without_destination(stage, Cut::Refused).await;

        let status = stage.run(SECOND_WEST, "status").await.stdout;
        assert!(status.contains("ready: truemirror switch"), "{status}");
        assert!(status.contains(":9498 cannot reach west"), "{status}");
    });
}

#[test]
fn describe_prints_no_empty_list_for_a_process_that_has_not_loaded_the_state_topic() {
    play(async |stage| {
        start_without_destination(stage, Cut::Refused).await;

        let describe = format!("describe --json --server 127.0.0.1:{SECOND_WEST_PORT}");
        let printed = stage.run(SECOND_WEST, &describe).await;
        assert_eq!((printed.exit_code, &*printed.stdout), (1, ""));
        assert!(printed.stderr.contains("--server"), "{printed:?}");
    });
}

#[test]
fn a_process_that_has_never_reached_the_standby_advises_no_failover() {
    play(async |stage| {
        start_without_destination(stage, Cut::Refused).await;
        stage.kill(EAST).await;

        let switch = stage.run(SECOND_WEST, "switch --to west --yes").await;
        assert!(!switch.stderr.contains("failover"), "{switch:?}");
        assert!(switch.stderr.contains("--server"), "{switch:?}");

        let with_server = format!("switch --to west --yes --server 127.0.0.1:{WEST_PORT}");
        stage.operate(SECOND_WEST, &with_server).await;
    });
}

#[test]
fn start_waits_for_a_coordinator_that_reaches_the_source() {
    play(async |stage| {
        start_pair_with_spare_host(stage).await;
        stage.start(SECOND_WEST).await;
        leave_topic_undecided(stage).await;

        // Either process may be the coordinator. Moving its work takes about 30 s.
        let start = "start --mirror east-to-west --topics audit --dry-run --timeout 60s";
        for kind in [Cut::Refused, Cut::Silent] {
            for host in [SECOND_WEST_PORT, WEST_PORT] {
                cut(host, &stage.east, kind);
                stage.expect(WEST, start, 0, "1 topic would start").await;

                network::change(BTreeMap::clear);
                stage.settle().await;
            }
        }
    });
}

#[test]
fn start_waits_for_a_coordinator_that_reaches_every_broker_of_the_source() {
    play_with_brokers(2, async |stage| {
        start_pair_with_spare_host(stage).await;
        stage.start(SECOND_WEST).await;
        leave_topic_undecided(stage).await;

        let start = "start --mirror east-to-west --topics audit --dry-run --timeout 60s";
        for broker_port in stage.east.ports() {
            for host in [SECOND_WEST_PORT, WEST_PORT] {
                network::change(|cuts| cuts.extend([((host, broker_port), Cut::Refused)]));
                stage.expect(WEST, start, 0, "1 topic would start").await;

                network::change(BTreeMap::clear);
                stage.settle().await;
            }
        }
    });
}

#[test]
fn start_is_rejected_if_no_process_reaches_the_source() {
    play(async |stage| {
        start_pair_with_spare_host(stage).await;
        stage.start(SECOND_WEST).await;
        leave_topic_undecided(stage).await;

        stage.east.kill().await;
        let start = "start --mirror east-to-west --topics audit --dry-run";
        stage.expect(WEST, start, 1, "must be reachable").await;
    });
}

#[test]
fn a_process_outside_its_group_does_not_advise_a_failover_without_a_second_opinion() {
    play_with_brokers(2, async |stage| {
        start_pair_with_spare_host(stage).await;
        let mut refusals = Vec::new();
        for broker_port in stage.west.ports() {
            let path = (SECOND_WEST_PORT, broker_port);
            network::change(|cuts| *cuts = [(path, Cut::Refused)].into());
            cut(SECOND_WEST_PORT, &stage.east, Cut::Refused);
            stage.start(SECOND_WEST).await;

            let switch = stage.run(SECOND_WEST, "switch --to west --dry-run").await;
            refusals.extend((switch.exit_code != 0).then_some(switch.stderr));
        }

        // Only one of the two brokers coordinates the group.
        assert_eq!(refusals.len(), 1, "{refusals:?}");
        assert!(refusals[0].contains("--server HOST:PORT"), "{refusals:?}");
    });
}
