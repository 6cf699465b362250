//! Scenario tests in which someone deletes a topic on the standby while a truemirror process is
//! down. The random simulations reach these cases only about once in a thousand runs.

use super::play;
use super::stage::Host;
use super::table::{EAST, WEST, configuration, lose_east_and_fail_over, start_pair};
use crate::kafka::Configs;

#[test]
fn a_destination_topic_deleted_during_a_restart_is_mirrored_again() {
    let hosts = ["first.toml", "second.toml"].map(|file| Host { file, site: None });

    // Restart each process in turn. One of them coordinates the mirror, and either one can be the
    // leader of the processes' Kafka group.
    for restarted in hosts {
        play(async |stage| {
            for (host, port) in hosts.into_iter().zip([9_494, 9_496]) {
                let shared = configuration(&stage.east, &stage.west).replace("host-1", host.file);
                stage.configure(
                    host,
                    &format!("listener.bind = '127.0.0.1:{port}'\n{shared}"),
                );
                stage.start(host).await;
            }

            stage.west.change(|state| state.delete_topic("invoices"));
            stage.start(restarted).await;

            let recover = "recover --mirror east-to-west --topics invoices";
            if stage
                .run(restarted, "status")
                .await
                .stdout
                .contains(recover)
            {
                stage.operate(restarted, recover).await;
            }

            assert_eq!(
                stage.west.state().topics["invoices"].partitions[0]
                    .log
                    .end(),
                40
            );
            stage.operate(restarted, "status").await;
        });
    }
}

#[test]
fn a_topic_that_the_old_cluster_has_lost_blocks_the_failback() {
    play(async |stage| {
        start_pair(stage).await;
        lose_east_and_fail_over(stage).await;
        stage.east.state().delete_topic("invoices");
        stage.east.start();
        stage.start(EAST).await;

        let status = stage.run(WEST, "status").await.stdout;
        assert!(status.contains("Switch    blocked"), "{status}");

        let start = "start --mirror west-to-east --topics invoices";
        assert!(status.contains(start), "{status}");
        stage.operate(EAST, &format!("{start} --yes")).await;
        stage.operate(EAST, "switch --to east --yes").await;
    });
}

/// The state topic has two partitions of `orders`, and the restarted process finds only one.
#[test]
fn a_failover_completes_after_a_copy_was_replaced_by_a_smaller_topic() {
    play(async |stage| {
        start_pair(stage).await;
        stage.kill(WEST).await;
        stage.west.change(|state| {
            state.delete_topic("orders");
            state.create_topic("orders", 1, Configs::new());
        });
        stage.east.kill().await;
        stage.kill(EAST).await;
        stage.start(WEST).await;

        stage.operate(WEST, "failover --to west --yes").await;

        // The replacement belongs to whoever created it, so the stop leaves it as it is.
        let state = stage.west.state();
        let partitions = &state.topics["orders"].partitions;
        assert_eq!((partitions.len(), partitions[0].log.end()), (1, 0));
    });
}
