//! Tests the forecast of `failover --dry-run`, which says how many records a failover would lose
//! and how long it would take. The source is then killed without further writes, and an independent
//! client counts the real loss.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::eventually;
use crate::support::checker::read_all;
use crate::support::daemon::{Daemon, config};
use crate::support::groups::{commit, wait_offset};
use crate::support::kafka::{KafkaCluster, unique};
use crate::support::operate::{done, operate, text};
use crate::support::pairs::proxied_pair;
use crate::support::poll_until;
use crate::support::producer::{Producer, ProducerOptions, records};
use crate::support::status::wait_mirrored;
use crate::support::steps::{arrives, produce, wait_in};

/// Asks for a forecast of all topics.
fn dry<'w>(more: &[&'w str]) -> Vec<&'w str> {
    let fixed = ["failover", "--mirror", "test", "--all", "--dry-run"];
    [&fixed[..], more].concat()
}

/// The words of the row of a topic.
fn row<'p>(printed: &'p str, topic: &str) -> Vec<&'p str> {
    let mut rows = printed
        .lines()
        .map(|line| line.split_whitespace().collect());
    rows.find(|words: &Vec<&str>| words.len() == 4 && words[0] == topic)
        .unwrap_or_else(|| panic!("{topic} in {printed}"))
}

/// How many records of a topic only the source shows to consumers.
async fn missing(source: &KafkaCluster, destination: &KafkaCluster, topic: &str) -> usize {
    let [there, here] = [source, destination].map(KafkaCluster::direct_bootstrap);
    let here: BTreeSet<String> = read_all(&here, topic, "read_committed")
        .await
        .into_iter()
        .collect();
    let there = read_all(&there, topic, "read_committed").await;
    there
        .iter()
        .filter(|record| !here.contains(*record))
        .count()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dry_run_reports_exactly_the_records_that_a_failover_then_loses() {
    let lent = proxied_pair().await;
    let source = lent.source;
    let destination = lent.destination;
    let names = ["behind", "held-back", "equal"].map(|name| unique(&format!("forecast-{name}")));
    let [behind, held_back, equal] = &names;
    let group = unique("forecast-g");
    for topic in &names {
        source.create_topic(topic, 2, 1, &[]).await;
        produce(source, topic, 0, &records(1, 50)).await;
    }
    commit(source, &group, &[(behind, 0, 20)], "").await;
    let extra = "[mirror.groups]\ninterval = \"200ms\"\ninclude = [\"forecast-g.*\"]\n";
    let topics: Vec<&str> = names.iter().map(String::as_str).collect();
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let mut daemon = Daemon::start(&config(&from, &to, &topics, extra));
    arrives(source, destination, &topics).await;
    wait_offset(destination, &group, behind, 20).await;
    wait_mirrored(&mut daemon, behind, 0).await;
    wait_mirrored(&mut daemon, behind, 1).await;

    // New records of a paused topic are not copied. The new offsets of its groups are not copied
    // either.
    done(
        &mut daemon,
        &["pause", "--mirror", "test", "--topics", behind],
    )
    .await;
    wait_in(&mut daemon, behind, 0, "PAUSED").await;
    wait_in(&mut daemon, behind, 1, "PAUSED").await;
    produce(source, behind, 1, &records(2, 30)).await;
    commit(source, &group, &[(behind, 0, 45)], "").await;
    let bootstrap = source.direct_bootstrap();
    let transactional = |id: &str| ProducerOptions::default().transactional(id);
    let ended = Producer::new(&bootstrap, &transactional(&unique("forecast-ended"))).await;
    ended.begin().await;
    ended.produce(behind, 0, &records(3, 11)).await;
    ended.abort().await;
    ended.begin().await;
    ended.produce(behind, 0, &records(4, 12)).await;
    ended.commit().await;
    // An open transaction holds back the records of other producers.
    let open = Producer::new(&bootstrap, &transactional(&unique("forecast-open"))).await;
    open.begin().await;
    open.produce(held_back, 0, &records(5, 3)).await;
    produce(source, held_back, 0, &records(6, 7)).await;

    let printed = poll_until("the forecast counts the produced records", async || {
        let printed = done(&mut daemon, &dry(&[])).await;
        let total = row(&printed, "total");
        (total[1] == "49" && total[3] == "1")
            .then(|| printed.clone())
            .ok_or(printed)
    })
    .await;
    eprintln!("{printed}");
    assert!(
        printed.contains("3 topics would stop mirroring (dry run, nothing was changed)"),
        "{printed}"
    );
    let counted: Vec<usize> = names
        .iter()
        .map(|name| row(&printed, name)[1].parse().unwrap())
        .collect();
    assert_eq!(counted, [42, 7, 0]);
    assert!(
        printed.contains("has an open transaction starting at offset 50, 3 records"),
        "{printed}"
    );
    assert!(
        printed.contains(&format!("group {group} would reprocess 25 records")),
        "{printed}"
    );
    for (limits, code) in [
        (&["--max-loss", "49", "--max-lag", "1h"][..], 0),
        (&["--max-loss", "48"], 3),
        (&["--max-lag", "1ms"], 3),
    ] {
        let output = operate(&mut daemon, &dry(limits)).await;
        let all = format!("{}\n{}", text(&output.stdout), text(&output.stderr));
        assert_eq!(output.status.code(), Some(code), "{limits:?}: {all}");
    }

    source.kill(1);
    eventually!(
        "a silent source is unknown, not zero",
        [
            printed = done(&mut daemon, &dry(&[])).await,
            total = row(&printed, "total")
        ],
        total[1] == "unknown" && total[3] == "unknown"
    );
    let output = operate(&mut daemon, &dry(&["--max-loss", "1000000"])).await;
    assert_eq!(output.status.code(), Some(3), "{}", text(&output.stderr));
    done(&mut daemon, &["stop", "--mirror", "test", "--all", "--yes"]).await;
    for topic in &names {
        wait_in(&mut daemon, topic, 0, "STOPPED").await;
        wait_in(&mut daemon, topic, 1, "STOPPED").await;
    }

    source.start_again(1);
    source.wait_ready().await;
    open.abort().await;
    for (topic, counted) in names.iter().zip(counted) {
        assert_eq!(
            missing(source, destination, topic).await,
            counted,
            "{topic}"
        );
    }
    assert_eq!(missing(source, destination, equal).await, 0);
}

/// For `tests/run full`: a stop waits a long time for an unresponsive source.
mod long {
    use super::*;
    use crate::support::status::{check_time_limit, partition};
    use crate::support::steps::{stop_and_time, wait_mirroring};

    #[tokio::test(flavor = "multi_thread")]
    async fn status_and_metrics_estimate_the_failover_time_and_the_failover_meets_it() {
        // The estimate is for a silent source. A refused connection saves the 2 s of the last probe.
        for (is_silent, limit) in [(true, 14), (false, 12)] {
            let lent = proxied_pair().await;
            let source = lent.source;
            let destination = lent.destination;
            let topic = unique("estimate");
            source.create_topic(&topic, 20, 1, &[]).await;
            let from = source.direct_bootstrap();
            let to = destination.bootstrap();
            let mut daemon = Daemon::start(&config(&from, &to, &[&topic], ""));
            wait_mirroring(&mut [&mut daemon], 20).await;
            let options = ProducerOptions::default().transactional(&topic);
            let open = Producer::new(&from, &options).await;
            open.begin().await;
            open.produce(&topic, 0, &records(1, 3)).await;
            let has_figures = |status: &serde_json::Value| {
                let found = partition(status, &topic, 0).unwrap();
                found["lag_records"] == 0
                    && found["undecided_records"] == 3
                    && found["open_transaction"].is_object()
            };
            let status = daemon.wait_until("figures", has_figures).await;
            let seconds = daemon.metric("truemirror_stop_estimate_seconds", &[]).await;
            assert_eq!(status["mirrors"][0]["stop_estimate_seconds"], seconds);
            assert_eq!(seconds.round(), 14.0);
            assert_eq!(
                daemon.metric_sum("truemirror_undecided_records", &[]).await,
                3.0
            );
            open.abort().await;
            let printed = done(&mut daemon, &dry(&[])).await;
            assert!(printed.contains("about 14 s"), "{printed}");
            match is_silent {
                true => source.pause(1),
                false => source.kill(1),
            }
            let took = stop_and_time(&mut daemon, &topic, 20).await;
            let what = format!("stop with an estimate of {limit} s");
            check_time_limit(Duration::from_secs(limit), &what, took);
        }
    }
}
