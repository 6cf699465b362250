//! The workload of the long failover tests: a plain producer, a transactional producer and two
//! consumer groups, all using librdkafka. They track every record that they write or read, so that
//! a test can find lost, skipped and repeated records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{FutureProducer, FutureRecord, Producer};
use rdkafka::{ClientConfig, Message};

use crate::eventually;

pub(super) const TOPIC: &str = "orders";
pub(super) const PARTITIONS: i32 = 3;

/// Name and protocol of each group.
pub(super) const GROUPS: [(&str, &str); 2] = [("billing", "classic"), ("shipping", "consumer")];

/// The records that a producer writes at a time.
const ROUND: usize = 15;

/// The request timeout, after which a client gives up on a dead cluster.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The key of a record. Each key belongs to one partition.
pub(super) fn key(partition: i32, number: usize) -> String {
    format!("{partition}-{}", number % 7)
}

/// The history of the applications on all clusters. Each record has a value of its own:
/// `record NUMBER`.
#[derive(Debug, Default)]
pub(super) struct Memory {
    next: AtomicUsize,
    /// The numbers of acknowledged records, by whether a transaction wrote them.
    pub(super) acknowledged: Mutex<BTreeMap<bool, BTreeSet<usize>>>,
    /// The numbers of the records that each group has read.
    pub(super) read: Mutex<BTreeMap<&'static str, BTreeSet<usize>>>,
    /// The records that a group has read once more.
    pub(super) repeated: Mutex<Vec<(&'static str, usize)>>,
}

impl Memory {
    fn counts(&self) -> Vec<usize> {
        let acknowledged = self.acknowledged.lock().unwrap();
        let read = self.read.lock().unwrap();
        let written = [false, true].map(|kind| acknowledged.get(&kind));
        let read = GROUPS.map(|(group, _)| read.get(group));
        let all = written.into_iter().chain(read);
        all.map(|numbers| numbers.map_or(0, BTreeSet::len))
            .collect()
    }

    /// Waits until every application has handled more records.
    pub(super) async fn progress(&self) {
        let before = self.counts();
        eventually!(
            "all applications go on",
            [now = self.counts()],
            before
                .iter()
                .zip(&now)
                .all(|(before, now)| *now >= before + 200)
        );
    }
}

/// When the threads end.
#[derive(Debug, Default)]
struct Ends {
    now: AtomicBool,
    at_error: AtomicBool,
}

/// Threads that run until they are told to end.
#[derive(Debug)]
pub(super) struct Applications {
    ends: Arc<Ends>,
    threads: Vec<JoinHandle<()>>,
}

impl Applications {
    fn start<T: Send + 'static>(
        client: &ClientConfig,
        memory: &Arc<Memory>,
        kinds: [T; 2],
        run: fn(ClientConfig, T, &Memory, &Ends),
    ) -> Self {
        let ends = Arc::new(Ends::default());
        let threads = kinds.map(|kind| {
            let config = client.clone();
            let memory = Arc::clone(memory);
            let ends = Arc::clone(&ends);
            std::thread::spawn(move || run(config, kind, &memory, &ends))
        });
        let threads = threads.into();
        Self { ends, threads }
    }

    pub(super) fn producers(client: &ClientConfig, memory: &Arc<Memory>) -> Self {
        Self::start(client, memory, [false, true], produce)
    }

    pub(super) fn consumers(client: &ClientConfig, memory: &Arc<Memory>) -> Self {
        Self::start(client, memory, GROUPS, consume)
    }

    /// Makes each producer exit at its next error, like an application that is denied write access.
    pub(super) fn end_at_error(&self) {
        self.ends.at_error.store(true, Ordering::Relaxed);
    }

    pub(super) async fn end(mut self) {
        self.ends.now.store(true, Ordering::Relaxed);
        for thread in std::mem::take(&mut self.threads) {
            tokio::task::spawn_blocking(|| thread.join().unwrap())
                .await
                .unwrap();
        }
    }
}

impl Drop for Applications {
    fn drop(&mut self) {
        self.ends.now.store(true, Ordering::Relaxed);
    }
}

/// Writes to all partitions, and creates a new producer after every error. A transactional producer
/// aborts every fourth transaction.
fn produce(mut config: ClientConfig, transactional: bool, memory: &Memory, ends: &Ends) {
    let patience = REQUEST_TIMEOUT.as_millis().to_string();
    config
        .set("enable.idempotence", "true")
        .set("message.timeout.ms", &patience);
    if transactional {
        config
            .set("transactional.id", "writer")
            .set("transaction.timeout.ms", &patience);
    }
    while !ends.now.load(Ordering::Relaxed) {
        let producer: FutureProducer = config.create().unwrap();
        if transactional && producer.init_transactions(REQUEST_TIMEOUT).is_err() {
            continue;
        }
        for round in (0..).take_while(|_| !ends.now.load(Ordering::Relaxed)) {
            let aborts = transactional && round % 4 == 3;
            let written = write(&producer, transactional, aborts, memory);
            let mut acknowledged = memory.acknowledged.lock().unwrap();
            acknowledged
                .entry(transactional)
                .or_default()
                .extend(written.iter().flatten());
            drop(acknowledged);
            let is_complete = |numbers: &Vec<usize>| aborts || numbers.len() == ROUND;
            if ends.at_error.load(Ordering::Relaxed) && !written.as_ref().is_some_and(is_complete) {
                if transactional {
                    let _else_it_times_out = producer.abort_transaction(REQUEST_TIMEOUT);
                }
                return;
            }
            if written.is_none() {
                break;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

/// The numbers of the acknowledged records; `None` after an error of a transaction.
fn write(
    producer: &FutureProducer,
    transactional: bool,
    aborts: bool,
    memory: &Memory,
) -> Option<Vec<usize>> {
    if transactional {
        producer.begin_transaction().ok()?;
    }
    let sent = (0..PARTITIONS).cycle().take(ROUND).map(|partition| {
        let number = memory.next.fetch_add(1, Ordering::Relaxed);
        let key = key(partition, number);
        let value = format!("record {number}");
        let record = FutureRecord::to(TOPIC)
            .key(&key)
            .partition(partition)
            .payload(&value);
        Some((number, producer.send_result(record).ok()?))
    });
    let sent: Vec<_> = sent.collect::<Option<_>>()?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    let delivered = sent
        .into_iter()
        .filter_map(|(number, delivery)| runtime.block_on(delivery).ok()?.ok().map(|_| number));
    let delivered = delivered.collect();
    match (transactional, aborts) {
        (false, _) => Some(delivered),
        (true, false) => producer
            .commit_transaction(REQUEST_TIMEOUT)
            .ok()
            .map(|()| delivered),
        (true, true) => producer
            .abort_transaction(REQUEST_TIMEOUT)
            .ok()
            .map(|()| Vec::new()),
    }
}

/// Reads and commits. A group without a usable offset begins at the end, so that a wrong offset
/// skips records.
fn consume(
    mut config: ClientConfig,
    (group, protocol): (&'static str, &str),
    memory: &Memory,
    ends: &Ends,
) {
    config
        .set("group.id", group)
        .set("group.protocol", protocol)
        .set("isolation.level", "read_committed")
        .set("auto.offset.reset", "latest")
        // librdkafka does not wait for a commit. At a slow broker more of them pile up before the
        // heartbeats, and the member is fenced.
        .set("auto.commit.interval.ms", "1000");
    if protocol == "classic" {
        config.set("session.timeout.ms", "10000");
    }
    let consumer: BaseConsumer = config.create().unwrap();
    consumer.subscribe(&[TOPIC]).unwrap();
    while !ends.now.load(Ordering::Relaxed) {
        if let Some(Ok(record)) = consumer.poll(Duration::from_millis(100)) {
            let value = std::str::from_utf8(record.payload().unwrap()).unwrap();
            let number = value.strip_prefix("record ").unwrap().parse().unwrap();
            let mut read = memory.read.lock().unwrap();
            if !read.entry(group).or_default().insert(number) {
                memory.repeated.lock().unwrap().push((group, number));
            }
        }
    }
    // A consumer polls while it is dropped, and would commit records that nobody has read.
    consumer.pause(&consumer.assignment().unwrap()).unwrap();
}
