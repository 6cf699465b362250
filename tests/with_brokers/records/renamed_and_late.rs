//! Tests `mirror.topics.prefix`, which renames the copies, and `mirror.topics.start`, with which a
//! copy begins at a later offset than the source's log start.

use crate::eventually;
use crate::security::acls::{all, create, guarded_pair, read};
use crate::support::checker::read_all;
use crate::support::daemon::{Daemon, config};
use crate::support::groups::{commit, wait_offset};
use crate::support::kafka::{KafkaCluster, shared_pair, unique};
use crate::support::operate::{check, done, offline, operate, text};
use crate::support::poll_until;
use crate::support::producer::records;
use crate::support::settings::Settings;
use crate::support::status::{wait_failed, wait_mirrored};
use crate::support::steps::{end, grow, produce, reconfigure, trim};

fn start_with(
    source: &KafkaCluster,
    destination: &KafkaCluster,
    topic: &str,
    key: &str,
    tables: &str,
) -> Daemon {
    let file = config(
        &source.direct_bootstrap(),
        &destination.direct_bootstrap(),
        &[topic],
        tables,
    );
    Daemon::start(&file.set_lines("mirror.topics", key))
}

async fn lines(cluster: &KafkaCluster, topic: &str) -> Vec<String> {
    read_all(&cluster.direct_bootstrap(), topic, "read_committed").await
}

#[tokio::test(flavor = "multi_thread")]
async fn records_offsets_and_acls_use_the_topic_prefix_and_it_cannot_be_changed() {
    let lent = guarded_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = unique("renamed");
    let copy = format!("eu.{topic}");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 20)).await;
    commit(source, &topic, &[(&topic, 0, 7)], "").await;
    create(source, &[read(&topic, "u")]).await;
    let mut daemon = start_with(
        source,
        destination,
        &topic,
        "prefix = 'eu.'",
        "[mirror.acls]\ninclude = ['TOPIC;renamed.*']",
    );
    wait_mirrored(&mut daemon, &copy, 0).await;
    for (side, name) in [("source", &topic), ("destination", &copy)] {
        let (_, script) = check(&daemon.config_file(), &["--grants", "--side", side]).await;
        assert!(script.contains(&format!("--topic {name}")), "{script}");
    }
    reconfigure(&daemon, |file| file.set("mirror.topics.prefix", "ap."));
    daemon
        .wait_logged(&["mirror halted", &copy, "another prefix"])
        .await;
    reconfigure(&daemon, |file| file.set("mirror.topics.prefix", "eu."));
    produce(source, &topic, 0, &records(2, 5)).await;
    poll_until("the copy goes on", async || {
        (lines(source, &topic).await == lines(destination, &copy).await)
            .then_some(())
            .ok_or_else(String::new)
    })
    .await;
    assert!(
        destination
            .partitions(&format!("ap.{topic}"))
            .await
            .is_err()
    );
    for command in ["check", "plan", "verify"] {
        let (code, printed) = offline(command, &daemon.config_file(), &[]).await;
        assert_eq!(code, Some(0), "{printed}");
    }
    done(&mut daemon, &["switch", "--all", "--yes", "--fence"]).await;
    wait_offset(destination, &topic, &copy, 7).await;
    assert_eq!(all(destination).await, [read(&copy, "u")].into());
    assert!(
        all(source)
            .await
            .contains(&crate::security::read_only::deny(&topic))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn starting_mid_log_warns_that_groups_may_skip_records_and_failback_keeps_older_records() {
    let (source, destination) = shared_pair().await;
    let topic = unique("late");
    source.create_topic(&topic, 1, 1, &[]).await;
    let mut written = records(1, 20);
    for (second, record) in (0..).zip(&mut written) {
        record.timestamp = Some(1_700_000_000_000 + second * 1_000);
    }
    produce(source, &topic, 0, &written).await;
    commit(source, &topic, &[(&topic, 0, 3)], "").await;
    let mut daemon = start_with(
        source,
        destination,
        &topic,
        "start = '2023-11-14T22:13:32Z'",
        "",
    );
    wait_mirrored(&mut daemon, &topic, 0).await;
    let stopped = operate(&mut daemon, &["stop", "--all", "--yes", "--wait"]).await;
    let printed = text(&stopped.stdout) + &text(&stopped.stderr);
    assert!(
        stopped.status.success() && printed.contains("these groups may skip records"),
        "{printed}"
    );
    let original = lines(source, &topic).await;
    let copy = lines(destination, &topic).await;
    assert!(
        copy.len() == 8 && copy.iter().all(|line| original.contains(line)),
        "{copy:#?}"
    );
    let (code, printed) = offline("verify", &daemon.config_file(), &[]).await;
    assert_eq!(code, Some(0), "{printed}");

    produce(destination, &topic, 0, &records(2, 5)).await;
    let mut back = Daemon::start(&offline("reverse", &daemon.config_file(), &[]).await.1);
    wait_mirrored(&mut back, &topic, 0).await;
    done(&mut back, &["stop", "--all", "--yes", "--wait"]).await;
    assert_eq!(lines(source, &topic).await.len(), 25);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recreated_copy_reuses_its_start_offset_until_the_start_setting_changes() {
    let (source, destination) = shared_pair().await;
    let topic = unique("late-again");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 20)).await;
    let mut daemon = start_with(source, destination, &topic, "start = 'latest'", "");
    wait_mirrored(&mut daemon, &topic, 0).await;
    produce(source, &topic, 0, &records(2, 5)).await;
    wait_for_lines(destination, &topic, 5).await;

    destination.delete_topic(&topic).await;
    wait_failed(&mut daemon, &topic, 0, &["deleted"]).await;
    done(&mut daemon, &["recover", "--topics", &topic, "--yes"]).await;
    wait_mirrored(&mut daemon, &topic, 0).await;

    produce(source, &topic, 0, &records(3, 2)).await;
    wait_for_lines(destination, &topic, 7).await;

    // No record has this time, so the copy begins at the present end.
    end(&mut daemon).await;
    let file = std::fs::read_to_string(daemon.config_file()).unwrap();
    let mut daemon = Daemon::start(&file.set("mirror.topics.start", "2200-01-01T00:00:00Z"));
    wait_mirrored(&mut daemon, &topic, 0).await;
    destination.delete_topic(&topic).await;
    wait_failed(&mut daemon, &topic, 0, &["deleted"]).await;
    done(&mut daemon, &["recover", "--topics", &topic, "--yes"]).await;
    wait_mirrored(&mut daemon, &topic, 0).await;

    produce(source, &topic, 0, &records(4, 3)).await;
    wait_for_lines(destination, &topic, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn starting_at_a_timestamp_skips_no_new_topic_and_no_record_after_an_out_of_order_timestamp()
{
    let (source, destination) = shared_pair().await;
    let stem = unique("late-whole");
    let [idle, masked, later] = ["idle", "masked", "later"].map(|name| format!("{stem}-{name}"));
    let old = |seed, count| {
        let mut written = records(seed, count);
        for record in &mut written {
            record.timestamp = Some(1_600_000_000_000);
        }
        written
    };
    source.create_topic(&idle, 1, 1, &[]).await;
    produce(source, &idle, 0, &old(1, 20)).await;

    // The first segment has its only new time below the log start, so the broker finds no offset.
    // The present time of the last records rolls the segment.
    let configs = [("segment.ms", "1"), ("retention.ms", "-1")];
    source.create_topic(&masked, 1, 1, &configs).await;
    let mut first_segment = old(2, 3);
    first_segment[0].timestamp = Some(1_700_000_001_000);
    produce(source, &masked, 0, &first_segment).await;
    produce(source, &masked, 0, &records(3, 5)).await;
    trim(source, &masked, 1).await;

    let pattern = format!("{stem}-.*");
    let key = "start = '2023-11-14T22:13:20Z'";
    let mut daemon = start_with(source, destination, &pattern, key, "");
    wait_mirrored(&mut daemon, &idle, 0).await;
    wait_mirrored(&mut daemon, &masked, 0).await;
    wait_for_lines(destination, &masked, 7).await;
    wait_for_lines(destination, &idle, 0).await;

    end(&mut daemon).await;
    source.create_topic(&later, 1, 1, &[]).await;
    produce(source, &later, 0, &old(4, 10)).await;
    grow(source, &idle, 2).await;
    produce(source, &idle, 1, &old(5, 4)).await;
    daemon.start_again();
    wait_mirrored(&mut daemon, &later, 0).await;
    wait_for_lines(destination, &later, 10).await;
    wait_mirrored(&mut daemon, &idle, 1).await;
    wait_for_lines(destination, &idle, 4).await;
}

async fn wait_for_lines(cluster: &KafkaCluster, topic: &str, count: usize) {
    eventually!(
        "the copy has only the new records",
        [found = lines(cluster, topic).await],
        found.len() == count
    );
}
