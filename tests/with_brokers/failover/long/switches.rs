//! Runs several planned switches in a row between two three-broker clusters with TLS, under load,
//! and with only the ACLs that `check --grants` prints. librdkafka clients and a Kafka Streams
//! application verify that no record is lost or processed twice.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use regex::Regex;
use tokio::time::Instant;

use super::applications::{Applications, GROUPS, Memory, PARTITIONS, TOPIC, key};
use super::pair::{Pair, java_login};
use super::{Log, Site, three_brokers};
use crate::eventually;
use crate::security::connections::{password, tls};
use crate::support::checker::{CheckOptions, assert_equal, read_all};
use crate::support::ends::wait_for_same_end;
use crate::support::groups::commit;
use crate::support::kafka::ClusterOptions;
use crate::support::operate::check;
use crate::support::poll_until;
use crate::support::producer::TestRecord;
use crate::support::security::{PASSWORD, TestCa, add_scram_user, with_tls};
use crate::support::segments::batches;
use crate::support::shell::paste_as_super_user;
use crate::support::status::scaled;
use crate::support::steps::{all_ends, produce};
use crate::support::streams::{APPLICATION, CHANGELOG, Count};

/// The output of the Streams application.
const COUNTS: &str = "counts";
const PROFILES: &str = "profiles";

/// Name and partitions of the topics that keep all records, and of the compacted topics.
const PLAIN: [(&str, i32); 2] = [(TOPIC, PARTITIONS), (COUNTS, 1)];
const COMPACTED: [(&str, i32); 2] = [(CHANGELOG, PARTITIONS), (PROFILES, 1)];

/// The applications, and their history on both clusters.
struct Work {
    memory: Arc<Memory>,
    streams: Count,
    /// The size of each batch that a client wrote to a plain topic, by topic, partition and first
    /// offset.
    written: BTreeMap<(&'static str, i32, i64), usize>,
}

impl Work {
    /// Starts all clients, and waits until each has made progress. Returns the producers and the
    /// consumers.
    async fn start(&mut self, site: &Site, round: usize) -> [Applications; 2] {
        let counted = site.offsets(APPLICATION).await;
        let bootstrap = site.kafka.application_bootstrap();
        self.streams.start(&bootstrap).await;
        let started = [Applications::producers, Applications::consumers]
            .map(|start| start(&site.client(), &self.memory));
        // The cleaner removes the older values of the second key.
        let own = format!("round {round}");
        let profiles = [&*own, "latest", "latest"].map(|key| TestRecord::new(key, &own));
        produce(&site.kafka, PROFILES, 0, &profiles).await;
        self.memory.progress().await;
        poll_until("the Streams application commits", async || {
            self.streams.assert_alive();
            let now = site.offsets(APPLICATION).await;
            let goes_on = now.len() == PARTITIONS as usize && now != counted;
            goes_on.then_some(()).ok_or_else(|| format!("{now:?}"))
        })
        .await;
        started
    }

    /// Notes the batches from these offsets on, which are the work of this cluster's clients.
    async fn note_written(&mut self, site: &Site, starts: &[BTreeMap<i32, i64>]) {
        for ((topic, _), starts) in PLAIN.into_iter().zip(starts) {
            for (&partition, &start) in starts {
                let all = batches(&site.kafka, topic, partition).await.into_iter();
                let new = all.filter(|batch| batch.base_offset >= start);
                let sizes = new.map(|batch| ((topic, partition, batch.base_offset), batch.bytes));
                self.written.extend(sizes);
            }
        }
    }
}

async fn plain_ends(site: &Site) -> Vec<BTreeMap<i32, i64>> {
    let mut ends = Vec::new();
    for (topic, _) in PLAIN {
        ends.push(all_ends(&site.kafka, topic).await);
    }
    ends
}

async fn topic_ids(pair: &Pair) -> BTreeSet<uuid::Uuid> {
    let mut ids = BTreeSet::new();
    for (topic, _) in PLAIN.into_iter().chain(COMPACTED) {
        for site in [&pair.active, &pair.passive] {
            ids.insert(site.topic_id(topic).await);
        }
    }
    ids
}

/// Clients join within a second, and the transaction of a dead client ends soon.
fn options(name: &str, test_ca: &TestCa) -> ClusterOptions {
    let mut options = ClusterOptions {
        kafka_version: "4.4.0".into(),
        ..three_brokers(name)
    };
    for (key, value) in [
        ("group.consumer.min.heartbeat.interval.ms", "500"),
        ("group.consumer.heartbeat.interval.ms", "500"),
        ("group.streams.min.heartbeat.interval.ms", "500"),
        ("group.streams.heartbeat.interval.ms", "500"),
        ("group.streams.min.session.timeout.ms", "10000"),
        ("group.streams.session.timeout.ms", "10000"),
        ("group.streams.initial.rebalance.delay.ms", "0"),
        (
            "transaction.abort.timed.out.transaction.cleanup.interval.ms",
            "1000",
        ),
    ] {
        options = options.with(key, value);
    }
    with_tls(
        options,
        &test_ca.issue("broker", &["127.0.0.1", "localhost"]),
    )
}

/// Creates the topics, grants the ACLs that `check` prints, and starts both mirrors.
async fn prepare(pair: &mut Pair, test_ca: &TestCa) {
    let eu = &pair.active.kafka;
    let us = &pair.passive.kafka;
    for cluster in [eu, us] {
        add_scram_user(cluster, "mirror", PASSWORD).await;
    }
    let compacted = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "5000"),
        ("min.cleanable.dirty.ratio", "0.01"),
    ];
    let mut names = Vec::new();
    let mut partitions = 0;
    for (topics, configs) in [(PLAIN, &[][..]), (COMPACTED, &compacted[..])] {
        for (topic, count) in topics {
            eu.create_topic(topic, count, 3, configs).await;
            names.push(topic);
            partitions += count as usize;
        }
    }
    let starts: Vec<_> = (0..PARTITIONS).map(|index| (TOPIC, index, 0)).collect();
    for (group, _) in GROUPS {
        commit(eu, group, &starts, "").await;
    }
    let login = tls(test_ca) + &password("SCRAM-SHA-512", test_ca);
    let files = pair.files(&names, &format!("protocol = \"SASL_SSL\"\n{login}"));
    let mut script = String::new();
    for text in &files {
        let file = test_ca.directory().join("truemirror.toml");
        std::fs::write(&file, text).unwrap();
        let (code, printed) = check(&file, &["--grants", "--for", "switch"]).await;
        assert_eq!(code, Some(0), "{printed}");
        // Skip duplicates: each command starts a JVM, and both files need many of the same ACLs.
        for line in printed.lines().map(|line| format!("{line}\n")) {
            if line.starts_with("kafka-acls.sh ") && !script.contains(&line) {
                script += &line;
            }
        }
    }
    eprint!("{script}");
    paste_as_super_user(&script, &[eu, us]).await;
    pair.mirror(&files, partitions).await;
}

/// Stops the consumers and switches. The producers and the Streams application write until the
/// write fence denies them.
async fn switch_under_load(pair: &mut Pair, work: &mut Work, round: usize) {
    let begun = Instant::now();
    let starts = plain_ends(&pair.active).await;
    let [producers, consumers] = work.start(&pair.active, round).await;
    pair.wait_mirroring().await;
    consumers.end().await;
    producers.end_at_error();
    let worked = begun.elapsed();
    let succeeds = pair.switch(&[]).await.succeeds().await;
    assert!(succeeds, "switch {round}");
    let switched = begun.elapsed();
    let ((), errors) = tokio::join!(producers.end(), work.streams.close());
    work.note_written(&pair.active, &starts).await;
    for (group, _) in GROUPS {
        let copied = pair.passive.offsets(group).await;
        assert_eq!(copied, pair.active.offsets(group).await, "{group}");
    }
    pair.turn();
    eprintln!(
        "switch {round}: clients worked until {worked:.1?}, switched at {switched:.1?}, clients gone at {:.1?}; Streams: {errors:?}",
        begun.elapsed()
    );
}

/// Lets the applications work on the last cluster until they have handled every record.
async fn finish(pair: &mut Pair, work: &mut Work, round: usize) {
    let active = &pair.active;
    let starts = plain_ends(active).await;
    let [producers, consumers] = work.start(active, round).await;
    producers.end().await;
    let records = active.log(TOPIC).await.len();
    eventually!(
        "every record is read and counted",
        [
            counts = read_all(&active.kafka.direct_bootstrap(), COUNTS, "read_committed").await,
            read = work.memory.read.lock().unwrap(),
            found = [
                counts.len(),
                read[GROUPS[0].0].len(),
                read[GROUPS[1].0].len(),
            ]
        ],
        found.iter().all(|found| *found >= records)
    );
    consumers.end().await;
    assert_eq!(work.streams.close().await, [""; 0]);
    work.note_written(active, &starts).await;
}

async fn assert_equal_clusters(pair: &Pair) {
    let from = pair.active.kafka.direct_bootstrap();
    let to = pair.passive.kafka.direct_bootstrap();
    let all: Vec<&str> = PLAIN
        .iter()
        .chain(&COMPACTED)
        .map(|(topic, _)| *topic)
        .collect();
    wait_for_same_end(&from, &to, &all).await;
    // Each cluster keeps the aborted records of its own clients.
    for (topic, _) in PLAIN {
        let read = async |cluster: &str| -> BTreeSet<String> {
            read_all(cluster, topic, "read_committed")
                .await
                .into_iter()
                .collect()
        };
        let wanted = read(&from).await;
        let found = read(&to).await;
        assert_eq!(&wanted ^ &found, BTreeSet::new(), "{topic}");
    }
    let compacted = CheckOptions {
        compacted: true,
        log_start: false,
        ..CheckOptions::default()
    };
    assert_equal(&from, &to, &[PROFILES], &compacted).await;
}

fn assert_each_record_once(log: &Log, memory: &Memory) {
    let kept: BTreeSet<usize> = log.values().copied().collect();
    assert_eq!(kept.len(), log.len(), "a record is in the log twice");
    let acknowledged = memory.acknowledged.lock().unwrap();
    let acknowledged: BTreeSet<usize> = acknowledged.values().flatten().copied().collect();
    assert_eq!(&acknowledged - &kept, BTreeSet::new(), "lost");
    for (group, read) in memory.read.lock().unwrap().iter() {
        assert_eq!(read ^ &kept, BTreeSet::new(), "skipped by {group}");
    }
    assert_eq!(*memory.repeated.lock().unwrap(), [], "read twice");
}

/// The output has the counts 1, 2, 3 … of each key once. Returns its offsets.
async fn assert_exact_counts(active: &Site, log: &Log) -> BTreeSet<i64> {
    let mut wanted: BTreeMap<String, usize> = BTreeMap::new();
    for (&(partition, _), &number) in log {
        *wanted.entry(key(partition, number)).or_default() += 1;
    }
    let record = Regex::new(r#"^0: offset (\d+),.*key "(.+)", value "count (\d+)\.""#).unwrap();
    let mut output: BTreeMap<i64, (String, usize)> = BTreeMap::new();
    for line in read_all(&active.kafka.direct_bootstrap(), COUNTS, "read_committed").await {
        let found = record.captures(&line).unwrap_or_else(|| panic!("{line}"));
        let count = (found[2].to_owned(), found[3].parse().unwrap());
        output.insert(found[1].parse().unwrap(), count);
    }
    let mut counted: BTreeMap<String, usize> = BTreeMap::new();
    for (offset, (key, count)) in &output {
        let before = counted.insert(key.clone(), *count).unwrap_or(0);
        assert_eq!(*count, before + 1, "key {key} at offset {offset}");
    }
    assert_eq!(counted, wanted);
    output.into_keys().collect()
}

/// Both mirrors together have copied the committed batches of the plain topics once.
async fn assert_only_new_bytes(pair: &mut Pair, work: &Work, log: &Log, counts: &BTreeSet<i64>) {
    let is_committed = |&(topic, partition, offset): &(&str, i32, i64)| match topic {
        COUNTS => counts.contains(&offset),
        _ => log.contains_key(&(partition, offset)),
    };
    let committed = work.written.iter().filter(|(place, _)| is_committed(place));
    let new = committed.map(|(_, bytes)| bytes).sum::<usize>() as f64;
    let mut copied = 0.0;
    for site in [&mut pair.active, &mut pair.passive] {
        for (topic, _) in PLAIN {
            let name = "truemirror_bytes_mirrored_total";
            copied += site.daemon().metric_sum(name, &[("topic", topic)]).await;
        }
    }
    let figures = format!("{copied} bytes copied for {new} new bytes");
    eprintln!(
        "{} records, each read and counted once; {figures}",
        log.len()
    );
    // Joined batches have fewer headers. Far fewer bytes would mean that a counter has started
    // again.
    assert!((new * 0.25..=new * 1.02).contains(&copied), "{figures}");
}

#[tokio::test(flavor = "multi_thread")]
async fn switches_in_a_row_lose_no_record_and_repeat_none() {
    let switches: usize = scaled(2, 20);
    let test_ca = TestCa::new("switches");
    let mut pair = Pair::clusters(|name| options(name, &test_ca), "SASL_SSL").await;
    let login = java_login();
    let mut settings: Vec<&str> = login.iter().map(String::as_str).collect();
    settings.push("commit.interval.ms=300");
    let mut work = Work {
        memory: Arc::default(),
        streams: Count::launch(TOPIC, COUNTS, &settings).await,
        written: BTreeMap::new(),
    };
    Box::pin(prepare(&mut pair, &test_ca)).await;
    let ids = topic_ids(&pair).await;
    for round in 1..=switches {
        let part = async |pair: &mut Pair| switch_under_load(pair, &mut work, round).await;
        pair.explained(&format!("switch {round}"), part).await;
    }
    let judge = async |pair: &mut Pair| {
        finish(pair, &mut work, switches + 1).await;
        assert_equal_clusters(pair).await;
        let log = pair.active.log(TOPIC).await;
        assert_each_record_once(&log, &work.memory);
        let counts = assert_exact_counts(&pair.active, &log).await;
        let bootstrap = pair.active.kafka.direct_bootstrap();
        let profiles = read_all(&bootstrap, PROFILES, "read_committed").await;
        let own = profiles.iter().filter(|line| line.contains("key \"round "));
        assert_eq!(own.count(), switches + 1, "{profiles:#?}");
        assert_eq!(topic_ids(pair).await, ids, "a topic was deleted");
        assert_only_new_bytes(pair, &work, &log, &counts).await;
    };
    pair.explained("after the last switch", judge).await;
}
