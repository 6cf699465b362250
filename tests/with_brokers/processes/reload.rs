//! Tests reloading the configuration file of a running daemon. Unchanged mirrors must keep running
//! undisturbed, and an invalid file must change nothing.

use std::fs;

use serde_json::Value;

use crate::eventually;
use crate::support::daemon::{Daemon, another_mirror, config, member};
use crate::support::kafka::{ConfigOf, KafkaCluster, shared_pair, unique};
use crate::support::operate::{described, done};
use crate::support::poll_until;
use crate::support::process::signal;
use crate::support::producer::records;
use crate::support::settings::{Settings, fill_in};
use crate::support::steps::{arrives, end, end_of, produce, reconfigure, start};

fn second_mirror(source: &KafkaCluster, topic: &str) -> String {
    another_mirror("second", &source.bootstrap(), &[topic])
}

/// Replaces the configuration file atomically, as an editor does.
fn write(daemon: &Daemon, text: &str) {
    let file = daemon.config_file();
    let beside = file.with_extension("new");
    fs::write(&beside, text).unwrap();
    fs::rename(&beside, &file).unwrap();
}

fn hang_up(daemon: &Daemon) {
    signal(daemon.pid().unwrap(), "HUP");
}

fn mirror<'s>(status: &'s Value, name: &str) -> Option<&'s Value> {
    let mirrors = status["mirrors"].as_array().unwrap();
    mirrors.iter().find(|mirror| mirror["name"] == name)
}

/// Waits until the mirror has exactly these topics, with all partitions MIRRORING. With `None`,
/// waits until the mirror is gone.
async fn wait_has(daemon: &mut Daemon, name: &str, topics: Option<&[&str]>) {
    let what = format!("{name} has {topics:?}");
    daemon
        .wait_until(&what, |status| {
            let found = mirror(status, name).map(|mirror| {
                let partitions = mirror["partitions"].as_array().unwrap();
                let right = partitions.iter().filter(|one| one["state"] == "MIRRORING");
                let named = right.map(|one| one["topic"].as_str().unwrap());
                let mut named: Vec<&str> = named.collect();
                named.sort_unstable();
                (named, partitions.len())
            });
            let mut topics = topics.map(<[&str]>::to_vec);
            topics.iter_mut().for_each(|topics| topics.sort_unstable());
            found == topics.map(|topics| (topics.clone(), topics.len()))
        })
        .await;
}

/// Returns how often partitions of the mirror "test" have been started. Resumes after a lost
/// connection do not count.
async fn begun(daemon: &mut Daemon) -> f64 {
    let labels = [("mirror", "test"), ("cause", "started")];
    daemon.metric_sum("truemirror_resumes_total", &labels).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reload_adds_changes_and_removes_a_mirror_without_disturbing_the_others() {
    let (source, destination) = shared_pair().await;
    let [kept, added, wider] =
        ["kept", "added", "wider"].map(|name| unique(&format!("reload-{name}")));
    for topic in [&kept, &added, &wider] {
        source.create_topic(topic, 1, 1, &[]).await;
        produce(source, topic, 0, &records(1, 20)).await;
    }
    let first = config(&source.bootstrap(), &destination.bootstrap(), &[&kept], "");
    let mut daemon = Daemon::start(&first);
    wait_has(&mut daemon, "test", Some(&[&kept])).await;
    let reloaded = "truemirror_config_last_reload_successful";
    let at = "truemirror_config_last_reload_success_timestamp_seconds";
    daemon.wait_metric(reloaded, &[], 1.0).await;
    let started = daemon.metric(at, &[]).await;
    assert!(started > 1_700_000_000.0, "{started}");

    // Add a mirror, and send SIGHUP.
    let two = first.clone() + &second_mirror(source, &added);
    write(&daemon, &two);
    hang_up(&daemon);
    wait_has(&mut daemon, "second", Some(&[&added])).await;
    daemon
        .wait_logged(&["INFO", "configuration reloaded", "second"])
        .await;
    assert!(daemon.metric(at, &[]).await >= started);
    arrives(source, destination, &[&added]).await;

    // Change its topics. The new file is picked up without a signal.
    write(
        &daemon,
        &(first.clone() + &second_mirror(source, &format!("{added}|{wider}"))),
    );
    wait_has(&mut daemon, "second", Some(&[&added, &wider])).await;
    produce(source, &added, 0, &records(2, 20)).await;
    arrives(source, destination, &[&added, &wider]).await;

    // Remove it. Its copies stay, and its metrics disappear.
    write(&daemon, &first);
    hang_up(&daemon);
    wait_has(&mut daemon, "second", None).await;
    produce(source, &added, 0, &records(3, 20)).await;
    produce(source, &kept, 0, &records(3, 20)).await;
    arrives(source, destination, &[&kept]).await;
    assert_eq!(end_of(destination, &added).await, 40);
    let text = daemon.metrics().await.unwrap();
    assert!(!text.contains("mirror=\"second\""), "{text}");

    // Add it again. It resumes where it left off.
    write(&daemon, &two);
    hang_up(&daemon);
    wait_has(&mut daemon, "second", Some(&[&added])).await;
    arrives(source, destination, &[&added]).await;

    // The first mirror was never disturbed: its partition was started only once.
    assert_eq!(begun(&mut daemon).await, 1.0);
    let warnings = daemon.warnings();
    let is_unselected = |line: &String| line.contains("does not select") && line.contains(&wider);
    assert!(warnings.iter().all(is_unselected), "{warnings:#?}");
    end(&mut daemon).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_config_is_not_reloaded_and_settings_that_need_a_restart_are_logged() {
    let (source, destination) = shared_pair().await;
    let topic = unique("reload-bad");
    source.create_topic(&topic, 1, 1, &[]).await;
    let good = config(&source.bootstrap(), &destination.bootstrap(), &[&topic], "");
    let mut daemon = Daemon::start(&good);
    wait_has(&mut daemon, "test", Some(&[&topic])).await;
    let reloaded = "truemirror_config_last_reload_successful";

    write(
        &daemon,
        &good
            .set("mirror.retry.max_attempts", -1)
            .set("mirror.retry.mx", 1),
    );
    hang_up(&daemon);
    daemon
        .wait_logged(&["ERROR", "not reloaded", "found -1"])
        .await;
    daemon
        .wait_logged(&["ERROR", "not reloaded", "mirror.retry.mx"])
        .await;
    daemon.wait_metric(reloaded, &[], 0.0).await;
    fs::remove_file(daemon.config_file()).unwrap();
    hang_up(&daemon);
    daemon
        .wait_logged(&["ERROR", "not reloaded", "No such file"])
        .await;
    produce(source, &topic, 0, &records(1, 20)).await;
    arrives(source, destination, &[&topic]).await;

    // A mirror from the destination to itself, under another host name, fails without affecting the
    // other.
    let itself = fill_in(
        &second_mirror(destination, &topic),
        "127.0.0.1",
        "localhost",
    );
    write(&daemon, &(good.clone() + &itself));
    hang_up(&daemon);
    daemon
        .wait_logged(&["ERROR", "second", "the same cluster"])
        .await;
    wait_has(&mut daemon, "second", None).await;
    daemon.wait_metric(reloaded, &[], 1.0).await;

    write(
        &daemon,
        &(good.clone() + "\n[limits]\nmemory = \"64MiB\"\n"),
    );
    hang_up(&daemon);
    daemon.wait_logged(&["WARN", "restart", "[limits]"]).await;
    produce(source, &topic, 0, &records(2, 20)).await;
    arrives(source, destination, &[&topic]).await;
    assert_eq!(begun(&mut daemon).await, 1.0);
    end(&mut daemon).await;
}

/// Waits until all partitions of a topic are in this state, regardless of their owners.
async fn wait_all(daemon: &mut Daemon, topic: &str, partitions: usize, state: &str) {
    poll_until(&format!("{topic} {state}"), async || {
        let shown = described(daemon).await;
        let of_topic = shown.iter().filter(|one| one["topic"] == topic);
        let states: Vec<&Value> = of_topic.map(|one| &one["state"]).collect();
        let right = states.len() == partitions && states.iter().all(|found| *found == state);
        right.then_some(()).ok_or_else(|| format!("{states:?}"))
    })
    .await;
}

async fn wait_retention(cluster: &KafkaCluster, topic: &str, wanted: &str) {
    let of = ConfigOf::Topic(topic.to_owned());
    eventually!(
        "retention.ms is restored",
        [found = cluster.describe_config(&of).await["retention.ms"].clone()],
        found == wanted
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_excluded_by_a_reload_becomes_writable_if_on_unselected_is_stop() {
    const PARTITIONS: i32 = 4;
    let (source, destination) = shared_pair().await;
    let [kept, left] = ["kept", "left"].map(|name| unique(&format!("exclude-{name}")));
    let topics = [&*kept, &*left];
    for topic in topics {
        let own = [("retention.ms", "123456789")];
        source.create_topic(topic, PARTITIONS, 1, &own).await;
        for index in 0..PARTITIONS {
            produce(source, topic, index, &records(1, 20)).await;
        }
    }
    let text = config(&source.bootstrap(), &destination.bootstrap(), &topics, "")
        .set("mirror.topics.on_unselected", "stop");
    let mut sidecars = ["one", "other"].map(|name| Daemon::start(&member(&text, name, "")));
    for daemon in &mut sidecars {
        daemon
            .wait_until("both take part", |status| {
                let members = status["group"]["members"].as_array();
                members.is_some_and(|members| members.len() == 2)
            })
            .await;
    }
    arrives(source, destination, &topics).await;
    let excluding = text.set_list("mirror.topics.exclude", &[&left]);
    for (daemon, name) in sidecars.iter().zip(["one", "other"]) {
        write(daemon, &member(&excluding, name, ""));
        hang_up(daemon);
        daemon
            .wait_logged(&["INFO", "configuration reloaded"])
            .await;
    }
    let [one, other] = &mut sidecars;
    for daemon in [&mut *one, &mut *other] {
        wait_all(daemon, &left, PARTITIONS as usize, "STOPPED").await;
        wait_all(daemon, &kept, PARTITIONS as usize, "MIRRORING").await;
    }
    wait_retention(destination, &left, "123456789").await;
    let said = [
        "WARN",
        "excluded by the configuration",
        "command=\"failover\"",
        "user=\"configuration file\"",
        &*left,
    ];
    let said = [one.log_lines_with(&said), other.log_lines_with(&said)].concat();
    assert_eq!(said.len(), 1, "{said:#?}");

    // It is now an ordinary topic on the destination, and writes to either cluster are not
    // mirrored.
    produce(destination, &left, 0, &records(5, 1)).await;
    let ends = end_of(destination, &left).await;
    for topic in topics {
        produce(source, topic, 0, &records(2, 20)).await;
    }
    arrives(source, destination, &[&kept]).await;
    assert_eq!(end_of(destination, &left).await, ends);
    for daemon in [one, other] {
        let warned = daemon.warnings();
        assert!(warned.iter().all(|line| said.contains(line)), "{warned:#?}");
        end(daemon).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_excluded_while_the_daemon_was_down_stays_read_only_until_stopped() {
    let (source, destination) = shared_pair().await;
    let [kept, left] = ["kept", "left"].map(|name| unique(&format!("lost-{name}")));
    for topic in [&kept, &left] {
        source
            .create_topic(topic, 1, 1, &[("retention.ms", "123456789")])
            .await;
        produce(source, topic, 0, &records(1, 20)).await;
    }
    let mut daemon = start(source, destination, &[&kept, &left]);
    arrives(source, destination, &[&kept, &left]).await;
    end(&mut daemon).await;
    reconfigure(&daemon, |file| {
        file.set_list("mirror.topics.exclude", &[&left])
    });
    daemon.start_again();
    daemon
        .wait_logged(&["WARN", "stays read-only", &left])
        .await;
    produce(source, &left, 0, &records(2, 20)).await;
    produce(source, &kept, 0, &records(2, 20)).await;
    arrives(source, destination, &[&kept]).await;
    assert_eq!(end_of(destination, &left).await, 20);
    wait_retention(destination, &left, "-1").await;
    let stop = [
        "stop",
        "--mirror",
        "test",
        "--topics",
        &left,
        "--yes",
        "--wait=false",
    ];
    done(&mut daemon, &stop).await;
    wait_all(&mut daemon, &left, 1, "STOPPED").await;
    wait_retention(destination, &left, "123456789").await;
    assert_eq!(daemon.metric("truemirror_config_differs", &[]).await, 0.0);
    end(&mut daemon).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn processes_with_temporarily_different_configs_report_it_and_lose_no_record() {
    let (source, destination) = shared_pair().await;
    let [topic, later] = ["both", "later"].map(|name| unique(&format!("reload-{name}")));
    for topic in [&topic, &later] {
        source.create_topic(topic, 4, 1, &[]).await;
        for partition in 0..4 {
            produce(source, topic, partition, &records(1, 20)).await;
        }
    }
    let text = config(&source.bootstrap(), &destination.bootstrap(), &[&topic], "");
    let named = |name: &str, text: &str| member(text, name, "");
    let wider = text.clone() + &second_mirror(source, &later);
    let mut one = Daemon::start(&named("one", &text));
    let mut other = Daemon::start(&named("other", &text));
    let wait_differs = async |daemon: &mut Daemon, members: f64, differ: f64| {
        eventually!(
            "the group is seen",
            [
                members = (
                    daemon.metric("truemirror_group_members", &[]).await,
                    members,
                ),
                differs = (
                    daemon.metric("truemirror_config_differs", &[]).await,
                    differ,
                )
            ],
            members.0 == members.1 && differs.0 == differs.1
        );
    };
    for daemon in [&mut one, &mut other] {
        wait_differs(daemon, 2.0, 0.0).await;
    }
    write(&one, &named("one", &wider));
    hang_up(&one);
    for daemon in [&mut one, &mut other] {
        wait_differs(daemon, 2.0, 1.0).await;
    }
    write(&other, &named("other", &wider));
    hang_up(&other);
    for daemon in [&mut one, &mut other] {
        wait_differs(daemon, 2.0, 0.0).await;
    }
    for partition in 0..4 {
        for topic in [&topic, &later] {
            produce(source, topic, partition, &records(2, 20)).await;
        }
    }
    arrives(source, destination, &[&topic, &later]).await;

    // Remove the mirror again. Both processes release its partitions without a timeout.
    let forced = |daemon: &Daemon| daemon.log_lines_with(&["were not released in time"]).len();
    let before = [forced(&one), forced(&other)];
    for (daemon, name) in [(&one, "one"), (&other, "other")] {
        write(daemon, &named(name, &text));
        hang_up(daemon);
    }
    for daemon in [&mut one, &mut other] {
        wait_differs(daemon, 2.0, 0.0).await;
        wait_has(daemon, "second", None).await;
    }
    assert_eq!([forced(&one), forced(&other)], before);
    for daemon in [&mut one, &mut other] {
        // A periodic check that runs while the files differ rightly logs that.
        let mut warnings = daemon.warnings();
        warnings.retain(|line| !line.contains(r#"code="config-differs""#));
        assert_eq!(warnings, Vec::<String>::new());
        end(daemon).await;
    }
}
