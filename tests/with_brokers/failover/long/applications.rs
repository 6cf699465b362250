//! Applications under librdkafka that remember what they have done: a plain producer, a transactional producer and two consumer groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{FutureProducer, FutureRecord, Producer};
use rdkafka::{ClientConfig, Message};

use crate::support::poll_until;

pub(super) const TOPIC: &str = "orders";
pub(super) const PARTITIONS: i32 = 3;

/// Name and protocol of each group.
pub(super) const GROUPS: [(&str, &str); 2] = [("billing", "classic"), ("shipping", "consumer")];

/// The time limit of a request. After it a client gives up a dead cluster.
const PATIENCE: Duration = Duration::from_secs(10);

/// The history of the applications on all clusters. Each record has a value of its own: `record NUMBER`.
#[derive(Debug, Default)]
pub(super) struct Memory {
    next: AtomicUsize,
    /// The numbers of acknowledged records, by whether a transaction wrote them.
    pub(super) acknowledged: Mutex<BTreeMap<bool, BTreeSet<usize>>>,
    /// The numbers of the records that each group has read.
    pub(super) read: Mutex<BTreeMap<&'static str, BTreeSet<usize>>>,
}

impl Memory {
    fn counts(&self) -> Vec<usize> {
        let (acknowledged, read) = (self.acknowledged.lock().unwrap(), self.read.lock().unwrap());
        let written = [false, true].map(|kind| acknowledged.get(&kind));
        let read = GROUPS.map(|(group, _)| read.get(group));
        let all = written.into_iter().chain(read);
        all.map(|numbers| numbers.map_or(0, BTreeSet::len))
            .collect()
    }

    /// Waits until every application has handled more records.
    pub(super) async fn progress(&self) {
        let before = self.counts();
        poll_until("all applications go on", async || {
            let now = self.counts();
            let goes_on = before
                .iter()
                .zip(&now)
                .all(|(before, now)| *now >= before + 200);
            goes_on
                .then_some(())
                .ok_or_else(|| format!("{before:?} {now:?}"))
        })
        .await;
    }
}

/// Threads that run until they are told to end.
#[derive(Debug)]
pub(super) struct Applications {
    ends: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Applications {
    fn start<T: Send + 'static>(
        bootstrap: &str,
        memory: &Arc<Memory>,
        kinds: [T; 2],
        run: fn(ClientConfig, T, &Memory, &AtomicBool),
    ) -> Self {
        let ends = Arc::new(AtomicBool::new(false));
        let threads = kinds.map(|kind| {
            let mut config = ClientConfig::new();
            config.set("bootstrap.servers", bootstrap);
            let (memory, ends) = (Arc::clone(memory), Arc::clone(&ends));
            std::thread::spawn(move || run(config, kind, &memory, &ends))
        });
        let threads = threads.into();
        Self { ends, threads }
    }

    pub(super) fn producers(bootstrap: &str, memory: &Arc<Memory>) -> Self {
        Self::start(bootstrap, memory, [false, true], produce)
    }

    pub(super) fn consumers(bootstrap: &str, memory: &Arc<Memory>) -> Self {
        Self::start(bootstrap, memory, GROUPS, consume)
    }

    pub(super) async fn end(mut self) {
        self.ends.store(true, Ordering::Relaxed);
        for thread in std::mem::take(&mut self.threads) {
            tokio::task::spawn_blocking(|| thread.join().unwrap())
                .await
                .unwrap();
        }
    }
}

impl Drop for Applications {
    fn drop(&mut self) {
        self.ends.store(true, Ordering::Relaxed);
    }
}

/// Writes to all partitions, and begins with a new producer after every error. A transactional producer aborts every fourth transaction.
fn produce(mut config: ClientConfig, transactional: bool, memory: &Memory, ends: &AtomicBool) {
    let patience = PATIENCE.as_millis().to_string();
    config
        .set("enable.idempotence", "true")
        .set("message.timeout.ms", &patience);
    if transactional {
        config
            .set("transactional.id", "writer")
            .set("transaction.timeout.ms", &patience);
    }
    while !ends.load(Ordering::Relaxed) {
        let producer: FutureProducer = config.create().unwrap();
        if transactional && producer.init_transactions(PATIENCE).is_err() {
            continue;
        }
        for round in (0..).take_while(|_| !ends.load(Ordering::Relaxed)) {
            let aborts = transactional && round % 4 == 3;
            let Some(numbers) = write(&producer, transactional, aborts, memory) else {
                break;
            };
            let mut acknowledged = memory.acknowledged.lock().unwrap();
            acknowledged
                .entry(transactional)
                .or_default()
                .extend(numbers);
            drop(acknowledged);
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
    let sent = (0..PARTITIONS).cycle().take(15).map(|partition| {
        let number = memory.next.fetch_add(1, Ordering::Relaxed);
        let value = format!("record {number}");
        let record = FutureRecord::<(), _>::to(TOPIC)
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
            .commit_transaction(PATIENCE)
            .ok()
            .map(|()| delivered),
        (true, true) => producer
            .abort_transaction(PATIENCE)
            .ok()
            .map(|()| Vec::new()),
    }
}

/// Reads and commits. A group without a usable offset begins at the end, so that a wrong offset skips records.
fn consume(
    mut config: ClientConfig,
    (group, protocol): (&'static str, &str),
    memory: &Memory,
    ends: &AtomicBool,
) {
    config
        .set("group.id", group)
        .set("group.protocol", protocol)
        .set("isolation.level", "read_committed")
        .set("auto.offset.reset", "latest")
        .set("auto.commit.interval.ms", "200");
    if protocol == "classic" {
        config.set("session.timeout.ms", "10000");
    }
    let consumer: BaseConsumer = config.create().unwrap();
    consumer.subscribe(&[TOPIC]).unwrap();
    while !ends.load(Ordering::Relaxed) {
        if let Some(Ok(record)) = consumer.poll(Duration::from_millis(100)) {
            let value = std::str::from_utf8(record.payload().unwrap()).unwrap();
            let number = value.strip_prefix("record ").unwrap().parse().unwrap();
            memory
                .read
                .lock()
                .unwrap()
                .entry(group)
                .or_default()
                .insert(number);
        }
    }
}
