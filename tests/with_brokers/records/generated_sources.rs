//! Mirrors randomly generated source topics: batches, transactions, compaction, deleted records and
//! unusual records in any order. Half is written before the daemon starts, and half while it runs
//! and is killed. Consumers of the copy must see exactly the committed records. The brokers are
//! shared, so no test may break them.
//!
//! A seed determines what is written and in which order, but not the daemon's timing. A seed that
//! failed once may therefore need a few runs to fail again.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Write as _;
use std::ops::Range;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaError;
use rdkafka::message::{BorrowedMessage, Headers as _, Message as _};
use rdkafka::util::current_time_millis as now;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use tokio::time::{Instant, sleep};

use crate::eventually;
use crate::support::checker::{CheckOptions, assert_equal};
use crate::support::daemon::{Daemon, config, known, verified};
use crate::support::ends::{ends, wait_for_same_end};
use crate::support::kafka::{KafkaCluster, shared_pair, unique};
use crate::support::producer::{
    CODECS, Producer, ProducerOptions, TestRecord, odd_records, records,
};
use crate::support::status::{is_in, partition, partitions, reason, scaled};
use crate::support::steps::trim;
use crate::support::{HANG, poll_until};

/// Seeds that have failed before. They always run, in addition to the random ones.
const ONCE_FAILED: &[u64] = &[];

/// Topics that one daemon mirrors at the same time.
const GROUP: usize = 10;

/// Long enough that no transaction times out, even on a busy machine.
const TRANSACTION_TIMEOUT_MS: &str = "600000";

const YEAR_MS: i64 = 365 * 86_400_000;

#[tokio::test(flavor = "multi_thread")]
async fn random_sources_are_mirrored_exactly_as_read_committed_consumers_see_them() {
    let first = std::env::var("TRUEMIRROR_SEED")
        .ok()
        .and_then(|seed| seed.parse().ok())
        .unwrap_or_else(|| u64::from(rand::random::<u32>()));
    let seeds: Vec<u64> = (0..scaled(4, 200))
        .map(|at| first.wrapping_add(at))
        .collect();
    for group in ONCE_FAILED.chunks(GROUP).chain(seeds.chunks(GROUP)) {
        run(group).await;
    }
}

/// Mirrors one topic for each seed, all of them by one daemon.
async fn run(seeds: &[u64]) {
    let begin = Instant::now();
    let plans: Vec<Plan> = seeds.iter().map(|seed| Plan::new(*seed)).collect();
    let _told = SeedReporter(&plans);
    let (source, destination) = shared_pair().await;
    // Invert the seed, so that these random numbers differ from those of the first plan.
    let mut dice = Dice::new(!seeds[0]);
    let mut topics = Vec::new();
    for plan in &plans {
        topics.push(Topic::create(source, plan).await);
    }
    let names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();

    for at in order(&mut dice, &plans, |steps| steps / 2) {
        topics[at].step(source).await;
    }
    let from = source.bootstrap();
    let to = destination.bootstrap();
    let mut daemon = Daemon::start(&verified(&config(&from, &to, &names, &settings(&mut dice))));
    // Half of the time, let the daemon catch up first. Otherwise the next records find it lagging.
    if dice.chance(50) {
        arrived(&mut daemon, source, destination, &names).await;
        compare(source, destination, &topics).await;
    }
    let second = order(&mut dice, &plans, |steps| steps - steps / 2);
    let mut kills: Vec<usize> = (0..=dice.roll(3))
        .map(|_| dice.index(second.len()))
        .collect();
    if dice.chance(50) {
        kills[0] = dice.index(5);
    }
    let mut starts_at = 0;
    for (number, at) in second.into_iter().enumerate() {
        if daemon.pid().is_none() && number >= starts_at {
            daemon.start_again();
        }
        let step = topics[at].step(source);
        if daemon.pid().is_none() || !kills.contains(&number) {
            step.await;
            continue;
        }
        let killed = kill_in_between(&mut daemon, destination, &names, &mut dice);
        tokio::join!(step, killed);
        // The daemon never sees the records that the source removes while the daemon is down.
        if dice.chance(50) {
            daemon.kill();
            starts_at = number + 1 + dice.index(40);
        }
    }
    if daemon.pid().is_none() {
        daemon.start_again();
    }

    arrived(&mut daemon, source, destination, &names).await;
    let listed = compare(source, destination, &topics).await;
    let mut compared = 0;
    for topic in &topics {
        // `compare` has already checked that records that only the destination has were committed.
        let missed = daemon.log_lines_with(&["some may have been missed", &topic.name]);
        let options = CheckOptions {
            compacted: topic.plan.kind == Kind::Compacted,
            missed_deletions: !missed.is_empty(),
            ..CheckOptions::default()
        };
        let from = source.direct_bootstrap();
        let to = destination.direct_bootstrap();
        compared += assert_equal(&from, &to, &[&topic.name], &options)
            .await
            .records;
    }
    for topic in topics.iter().filter(|topic| !topic.trimmed) {
        let said = daemon.log_lines_with(&[known("to_offset"), &topic.name]);
        assert!(said.is_empty(), "seed {}: {said:#?}", topic.plan.seed);
    }
    for words in [known("retry_in"), "panicked"] {
        let said = daemon.log_lines_with(&[words]);
        assert!(said.is_empty(), "{said:#?}");
    }
    let ended = daemon.terminate().await;
    assert_eq!(ended.code(), Some(0), "{:#?}", daemon.log());
    for name in &names {
        source.delete_topic(name).await;
        destination.delete_topic(name).await;
    }
    eprintln!(
        "seeds {} to {}: {listed} records as committed, {compared} equal, {} starts, {} gaps, {:?}",
        seeds[0],
        seeds[seeds.len() - 1],
        daemon.log_lines_with(&["---- start"]).len(),
        daemon.log_lines_with(&["removed these offsets"]).len(),
        begin.elapsed()
    );
}

/// Compares what consumers see with the list of committed records. It checks the source too, so
/// that an error in the list is not blamed on the mirror. Returns the number of records.
async fn compare(source: &KafkaCluster, destination: &KafkaCluster, topics: &[Topic<'_>]) -> usize {
    let mut records = 0;
    for topic in topics {
        for (cluster, side, isolation) in [
            (source, "source", "read_committed"),
            (destination, "destination", "read_committed"),
            (destination, "destination", "read_uncommitted"),
        ] {
            let (start, seen) = read(cluster, &topic.name, isolation).await;
            let difference = topic.difference(start, &seen);
            assert!(
                difference.is_none(),
                "seed {}, {} ({side}, {isolation}, from {start}): {}",
                topic.plan.seed,
                topic.name,
                difference.unwrap_or_default()
            );
            records += seen.len();
        }
    }
    records / 3
}

/// Interleaves the steps of all topics randomly, as a list of topic indexes. `share` says how many
/// steps of each topic to take.
fn order(dice: &mut Dice, plans: &[Plan], share: impl Fn(usize) -> usize) -> Vec<usize> {
    let mut left: Vec<usize> = plans.iter().map(|plan| share(plan.steps.len())).collect();
    let mut order = Vec::new();
    while left.iter().any(|left| *left > 0) {
        let at = dice.index(left.len());
        if left[at] > 0 {
            left[at] -= 1;
            order.push(at);
        }
    }
    order
}

/// How a daemon fetches and appends.
fn settings(dice: &mut Dice) -> String {
    format!(
        "[mirror.fetch]\npartition_max_bytes = \"{}\"\n[mirror.append]\nacks = {}\nmax_in_flight = {}\n",
        dice.any(&["1MiB", "256KiB", "16KiB"]),
        dice.any(&["1", "\"all\""]),
        dice.any(&[5, 5, 2, 1]),
    )
}

/// Kills and restarts the daemon after a random delay, or as soon as it has appended something.
/// Sometimes it does so twice.
async fn kill_in_between(
    daemon: &mut Daemon,
    destination: &KafkaCluster,
    topics: &[&str],
    dice: &mut Dice,
) {
    for _ in 0..=dice.roll(2) {
        let topic = dice.any(topics);
        let before = dice.chance(50).then(|| log_bytes(destination, topic));
        for _ in 0..dice.roll(200) {
            if before.is_some_and(|before| log_bytes(destination, topic) != before) {
                break;
            }
            sleep(Duration::from_millis(dice.roll(20))).await;
        }
        daemon.kill();
        daemon.start_again();
    }
}

/// Returns the size of partition 0's log on the first broker, or 0 if there is none.
fn log_bytes(cluster: &KafkaCluster, topic: &str) -> u64 {
    let directory = cluster.broker_log_dir(1).join(format!("{topic}-0"));
    let files = std::fs::read_dir(directory).into_iter().flatten().flatten();
    files
        .filter(|file| file.path().extension().is_some_and(|found| found == "log"))
        .filter_map(|file| file.metadata().ok())
        .map(|file| file.len())
        .sum()
}

/// Waits until everything is at the destination. Nothing may be FAILED.
async fn arrived(
    daemon: &mut Daemon,
    source: &KafkaCluster,
    destination: &KafkaCluster,
    topics: &[&str],
) {
    let failed = |status: &serde_json::Value| {
        partitions(status)
            .iter()
            .any(|one| one["state"] == "FAILED")
    };
    let status = daemon
        .wait_until("all MIRRORING without lag", |status| {
            failed(status)
                || topics.iter().all(|topic| {
                    is_in(status, topic, 0, "MIRRORING")
                        && partition(status, topic, 0).is_some_and(|one| one["lag_records"] == 0)
                })
        })
        .await;
    let reasons: Vec<_> = topics
        .iter()
        .filter(|topic| is_in(&status, topic, 0, "FAILED"))
        .map(|topic| format!("{topic}: {}", reason(&status, topic, 0)))
        .collect();
    assert!(reasons.is_empty(), "FAILED:\n  {}", reasons.join("\n  "));
    let from = source.direct_bootstrap();
    let to = destination.direct_bootstrap();
    // The marker is written after the response to a commit. Until then the records are not visible.
    for topic in topics {
        eventually!(
            "all is decided",
            [
                stable = ends(&from, topic, "read_committed").await[&0].1,
                end = ends(&from, topic, "read_uncommitted").await[&0].1
            ],
            stable == end
        );
    }
    wait_for_same_end(&from, &to, topics).await;
}

// ---- plans

/// xorshift64*: a small seeded generator whose output is the same on every platform and version.
#[derive(Debug)]
struct Dice(u64);

impl Dice {
    fn new(seed: u64) -> Self {
        let mut dice = Self(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1);
        dice.next();
        dice
    }

    fn next(&mut self) -> u64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        self.0.wrapping_mul(0x2545_F491_4F6C_DD1D) >> 31
    }

    fn roll(&mut self, sides: u64) -> u64 {
        self.next() % sides
    }

    fn chance(&mut self, percent: u64) -> bool {
        self.roll(100) < percent
    }

    fn index(&mut self, len: usize) -> usize {
        self.roll(len as u64) as usize
    }

    fn any<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.index(of.len())]
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Plain,
    Compacted,
    LogAppendTime,
}

/// The kind of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum What {
    Batches,
    Idempotent,
    Committed,
    Aborted,
    /// Two transactions at once, with plain records among them.
    Interleaved,
    /// Many small transactions.
    Burst,
    /// Thousands of records that nobody sees.
    LargeAborted,
    Trim,
    /// Records of which the first are removed at once: before they are copied, if the daemon is
    /// down or slow.
    Removed,
    /// All that is there has been cleaned by key.
    Clean,
}

/// One step of a plan. It has its own seed, so that it does not depend on the timing of other
/// steps.
#[derive(Debug, Clone, Copy)]
struct Step {
    what: What,
    codec: &'static str,
    per_batch: usize,
    seed: u64,
}

/// Everything that a seed determines about a topic.
#[derive(Debug)]
struct Plan {
    seed: u64,
    kind: Kind,
    configs: Vec<(&'static str, &'static str)>,
    steps: Vec<Step>,
}

impl Plan {
    fn new(seed: u64) -> Self {
        use What::{
            Aborted, Batches, Burst, Clean, Committed, Idempotent, Interleaved, LargeAborted,
            Removed, Trim,
        };
        let mut dice = Dice::new(seed);
        let kind = dice.any(&[
            Kind::Plain,
            Kind::Plain,
            Kind::Compacted,
            Kind::Compacted,
            Kind::LogAppendTime,
        ]);
        let end_of_time = "9223372036854775807";
        let mut configs = vec![
            ("message.timestamp.after.max.ms", end_of_time),
            ("message.timestamp.before.max.ms", end_of_time),
        ];
        match kind {
            // Many segments, of which a trim removes some.
            Kind::Plain if dice.chance(50) => configs.push(("segment.ms", "100")),
            Kind::Plain => {}
            Kind::Compacted => configs.extend([
                ("cleanup.policy", "compact,delete"),
                ("segment.ms", "100"),
                ("min.cleanable.dirty.ratio", "0"),
                ("min.compaction.lag.ms", "0"),
                ("delete.retention.ms", dice.any(&["0", "60000"])),
            ]),
            Kind::LogAppendTime => configs.push(("message.timestamp.type", "LogAppendTime")),
        }
        let mut bag = vec![
            Batches,
            Batches,
            Batches,
            Batches,
            Idempotent,
            Idempotent,
            Idempotent,
            Committed,
            Committed,
            Committed,
            Aborted,
            Aborted,
            Aborted,
            Interleaved,
            Interleaved,
            Interleaved,
            Burst,
            Burst,
            LargeAborted,
            Trim,
            Removed,
        ];
        if kind == Kind::Compacted {
            bag.extend([Clean; 5]);
        }
        let steps = (0..6 + dice.roll(9)).map(|_| Step {
            what: dice.any(&bag),
            codec: dice.any(&CODECS),
            per_batch: dice.any(&[1, 2, 7, 50, 10_000]),
            seed: dice.next(),
        });
        Self {
            seed,
            kind,
            configs,
            steps: steps.collect(),
        }
    }
}

/// Prints how to reproduce the run if the test fails.
struct SeedReporter<'a>(&'a [Plan]);

impl Drop for SeedReporter<'_> {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        let mut words = format!("TRUEMIRROR_SEED={} repeats these:\n", self.0[0].seed);
        for plan in self.0 {
            let steps = plan
                .steps
                .iter()
                .map(|step| format!("{:?}/{}/{}", step.what, step.codec, step.per_batch));
            let steps: Vec<_> = steps.collect();
            let _writes_to_memory = writeln!(
                words,
                "  seed {}: {:?} {:?}: {}",
                plan.seed,
                plan.kind,
                &plan.configs[2..],
                steps.join(", ")
            );
        }
        eprintln!("{words}");
    }
}

// ---- sources

/// One topic of the source, and what was committed to it.
#[derive(Debug)]
struct Topic<'p> {
    plan: &'p Plan,
    name: String,
    done: usize,
    /// By offset, from the delivery reports; without a timestamp where the broker gives it.
    committed: BTreeMap<i64, TestRecord>,
    /// The latest timestamp that was written.
    latest: i64,
    trimmed: bool,
}

impl<'p> Topic<'p> {
    async fn create(source: &KafkaCluster, plan: &'p Plan) -> Self {
        let name = unique(&format!("seed{}", plan.seed));
        source.create_topic(&name, 1, 1, &plan.configs).await;
        Self {
            plan,
            name,
            done: 0,
            committed: BTreeMap::new(),
            latest: 0,
            trimmed: false,
        }
    }

    /// Does the next step of the plan.
    async fn step(&mut self, source: &KafkaCluster) {
        let step = self.plan.steps[self.done];
        self.done += 1;
        let dice = &mut Dice::new(step.seed);
        let count = 1 + dice.index(if step.per_batch == 1 { 40 } else { 200 });
        match step.what {
            What::Batches | What::Idempotent | What::Removed => {
                let before = self.stable_part(source).await.1;
                let mut options = options(dice, step);
                options.idempotent = step.what == What::Idempotent;
                let producer = Producer::new(&source.direct_bootstrap(), &options).await;
                for _ in 0..=dice.roll(3) {
                    let records = self.content(dice, count);
                    self.write(&producer, records).await;
                }
                if step.what == What::Removed {
                    let end = self.stable_part(source).await.1;
                    self.trim_within(source, before..end, dice).await;
                }
            }
            What::Committed | What::Aborted => {
                let producer = self
                    .transactional(source, dice, step, &["a", "b", "c"])
                    .await;
                producer.begin().await;
                let mut written = Vec::new();
                for _ in 0..=dice.roll(3) {
                    let records = self.content(dice, count);
                    written.extend(self.send(&producer, records).await);
                }
                self.decide(&producer, written, step.what == What::Committed)
                    .await;
            }
            What::Interleaved => self.interleaved(source, dice, step).await,
            What::Burst => {
                let producer = self.transactional(source, dice, step, &["a", "b"]).await;
                for _ in 0..5 + dice.roll(26) {
                    producer.begin().await;
                    let count = 1 + dice.index(3);
                    let records = self.content(dice, count);
                    let written = self.send(&producer, records).await;
                    self.decide(&producer, written, dice.chance(70)).await;
                }
            }
            What::LargeAborted => {
                let step = Step {
                    per_batch: step.per_batch.max(20),
                    ..step
                };
                let producer = self.transactional(source, dice, step, &["a", "b"]).await;
                producer.begin().await;
                let count = 2_000 + dice.index(3_000);
                let records = self.content(dice, count);
                let written = self.send(&producer, records).await;
                self.decide(&producer, written, false).await;
            }
            What::Trim => self.trim(source, dice).await,
            What::Clean => self.clean(source).await,
        }
    }

    /// Two producers whose transactions overlap, and a third one without any.
    async fn interleaved(&mut self, source: &KafkaCluster, dice: &mut Dice, step: Step) {
        let plain = Producer::new(&source.direct_bootstrap(), &options(dice, step)).await;
        let mut open: Vec<(Producer, Vec<(i64, TestRecord)>)> = Vec::new();
        for ids in [["a", "b"], ["c", "d"]] {
            let codec = dice.any(&CODECS);
            let step = Step { codec, ..step };
            let producer = self.transactional(source, dice, step, &ids).await;
            producer.begin().await;
            open.push((producer, Vec::new()));
        }
        while !open.is_empty() {
            let at = dice.index(open.len());
            let count = 1 + dice.index(20);
            match dice.roll(20) {
                0..5 => {
                    let (producer, written) = open.swap_remove(at);
                    self.decide(&producer, written, dice.chance(50)).await;
                    if dice.chance(30) {
                        producer.begin().await;
                        open.push((producer, Vec::new()));
                    }
                }
                5..9 => {
                    let records = self.content(dice, count);
                    self.write(&plain, records).await;
                }
                9 => self.trim(source, dice).await,
                _ => {
                    let records = self.content(dice, count);
                    let written = self.send(&open[at].0, records).await;
                    open[at].1.extend(written);
                }
            }
        }
    }

    /// Deletes the records below a random offset, at most up to the last stable offset.
    async fn trim(&mut self, source: &KafkaCluster, dice: &mut Dice) {
        let (start, stable) = self.stable_part(source).await;
        let width = stable - start;
        let width = if dice.chance(75) { width / 3 } else { width };
        self.trim_within(source, start..start + width, dice).await;
    }

    /// Deletes the records below a random offset in this range, and at least one record.
    async fn trim_within(&mut self, source: &KafkaCluster, range: Range<i64>, dice: &mut Dice) {
        let width = range.end - range.start;
        if width > 0 {
            let offset = range.start + 1 + dice.roll(width as u64) as i64;
            trim(source, &self.name, offset).await;
            self.trimmed = true;
        }
    }

    /// Returns the source's log start offset and last stable offset.
    async fn stable_part(&self, source: &KafkaCluster) -> (i64, i64) {
        ends(&source.direct_bootstrap(), &self.name, "read_committed").await[&0]
    }

    /// Writes until the cleaner has been over all that is there now: segments roll by time, but
    /// only on an append.
    async fn clean(&mut self, source: &KafkaCluster) {
        let wanted = self.stable_part(source).await.1;
        let leader = source.leader_of(&self.name, 0).await;
        let file = source
            .broker_log_dir(leader)
            .join("cleaner-offset-checkpoint");
        let line = format!("{} 0 ", self.name);
        let options = ProducerOptions::default();
        let producer = Producer::new(&source.direct_bootstrap(), &options).await;
        poll_until("the cleaner", async || {
            let record = TestRecord {
                timestamp: Some(self.latest.max(now()) + 200),
                ..TestRecord::new("k2", "rolls")
            };
            self.write(&producer, vec![record]).await;
            let text = std::fs::read_to_string(&file).unwrap_or_default();
            let cleaned = text.lines().find_map(|found| found.strip_prefix(&line));
            let cleaned = cleaned.and_then(|offset| offset.parse::<i64>().ok());
            if cleaned.is_some_and(|offset| offset >= wanted) {
                Ok(())
            } else {
                Err(format!("cleaned up to {cleaned:?}, not {wanted}"))
            }
        })
        .await;
    }

    /// Records of all sorts for this kind of topic.
    fn content(&self, dice: &mut Dice, count: usize) -> Vec<TestRecord> {
        let mut all = records(dice.next(), count);
        if dice.chance(10) {
            let odd = odd_records(dice.next());
            let at = dice.index(count + 1);
            all.splice(at..at, odd);
        }
        if dice.chance(10) {
            let at = dice.index(all.len());
            all[at].value = Some(large(dice));
        }
        let ages = dice.roll(8);
        for record in &mut all {
            match dice.roll(30) {
                0 => record.key = None,
                1 => record.key = Some(Vec::new()),
                2 | 3 => record.value = None,
                4 => record.value = Some(Vec::new()),
                _ => {}
            }
            if self.plan.kind == Kind::Compacted {
                let key = match dice.roll(12) {
                    0 => String::new(),
                    1 => format!("rare {}", dice.roll(200)),
                    key => format!("k{key}"),
                };
                record.key = Some(key.into_bytes());
            }
            let age = if ages == 3 { dice.roll(3) } else { ages };
            record.timestamp = match age {
                _ if self.plan.kind == Kind::LogAppendTime => None,
                0 => Some(1 + dice.roll(1_000_000_000_000) as i64),
                1 => Some(now() + YEAR_MS + dice.roll(1_000) as i64),
                _ => Some(now() - dice.roll(100) as i64),
            };
        }
        all
    }

    /// Writes records outside of a transaction.
    async fn write(&mut self, producer: &Producer, records: Vec<TestRecord>) {
        let written = self.send(producer, records).await;
        self.committed.extend(written);
    }

    /// Writes records, and returns them with their offsets.
    async fn send(
        &mut self,
        producer: &Producer,
        records: Vec<TestRecord>,
    ) -> Vec<(i64, TestRecord)> {
        let times = records.iter().filter_map(|record| record.timestamp);
        self.latest = times.fold(self.latest, i64::max);
        let offsets = producer.produce(&self.name, 0, &records).await;
        offsets.into_iter().zip(records).collect()
    }

    /// Ends the transaction in which `written` was written.
    async fn decide(
        &mut self,
        producer: &Producer,
        written: Vec<(i64, TestRecord)>,
        commits: bool,
    ) {
        if commits {
            producer.commit().await;
            self.committed.extend(written);
        } else {
            producer.abort().await;
        }
    }

    /// A transactional producer with one of these ids; the id's previous producer has finished.
    async fn transactional(
        &self,
        source: &KafkaCluster,
        dice: &mut Dice,
        step: Step,
        ids: &[&str],
    ) -> Producer {
        let id = format!("{}-{}", self.name, dice.any(ids));
        let mut options = options(dice, step).transactional(&id);
        let timeout = ("transaction.timeout.ms", TRANSACTION_TIMEOUT_MS);
        options.extra.push((timeout.0.into(), timeout.1.into()));
        Producer::new(&source.direct_bootstrap(), &options).await
    }

    /// Describes the first difference between what a consumer saw and what was committed.
    fn difference(&self, start: i64, seen: &[(i64, TestRecord)]) -> Option<String> {
        let mut last: HashMap<_, i64> = HashMap::new();
        if self.plan.kind == Kind::Compacted {
            let keys = self.committed.iter();
            last.extend(keys.map(|(offset, record)| (&record.key, *offset)));
        }
        let may_be_gone = |offset: i64, record: &TestRecord| {
            last.get(&record.key)
                .is_some_and(|last| *last > offset || record.value.is_none())
        };
        let mut seen = seen.iter().peekable();
        for (offset, wanted) in self.committed.range(start..) {
            if let Some((other, found)) = seen.peek()
                && other < offset
            {
                return Some(format!("offset {other}: {} too much", words(found)));
            }
            match seen.next_if(|(other, _)| other == offset) {
                None if may_be_gone(*offset, wanted) => {}
                None => return Some(format!("offset {offset}: {} missing", words(wanted))),
                Some((_, found)) if same(wanted, found) => {}
                Some((_, found)) => {
                    return Some(format!(
                        "offset {offset}:\n  {} instead of\n  {}",
                        words(found),
                        words(wanted)
                    ));
                }
            }
        }
        let (offset, found) = seen.next()?;
        Some(format!("offset {offset}: {} too much", words(found)))
    }
}

/// How a step's producer writes.
fn options(dice: &mut Dice, step: Step) -> ProducerOptions {
    ProducerOptions {
        codec: step.codec,
        linger: Duration::from_millis(dice.any(&[0, 5, 50])),
        batch_num_messages: step.per_batch,
        ..ProducerOptions::default()
    }
}

/// A value that nearly fills a batch of its own.
fn large(dice: &mut Dice) -> Vec<u8> {
    let len = 1_000 + dice.index(900_000);
    if dice.chance(50) {
        return vec![dice.next() as u8; len];
    }
    let words = (0..=len / 4).flat_map(|_| (dice.next() as u32).to_be_bytes());
    words.take(len).collect()
}

fn same(wanted: &TestRecord, found: &TestRecord) -> bool {
    let times = wanted.timestamp.is_none() || wanted.timestamp == found.timestamp;
    times
        && wanted.key == found.key
        && wanted.value == found.value
        && wanted.headers == found.headers
}

fn words(record: &TestRecord) -> String {
    let short = |bytes: &Option<Vec<u8>>| match bytes {
        None => "null".to_owned(),
        Some(bytes) => format!(
            "\"{}\" ({} bytes)",
            bytes[..bytes.len().min(30)].escape_ascii(),
            bytes.len()
        ),
    };
    let headers = record
        .headers
        .iter()
        .map(|(name, value)| format!("{name:?}={}", short(value)));
    format!(
        "time {:?}, key {}, value {}, headers [{}]",
        record.timestamp,
        short(&record.key),
        short(&record.value),
        headers.collect::<Vec<_>>().join(", ")
    )
}

// ---- reading

/// Where the log starts, and all that a consumer sees of partition 0.
async fn read(
    cluster: &KafkaCluster,
    topic: &str,
    isolation: &'static str,
) -> (i64, Vec<(i64, TestRecord)>) {
    let bootstrap = cluster.direct_bootstrap();
    let (start, _) = ends(&bootstrap, topic, isolation).await[&0];
    let topic = topic.to_owned();
    let seen = tokio::task::spawn_blocking(move || {
        let consumer: BaseConsumer = ClientConfig::new()
            .set("fetch.wait.max.ms", "50")
            .set("bootstrap.servers", &bootstrap)
            .set("group.id", "the-list-commits-nothing")
            .set("enable.auto.commit", "false")
            .set("enable.partition.eof", "true")
            .set("auto.offset.reset", "error")
            .set("isolation.level", isolation)
            .set("check.crcs", "true")
            .set("fetch.message.max.bytes", "8000000")
            .create()
            .unwrap();
        let mut assignment = TopicPartitionList::new();
        assignment
            .add_partition_offset(&topic, 0, Offset::Offset(start))
            .unwrap();
        consumer.assign(&assignment).unwrap();
        let end = Instant::now() + HANG;
        let mut seen = Vec::new();
        loop {
            assert!(Instant::now() < end, "{topic} not read within {HANG:?}");
            match consumer.poll(Duration::from_millis(200)) {
                Some(Ok(message)) => seen.push((message.offset(), record_of(&message))),
                Some(Err(KafkaError::PartitionEOF(_))) => return seen,
                // The broker is briefly unavailable. The deadline limits the retries.
                Some(Err(_)) | None => {}
            }
        }
    });
    (start, seen.await.unwrap())
}

fn record_of(message: &BorrowedMessage<'_>) -> TestRecord {
    let headers = message.headers().map(|headers| {
        let headers = headers.iter();
        headers
            .map(|header| (header.key.to_owned(), header.value.map(<[u8]>::to_vec)))
            .collect()
    });
    TestRecord {
        key: message.key().map(<[u8]>::to_vec),
        value: message.payload().map(<[u8]>::to_vec),
        headers: headers.unwrap_or_default(),
        timestamp: message.timestamp().to_millis(),
    }
}
