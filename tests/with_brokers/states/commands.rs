//! Tests the operator commands that change the state of mirrored partitions (`pause`, `resume`,
//! `stop`, `start`, `recover`, `delete`): their effects, what survives a restart, and what they
//! store in the state topic.

use std::collections::BTreeMap;

use serde_json::Value;
use tokio::time::Instant;
use truemirror_domain::state_topic::route::of_mirror;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::values::{MirrorValue, StateKey, StateValue};

use crate::eventually;
use crate::states::fixtures::{STATE_PARTITIONS, state_record};
use crate::states::recovery::read_state;
use crate::support::checker::{CheckOptions, assert_equal, read_all};
use crate::support::daemon::{Daemon, config, state_topic};
use crate::support::ends::wait_for_same_end;
use crate::support::kafka::{ConfigOf, KafkaCluster, shared_pair, unique};
use crate::support::operate::{
    STOPPED_TOPIC, delete_when_restored, described, done, operate, planned, refused, text,
};
use crate::support::pairs::proxied_pair;
use crate::support::poll_until;
use crate::support::producer::{Load, records};
use crate::support::proxy::Mode;
use crate::support::settings::{Settings, mirror_as};
use crate::support::status::{is_in, partition, reason, wait_failed, wait_mirrored};
use crate::support::steps::{
    arrives, end, end_of, produce, reconfigure, restart, start, wait_config, wait_in,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_topic_stays_paused_across_restarts_until_it_is_resumed() {
    let (source, destination) = shared_pair().await;
    let paused = unique("paused");
    let other = unique("other");
    for topic in [&paused, &other] {
        source.create_topic(topic, 1, 1, &[]).await;
        produce(source, topic, 0, &records(1, 100)).await;
    }
    let mut daemon = start(source, destination, &[&paused, &other]);
    for topic in [&paused, &other] {
        wait_mirrored(&mut daemon, topic, 0).await;
    }
    let said = done(
        &mut daemon,
        &[
            "pause",
            "--mirror",
            "test",
            "--topics",
            &paused,
            "--dry-run",
        ],
    )
    .await;
    assert!(said.contains(&paused), "{said}");
    assert!(is_in(
        &daemon.status().await.unwrap(),
        &paused,
        0,
        "MIRRORING"
    ));
    done(
        &mut daemon,
        &["pause", "--mirror", "test", "--topics", &paused],
    )
    .await;
    wait_in(&mut daemon, &paused, 0, "PAUSED").await;
    // Pausing again is not an error.
    done(
        &mut daemon,
        &["pause", "--mirror", "test", "--topics", &paused],
    )
    .await;
    restart(&mut daemon).await;
    for topic in [&paused, &other] {
        produce(source, topic, 0, &records(2, 50)).await;
    }
    wait_in(&mut daemon, &paused, 0, "PAUSED").await;
    let from = source.bootstrap();
    let to = destination.bootstrap();
    wait_for_same_end(&from, &to, &[&other]).await;
    assert_eq!(end_of(destination, &paused).await, 100);
    let shown = done(&mut daemon, &["describe", "--mirror", "test", "--json"]).await;
    let shown: Value = serde_json::from_str(&shown).unwrap();
    let shown = shown.as_array().unwrap();
    let one = shown.iter().find(|p| p["topic"] == *paused).unwrap();
    assert_eq!(one["state"], "PAUSED", "{one}");
    done(
        &mut daemon,
        &["resume", "--mirror", "test", "--topics", &paused],
    )
    .await;
    wait_for_same_end(&from, &to, &[&paused]).await;
    wait_in(&mut daemon, &paused, 0, "MIRRORING").await;
    assert_equal(&from, &to, &[&paused, &other], &CheckOptions::default()).await;
    assert_eq!(
        daemon.metric_sum("truemirror_failures_total", &[]).await,
        0.0
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_topic_has_all_records_is_writable_and_gets_its_configs_back() {
    let (source, destination) = shared_pair().await;
    let topic = unique("stopped");
    let own = [
        ("retention.ms", "86400000"),
        ("max.message.bytes", "2000000"),
    ];
    source.create_topic(&topic, 1, 1, &own).await;
    produce(source, &topic, 0, &records(1, 100)).await;
    // A briefly slow source must not be mistaken for one that has died during the stop.
    let patient = "[mirror.fetch]\nmax_wait = \"5s\"\n";
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let mut daemon = Daemon::start(&config(&from, &to, &[&topic], patient));
    wait_mirrored(&mut daemon, &topic, 0).await;
    let held = destination
        .describe_config(&ConfigOf::Topic(topic.clone()))
        .await;
    assert_eq!(held["retention.ms"], "-1");
    let load = Load::start(&source.bootstrap(), 500, &[(topic.clone(), 0)]);
    poll_until("records flow", async || match load.delivered() {
        0 => Err("none".into()),
        _ => Ok(()),
    })
    .await;
    let asked = Instant::now();
    let before = load.delivered() + 100;
    let output = operate(
        &mut daemon,
        &["stop", "--mirror", "test", "--topics", &topic],
    )
    .await;
    assert_eq!(
        output.status.code(),
        Some(2),
        "without --yes: {}",
        text(&output.stderr)
    );
    done(
        &mut daemon,
        &[
            "stop",
            "--mirror",
            "test",
            "--topics",
            &topic,
            "--yes",
            "--wait=false",
        ],
    )
    .await;
    wait_in(&mut daemon, &topic, 0, "STOPPED").await;
    eprintln!("stopped within {:?} under load", asked.elapsed());
    load.stop().await;
    let end = end_of(destination, &topic).await;
    assert!(
        end >= before as i64,
        "{end} is below the {before} records of before"
    );
    // The stop has written no control record.
    let visible = read_all(&destination.bootstrap(), &topic, "read_committed").await;
    assert_eq!(visible.len() as i64, end);
    let theirs = read_all(&source.bootstrap(), &topic, "read_committed").await;
    let foreign: Vec<_> = visible
        .iter()
        .filter(|line| !theirs.contains(line))
        .collect();
    assert!(foreign.is_empty(), "{foreign:#?}");
    let wanted = source
        .describe_config(&ConfigOf::Topic(topic.clone()))
        .await;
    assert!(own.iter().all(|(key, value)| wanted[*key] == *value));
    eventually!(
        "its configs are its own",
        [found = destination
            .describe_config(&ConfigOf::Topic(topic.clone()))
            .await],
        found == wanted
    );
    produce(destination, &topic, 0, &records(3, 10)).await;
    assert_eq!(end_of(destination, &topic).await, end + 10);
    restart(&mut daemon).await;
    wait_in(&mut daemon, &topic, 0, "STOPPED").await;
    refused(
        &mut daemon,
        &["pause", "--mirror", "test", "--topics", &topic],
        "MIRROR_TOPIC_BEING_STOPPED",
    )
    .await;
    assert_eq!(end_of(destination, &topic).await, end + 10);
}

/// Waits until partition 0 is stored, and read back, as permanently FAILED with a state epoch above
/// `state_epoch`. Returns the new epoch. A `recover` sent earlier would find nothing to recover.
pub(crate) async fn failed_after(daemon: &mut Daemon, topic: &str, state_epoch: i32) -> i32 {
    poll_until("it is written down", async || {
        let found = read_state(daemon, topic).await;
        let failed = found.state == PartitionState::Failed.number() && found.retry_attempt == -1;
        let shown = described(daemon).await;
        let mut of_topic = shown.iter().filter(|one| one["topic"] == topic);
        let read = of_topic.any(|one| one["stateEpoch"] == found.state_epoch);
        (failed && read && found.state_epoch > state_epoch)
            .then_some(found.state_epoch)
            .ok_or_else(|| format!("{found:?} {shown:?}"))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failure_and_its_reason_survive_a_restart_and_recover_brings_the_partition_back() {
    let (source, destination) = shared_pair().await;
    let topic = unique("foreign");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 10)).await;
    let mut daemon = start(source, destination, &[&topic]);
    wait_mirrored(&mut daemon, &topic, 0).await;
    produce(destination, &topic, 0, &records(9, 1)).await;
    produce(source, &topic, 0, &records(2, 10)).await;
    let why = wait_failed(&mut daemon, &topic, 0, &["another writer"]).await;
    let written = failed_after(&mut daemon, &topic, 0).await;
    restart(&mut daemon).await;
    let status = wait_in(&mut daemon, &topic, 0, "FAILED").await;
    assert_eq!(reason(&status, &topic, 0), why);
    assert_eq!(partition(&status, &topic, 0).unwrap()["permanent"], true);
    // The cause is still there, so it fails again. The source has the later offsets too, so both
    // logs are compared.
    produce(source, &topic, 0, &records(3, 10)).await;
    done(
        &mut daemon,
        &["recover", "--mirror", "test", "--topics", &topic],
    )
    .await;
    wait_failed(&mut daemon, &topic, 0, &["offset 10"]).await;
    let written = failed_after(&mut daemon, &topic, written).await;
    destination.delete_topic(&topic).await;
    wait_failed(&mut daemon, &topic, 0, &["was deleted"]).await;
    failed_after(&mut daemon, &topic, written).await;
    done(
        &mut daemon,
        &["recover", "--mirror", "test", "--topics", &topic],
    )
    .await;
    wait_mirrored(&mut daemon, &topic, 0).await;
    let from = source.bootstrap();
    let to = destination.bootstrap();
    assert_equal(&from, &to, &[&topic], &CheckOptions::default()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_a_mirror_requires_stopped_topics_and_removes_its_state() {
    let (source, destination) = shared_pair().await;
    let topic = unique("deleted");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 10)).await;
    let mut daemon = start(source, destination, &[&topic]);
    wait_mirrored(&mut daemon, &topic, 0).await;
    let delete = ["delete", "--mirror", "test"];
    refused(&mut daemon, &delete, "CLUSTER_MIRROR_NOT_EMPTY").await;
    refused(
        &mut daemon,
        &["delete", "--mirror", "nobody"],
        "UNKNOWN_CLUSTER_MIRROR",
    )
    .await;
    done(&mut daemon, &["stop", "--mirror", "test", "--all", "--yes"]).await;
    wait_in(&mut daemon, &topic, 0, "STOPPED").await;
    delete_when_restored(&mut daemon).await;
    // `start` is rejected both during and after the deletion.
    let start = ["start", "--mirror", "test", "--topics", &topic];
    refused(&mut daemon, &start, "restart its processes").await;
    let state = state_topic(&[&topic]);
    poll_until("only the stopped topic is left", async || {
        let lines = read_all(&destination.bootstrap(), &state, "read_committed").await;
        // The last record of a key counts.
        let mut last: BTreeMap<String, (i64, bool)> = BTreeMap::new();
        for line in lines.iter().filter(|line| line.contains(&topic)) {
            let (_, rest) = line.split_once(": offset ").unwrap();
            let (offset, rest) = rest.split_once(',').unwrap();
            let (_, rest) = rest.split_once("key ").unwrap();
            let (key, value) = rest.split_once(", value ").unwrap();
            let found = (offset.parse().unwrap(), value.starts_with("null"));
            let known = last.entry(key.to_owned()).or_insert(found);
            *known = found.max(*known);
        }
        // Only the record that marks the topic as stopped remains.
        let is_correct = |(key, (_, removed)): (&String, &(i64, bool))| {
            *removed != key.starts_with(STOPPED_TOPIC)
        };
        if last.len() > 1 && last.iter().all(is_correct) {
            Ok(())
        } else {
            Err(format!("{last:#?}"))
        }
    })
    .await;
    eventually!(
        "the list leaves the mirror out",
        [listed = done(&mut daemon, &["list"]).await],
        listed == "No mirrors found\n"
    );
    let all = ["start", "--mirror", "test", "--all"];
    for start in [&start[..], &all] {
        refused(&mut daemon, start, "restart its processes").await;
    }
    let end = end_of(destination, &topic).await;
    produce(source, &topic, 0, &records(2, 10)).await;
    restart_without_its_mirror(&mut daemon, destination, &topic).await;
    let listed = done(&mut daemon, &["list"]).await;
    assert!(!listed.contains(&topic), "{listed}");
    assert_eq!(end_of(destination, &topic).await, end);
}

/// Restarts the daemon with another topic selection but the same state topic, as if it had died
/// during the deletion and its session had expired. The deletion mark is still there, and no member
/// has any earlier assignment.
async fn restart_without_its_mirror(daemon: &mut Daemon, destination: &KafkaCluster, topic: &str) {
    end(daemon).await;
    let key = StateKey::Mirror {
        mirror: "test".into(),
    };
    let mark = StateValue::Mirror(MirrorValue {
        deleting: true,
        ..MirrorValue::default()
    });
    let home = of_mirror("test", STATE_PARTITIONS);
    let mark = [state_record(key, Some(mark))];
    produce(destination, &state_topic(&[topic]), home, &mark).await;
    let later_group = format!("later-{}", state_topic(&[topic]));
    reconfigure(daemon, |file| {
        file.set_list("mirror.topics.include", &["nothing"])
            .set("group.id", later_group)
    });
    daemon.start_again();
    poll_until("ready", async || match daemon.get("/readyz").await? {
        (200, _) => Ok(()),
        (code, words) => Err(format!("{code}: {words}")),
    })
    .await;
    daemon
        .wait_until("it is deleted to the end", |status| {
            // Null while there is no stored state, and false once the mirror has started from
            // scratch.
            status["mirrors"][0]["deleting"] != true
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_without_compaction_is_rejected_as_the_state_topic() {
    let (source, destination) = shared_pair().await;
    let topic = unique("else");
    source.create_topic(&topic, 1, 1, &[]).await;
    let state = state_topic(&[&topic]);
    let others = [("cleanup.policy", "delete")];
    destination.create_topic(&state, 4, 1, &others).await;
    let mut daemon = start(source, destination, &[&topic]);
    eventually!(
        "it is said",
        [said =
            daemon.log_lines_with(&["ERROR", "cleanup.policy=delete", "cleanup.policy=compact"])],
        said.len() == 1
    );
    assert_eq!(daemon.get("/readyz").await.unwrap().0, 503);
    let compact = [("cleanup.policy", Some("compact"))];
    destination
        .alter_config(&ConfigOf::Topic(state), &compact)
        .await;
    wait_in(&mut daemon, &topic, 0, "MIRRORING").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_loop_is_rejected_and_the_first_mirror_continues() {
    let (source, destination) = shared_pair().await;
    let topic = unique("circle");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 20)).await;
    let mut first = start(source, destination, &[&topic]);
    wait_mirrored(&mut first, &topic, 0).await;
    let mut second = start(destination, source, &[&topic]);
    wait_failed(&mut second, &topic, 0, &["mirror loop", "test"]).await;
    produce(source, &topic, 0, &records(2, 20)).await;
    let from = source.bootstrap();
    let to = destination.bootstrap();
    wait_for_same_end(&from, &to, &[&topic]).await;
    assert_eq!(end_of(source, &topic).await, 40);
    wait_in(&mut first, &topic, 0, "MIRRORING").await;
    assert_equal(&from, &to, &[&topic], &CheckOptions::default()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_selected_by_two_mirrors_is_mirrored_by_only_one() {
    let (source, destination) = shared_pair().await;
    let topic = unique("wanted");
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(1, 20)).await;
    let text = config(&source.bootstrap(), &destination.bootstrap(), &[&topic], "");
    let twice = format!("{text}{}", mirror_as(&text, "zest"));
    let mut daemon = Daemon::start(&twice);
    // The mirror that lists its source first gets the topic.
    let status = daemon
        .wait_until("one has it and the other is refused", |status| {
            (0..2).any(|has| {
                let (has, other) = (&status["mirrors"][has], &status["mirrors"][1 - has]);
                let refused = format!(
                    "mirror {} mirrors this topic",
                    has["name"].as_str().unwrap()
                );
                has["partitions"][0]["lag_records"] == 0
                    && other["topic_errors"].to_string().contains(&refused)
            })
        })
        .await;
    // The other mirror has nothing to stop, so it can be deleted. A stop would write to the first
    // mirror's log.
    let mut mirrors = status["mirrors"].as_array().unwrap().iter();
    let other = mirrors.find(|mirror| !mirror["topic_errors"].as_array().unwrap().is_empty());
    let other = other.unwrap()["name"].as_str().unwrap();
    eventually!(
        "it can be forgotten at once",
        [output = operate(&mut daemon, &["delete", "--mirror", other, "--dry-run"]).await],
        output.status.success()
    );
    produce(source, &topic, 0, &records(2, 20)).await;
    let from = source.bootstrap();
    let to = destination.bootstrap();
    wait_for_same_end(&from, &to, &[&topic]).await;
    assert_equal(&from, &to, &[&topic], &CheckOptions::default()).await;
    // A mirror that is added later does not get the topic, regardless of the mirror's name.
    let plan = planned(&(twice + &mirror_as(&text, "best"))).await;
    let of_topic = plan.iter().filter(|row| row["name"] == *topic);
    let refused = of_topic.filter(|row| row["action"] == "refused");
    let refused: Vec<_> = refused.map(|row| &row["mirror"]).collect();
    assert_eq!(refused.len(), 2, "{plan:#?}");
    assert!(refused.contains(&&Value::from("best")), "{plan:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_start_command_works_before_the_daemon_has_seen_that_the_source_topic_was_recreated() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let topic = unique("started-early");
    source
        .create_topic(&topic, 1, 1, &[("retention.ms", "86400000")])
        .await;
    produce(source, &topic, 0, &records(1, 5)).await;
    let policy = "[mirror.policy]\non_divergence = \"recreate\"\nrescue = false";
    let from = source.bootstrap();
    let to = destination.direct_bootstrap();
    let mut daemon = Daemon::start(&config(&from, &to, &[&topic], policy));
    wait_mirrored(&mut daemon, &topic, 0).await;
    done(&mut daemon, &["stop", "--mirror", "test", "--all", "--yes"]).await;
    wait_config(destination, &topic, "retention.ms", "86400000").await;

    source.proxy().set_mode_of_all(Mode::Refuse);
    source.delete_topic(&topic).await;
    source.create_topic(&topic, 1, 1, &[]).await;
    produce(source, &topic, 0, &records(2, 9)).await;
    done(
        &mut daemon,
        &["start", "--mirror", "test", "--topics", &topic, "--yes"],
    )
    .await;
    wait_in(&mut daemon, &topic, 0, "LOG_TRUNCATION").await;
    source.proxy().set_mode_of_all(Mode::Pass);
    wait_mirrored(&mut daemon, &topic, 0).await;
    arrives(source, destination, &[&topic]).await;
}
