//! Tests share groups. truemirror must not merge the batches of their topics, and a switch must not
//! redeliver records that were already acknowledged.
//!
//! These tests stay off the shared clusters. A stop waits for the offsets of all selected groups, so
//! a slow share coordinator would delay the stops of other tests.

use crate::support::daemon::{Daemon, config};
use crate::support::groups::{
    accept_jobs, set_share_offset, share_group, share_offset, wait_share_offset,
};
use crate::support::kafka::unique;
use crate::support::operate::done;
use crate::support::pairs::plain_pair;
use crate::support::process::signal;
use crate::support::producer::{Producer, ProducerOptions, records};
use crate::support::segments::batch_count;
use crate::support::settings::Settings;
use crate::support::status::wait_rounds;
use crate::support::steps::{arrives, produce};

#[tokio::test(flavor = "multi_thread")]
async fn batches_are_not_merged_in_share_group_topics_or_excluded_topics() {
    let lent = plain_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let names = ["shared-jobs", "unjoined", "joined"].map(unique);
    let topics @ [shared, excluded, other] = names.each_ref().map(String::as_str);
    let producer = Producer::new(
        &source.direct_bootstrap(),
        &ProducerOptions::default().batches_of(1),
    )
    .await;
    for topic in topics {
        source.create_topic(topic, 1, 1, &[]).await;
        producer.produce(topic, 0, &records(1, 60)).await;
    }
    share_group(source, shared, shared).await;
    set_share_offset(source, shared, shared, 0).await;
    let text = config(&source.bootstrap(), &destination.bootstrap(), &topics, "");
    let daemon = Daemon::start(&text.set_list("mirror.topics.join_exclude", &[excluded]));
    arrives(source, destination, &topics).await;
    // No batch is joined before the first search for share groups ends. So a second backlog follows
    // it.
    daemon
        .wait_logged(&["a share group consumes", shared])
        .await;
    let before = batch_count(destination, other).await[0];
    signal(daemon.pid().unwrap(), "STOP");
    for topic in topics {
        producer.produce(topic, 0, &records(2, 60)).await;
    }
    signal(daemon.pid().unwrap(), "CONT");
    arrives(source, destination, &topics).await;
    assert_eq!(batch_count(destination, shared).await, [120]);
    assert_eq!(batch_count(destination, excluded).await, [120]);
    assert!(batch_count(destination, other).await[0] - before < 60);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_share_group_without_lag_is_synced_to_the_log_end_and_switch_reports_redeliveries() {
    let lent = plain_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let names = ["jobs", "jobs-finished", "jobs-reset", "jobs-stuck"].map(unique);
    let [topic, finished, reset, stuck] = names.each_ref().map(String::as_str);
    source.create_topic(topic, 1, 1, &[]).await;
    produce(source, topic, 0, &records(1, 100)).await;
    for (group, accepted) in [(finished, 0..100), (reset, 0..100), (stuck, 1..100)] {
        share_group(source, group, topic).await;
        set_share_offset(source, group, topic, 0).await;
        accept_jobs(source, group, topic, accepted).await;
    }
    assert_eq!(share_offset(source, finished, topic).await, Ok(0));

    let groups = format!("[mirror.groups]\ninterval = \"1s\"\ninclude = {names:?}");
    let text = config(
        &source.bootstrap(),
        &destination.bootstrap(),
        &[topic],
        &groups,
    );
    let mut daemon = Daemon::start(&text);
    for (group, offset) in [(finished, 100), (reset, 100), (stuck, 0)] {
        wait_share_offset(destination, group, topic, offset).await;
    }

    // All groups have the start offset 0 and a lag, but only the reset lowers a copied end.
    produce(source, topic, 0, &records(2, 5)).await;
    set_share_offset(source, reset, topic, 0).await;
    wait_share_offset(destination, reset, topic, 0).await;
    wait_rounds(&mut daemon, "groups", 1).await;

    for flag in ["--dry-run", "--yes"] {
        let printed = done(&mut daemon, &["switch", "--mirror", "test", "--all", flag]).await;
        let count = format!("up to 99 in group {stuck}");
        assert!(printed.contains(&count), "{printed}");
        assert_eq!(printed.matches("up to ").count(), 1, "{printed}");
    }
    let first_job = accept_jobs(destination, finished, topic, 100..105).await;
    assert_eq!(first_job, 100);
    assert_eq!(share_offset(destination, stuck, topic).await, Ok(0));
}

mod long {
    use super::*;
    use crate::failback::pairs::{start_pair, wait_standing_by};
    use crate::support::steps::wait_in;

    #[tokio::test(flavor = "multi_thread")]
    async fn repeated_switches_redeliver_no_acknowledged_record() {
        let lent = plain_pair().await;
        let mut active = lent.source;
        let mut standby = lent.destination;
        let [topic, group] = ["jobs-back", "jobs-back-workers"].map(unique);
        active.create_topic(&topic, 1, 1, &[]).await;
        share_group(active, &group, &topic).await;
        set_share_offset(active, &group, &topic, 0).await;
        let (mut copying, mut waiting) = start_pair(active, standby, &[&topic], "").await;
        // Until this first sync, a switch names the group because it has no offset on the standby.
        wait_share_offset(standby, &group, &topic, 0).await;

        let mut next_job = 0;
        for mirror in ["test", "test-back", "test", "test-back"] {
            wait_in(&mut copying, &topic, 0, "MIRRORING").await;
            wait_standing_by(&mut waiting).await;
            produce(active, &topic, 0, &records(1, 100)).await;
            let first_job = accept_jobs(active, &group, &topic, next_job..next_job + 100).await;
            assert_eq!(first_job, next_job);
            next_job += 100;

            let switch = ["switch", "--mirror", mirror, "--all", "--yes"];
            let printed = done(&mut copying, &switch).await;
            assert!(!printed.contains(&group), "{printed}");
            assert_eq!(share_offset(standby, &group, &topic).await, Ok(next_job));

            std::mem::swap(&mut active, &mut standby);
            std::mem::swap(&mut copying, &mut waiting);
        }
    }
}
