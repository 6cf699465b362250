//! Tests a stop and its dry run when something has changed at the last minute: the source has new
//! topics, partitions or configs since the last metadata refresh, or the configuration selects
//! other topics. The tests observe only the commands, the log and the clusters.

use crate::support::daemon::{Daemon, config};
use crate::support::kafka::{ConfigOf, shared_pair, unique};
use crate::support::operate::{done, offline, operate, planned, text};
use crate::support::producer::records;
use crate::support::settings::Settings;
use crate::support::steps::{
    all_ends, arrives, grow, produce, reconfigure, start, wait_config, wait_in,
};

const STOP: [&str; 5] = ["stop", "--mirror", "test", "--all", "--yes"];

/// Returns the output of a dry run, which must reject `--max-loss 0` because this many records
/// would be lost.
async fn forecast_of(daemon: &mut Daemon, records: usize) -> String {
    let dry_run = [&STOP[..4], &["--dry-run", "--max-loss", "0"]].concat();
    let output = operate(daemon, &dry_run).await;
    let all = text(&output.stdout) + &text(&output.stderr);
    assert_eq!(output.status.code(), Some(3), "{all}");
    let missing = format!("missing records: {records}, --max-loss is 0");
    assert!(all.contains(&missing), "{all}");
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_a_mirror_first_copies_new_partitions_topics_and_configs_even_after_a_kill() {
    let (source, destination) = shared_pair().await;
    let [old, new] = ["minute-old", "minute-new"].map(unique);
    source.create_topic(&old, 1, 1, &[]).await;
    produce(source, &old, 0, &records(1, 5)).await;
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let rarely =
        config(&from, &to, &[&old, &new], "").set("mirror.metadata_refresh_interval", "1h");
    let mut daemon = Daemon::start(&rarely);
    arrives(source, destination, &[&old]).await;
    wait_in(&mut daemon, &old, 0, "MIRRORING").await;

    let week = [("retention.ms", "604800000")];
    source.create_topic(&new, 1, 1, &week).await;
    produce(source, &new, 0, &records(2, 3)).await;
    grow(source, &old, 2).await;
    produce(source, &old, 1, &records(3, 4)).await;
    let of = ConfigOf::Topic(old.clone());
    let day = "86400000";
    source
        .alter_config(&of, &[("retention.ms", Some(day))])
        .await;
    forecast_of(&mut daemon, 7).await;

    let printed = done(&mut daemon, &STOP).await;
    assert!(printed.contains("2 topics stopping"), "{printed}");
    daemon.kill();
    daemon.start_again();
    for (topic, partition) in [(&old, 0), (&old, 1), (&new, 0)] {
        wait_in(&mut daemon, topic, partition, "STOPPED").await;
    }
    // The new process has caught up, so the stop has written no control record.
    assert_eq!(all_ends(destination, &old).await, [(0, 5), (1, 4)].into());
    assert_eq!(all_ends(destination, &new).await, [(0, 3)].into());
    wait_config(destination, &old, "retention.ms", day).await;
    wait_config(destination, &new, "retention.ms", "604800000").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_failover_a_topic_created_on_both_clusters_is_not_overwritten() {
    let (source, destination) = shared_pair().await;
    let [old, new] = ["minute-stopped", "minute-both"].map(unique);
    source.create_topic(&old, 1, 1, &[]).await;
    let policy = "[mirror.policy]\non_divergence = \"recreate\"\nrescue = false";
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let mut daemon = Daemon::start(&config(&from, &to, &[&old, &new], policy));
    wait_in(&mut daemon, &old, 0, "MIRRORING").await;
    done(&mut daemon, &STOP).await;
    wait_in(&mut daemon, &old, 0, "STOPPED").await;
    for (cluster, count) in [(destination, 3), (source, 1)] {
        cluster.create_topic(&new, 1, 1, &[]).await;
        produce(cluster, &new, 0, &records(count, 4)).await;
    }
    daemon
        .wait_logged(&["WARN", "It stays writable on the destination", &new])
        .await;
    assert_eq!(all_ends(destination, &new).await, [(0, 4)].into());
    done(
        &mut daemon,
        &["start", "--mirror", "test", "--topics", &new, "--yes"],
    )
    .await;
    wait_in(&mut daemon, &new, 0, "MIRRORING").await;
    arrives(source, destination, &[&new]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_failover_a_new_source_topic_is_not_mirrored_until_it_is_started() {
    let (source, destination) = shared_pair().await;
    let prefix = unique("minute-held");
    let [old, new, typo, all] = ["old", "new", "nwe", ".*"].map(|end| format!("{prefix}-{end}"));
    source.create_topic(&old, 1, 1, &[]).await;
    let mut daemon = start(source, destination, &[&all]);
    wait_in(&mut daemon, &old, 0, "MIRRORING").await;
    done(&mut daemon, &STOP).await;
    wait_in(&mut daemon, &old, 0, "STOPPED").await;
    done(
        &mut daemon,
        &["start", "--mirror", "test", "--topics", &typo],
    )
    .await;

    // If the mistyped topic had been recorded, the mirror would start mirroring all new topics.
    source.create_topic(&new, 1, 1, &[]).await;
    produce(source, &new, 0, &records(1, 4)).await;
    daemon
        .wait_logged(&["WARN", "this new source topic is not mirrored", &new])
        .await;
    done(
        &mut daemon,
        &["start", "--mirror", "test", "--topics", &new],
    )
    .await;
    arrives(source, destination, &[&new]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dry_run_counts_differing_records_even_if_the_end_offsets_are_equal() {
    let (source, destination) = shared_pair().await;
    let topic = unique("minute-differs");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 5)).await;
    let mut daemon = start(source, destination, &[&topic]);
    arrives(source, destination, &[&topic]).await;
    done(&mut daemon, &["pause", "--mirror", "test", "--all"]).await;
    wait_in(&mut daemon, &topic, 0, "PAUSED").await;
    produce(source, &topic, 0, &records(2, 3)).await;
    produce(destination, &topic, 0, &records(3, 3)).await;
    let printed = forecast_of(&mut daemon, 3).await;
    let line = "is PAUSED: a failover would lose any unmirrored records (currently 3)";
    assert!(printed.contains(line), "{printed}");

    done(&mut daemon, &["resume", "--mirror", "test", "--all"]).await;
    wait_in(&mut daemon, &topic, 0, "FAILED").await;
    let printed = forecast_of(&mut daemon, 3).await;
    let line = "-0 is FAILED: a failover would lose any unmirrored records (currently 3)";
    assert!(printed.contains(line), "{printed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn mirroring_resumes_after_a_mistyped_topic_pattern_is_fixed() {
    let (source, destination) = shared_pair().await;
    let topic = unique("minute-typo");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 5)).await;
    let keeping = config(&source.bootstrap(), &destination.bootstrap(), &[&topic], "");
    let stopping = keeping.set("mirror.topics.on_unselected", "stop");
    let mut daemon = Daemon::start(&keeping);
    arrives(source, destination, &[&topic]).await;

    let mistype = |file: &str| file.set_list("mirror.topics.include", &["minute-*"]);
    for (file, action) in [(&stopping, "stop"), (&keeping, "leave")] {
        let rows = planned(&mistype(file)).await;
        let row = rows.iter().find(|row| row["name"] == *topic);
        assert_eq!(row.unwrap()["action"], action, "{rows:#?}");
    }
    reconfigure(&daemon, mistype);
    daemon
        .wait_logged(&["WARN", "truemirror failover --topics", &topic])
        .await;
    let status = operate(&mut daemon, &["status"]).await;
    let printed = text(&status.stdout);
    assert!(
        printed.contains("not selected by mirror.topics"),
        "{printed}"
    );
    assert!(printed.contains("selects none of the topics"), "{printed}");
    assert_eq!(status.status.code(), Some(4), "{printed}");
    produce(source, &topic, 0, &records(2, 5)).await;
    reconfigure(&daemon, |_| keeping);
    arrives(source, destination, &[&topic]).await;
}

/// A failback is a chain of mirrors too: its source is a copy whose original configs may not have
/// been restored yet.
#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_copy_gets_the_original_topic_configs_and_not_the_mirroring_overrides() {
    let (first, middle) = shared_pair().await;
    let lent = crate::support::pairs::proxied_pair().await;
    let last = lent.destination;
    let topic = unique("minute-chain");
    let own = [("cleanup.policy", "compact"), ("retention.ms", "5000000")];
    first.create_topic(&topic, 1, 1, &own).await;
    let mut upstream = start(first, middle, &[&topic]);
    wait_in(&mut upstream, &topic, 0, "MIRRORING").await;
    let mut daemon = start(middle, last, &[&topic]);
    wait_in(&mut daemon, &topic, 0, "MIRRORING").await;

    let (code, printed) = offline("strimzi", &daemon.config_file(), &["--cluster", "us"]).await;
    assert_eq!(code, Some(0), "{printed}");
    let spec = "  config:\n    cleanup.policy: \"compact\"\n    compression.type: \"producer\"\n    \
                max.message.bytes: \"1048588\"\n    message.timestamp.type: \"CreateTime\"\n    \
                retention.ms: \"5000000\"\n";
    assert!(printed.contains(spec), "{printed}");
    done(&mut daemon, &STOP).await;
    for (key, value) in own {
        wait_config(last, &topic, key, value).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recreated_topic_keeps_its_configs_that_are_excluded_from_sync() {
    let (source, destination) = shared_pair().await;
    let topic = unique("minute-own");
    let key = "segment.ms";
    source.create_topic(&topic, 1, 1, &[]).await;
    destination
        .create_topic(&topic, 1, 1, &[(key, "7654321")])
        .await;
    produce(source, &topic, 0, &records(1, 5)).await;
    produce(destination, &topic, 0, &records(2, 3)).await;
    let policy = "[mirror.policy]\non_divergence = \"recreate\"\nrescue = false";
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let file =
        config(&from, &to, &[&topic], policy).set_list("mirror.topics.config_exclude", &[key]);
    let mut daemon = Daemon::start(&file);
    daemon.wait_logged(&["destination topic recreated"]).await;
    wait_in(&mut daemon, &topic, 0, "MIRRORING").await;
    let configs = destination.describe_config(&ConfigOf::Topic(topic)).await;
    assert_eq!(configs[key], "7654321");
}
