//! Simulates one team's application in the migration tests: a librdkafka producer and consumer with
//! the team's own credentials. It checks that every record arrives once and in order.

use std::collections::BTreeMap;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::{ClientConfig, Message};
use tokio::runtime::Handle;
use tokio::task::{JoinHandle, spawn_blocking};

use crate::security::acls::{ALL, ALLOW, GROUP, LITERAL, Rule, TOPIC, read, rule};
use crate::support::kafka::KafkaCluster;
use crate::support::security::PASSWORD;
use crate::support::{HANG, poll_until};

const PAUSE: Duration = Duration::from_millis(100);

/// The name of a team is also its user and its group.
#[derive(Clone, Copy)]
pub(super) struct Team {
    pub(super) name: &'static str,
    pub(super) topics: &'static [&'static str],
    /// The topics of other teams that it also reads.
    pub(super) foreign_topics: &'static [&'static str],
}

impl Team {
    pub(super) fn acls(self) -> Vec<Rule> {
        let owns = |kind, name| rule((kind, name, LITERAL), self.name, "*", ALL, ALLOW);
        let own = self.topics.iter().map(|topic| owns(TOPIC, *topic));
        let foreign = self
            .foreign_topics
            .iter()
            .map(|topic| read(topic, self.name));
        own.chain(foreign).chain([owns(GROUP, self.name)]).collect()
    }

    pub(super) fn subscription(self) -> Vec<&'static str> {
        [self.topics, self.foreign_topics].concat()
    }

    fn client_config(self, cluster: &KafkaCluster) -> ClientConfig {
        let mut config = ClientConfig::new();
        config
            .set("bootstrap.servers", cluster.bootstrap())
            .set("client.id", format!("{}-1", self.name))
            .set("security.protocol", "SASL_PLAINTEXT")
            .set("sasl.mechanism", "PLAIN")
            .set("sasl.username", self.name)
            .set("sasl.password", PASSWORD);
        config
    }
}

/// The value of each record is its position in its topic.
#[derive(Default)]
struct Progress {
    /// The number of records that each of the team's topics is to get.
    limit: usize,
    sent: usize,
    received: BTreeMap<String, Vec<usize>>,
}

pub(super) struct Application {
    pub(super) team: Team,
    progress: Arc<Mutex<Progress>>,
    running: Option<(mpsc::Sender<()>, JoinHandle<()>)>,
}

impl Application {
    pub(super) fn new(team: Team) -> Self {
        Self {
            team,
            progress: Arc::default(),
            running: None,
        }
    }

    pub(super) fn produce_up_to(&self, limit: usize) {
        self.progress.lock().unwrap().limit = limit;
    }

    pub(super) fn sent(&self) -> usize {
        self.progress.lock().unwrap().sent
    }

    pub(super) fn start(&mut self, cluster: &KafkaCluster) {
        let mut config = self.team.client_config(cluster);
        let producer = config
            .clone()
            .set("enable.idempotence", "true")
            .create()
            .unwrap();
        let consumer: BaseConsumer = config
            .set("group.id", self.team.name)
            .set("enable.auto.commit", "false")
            .set("auto.offset.reset", "earliest")
            .create()
            .unwrap();
        consumer.subscribe(&self.team.subscription()).unwrap();

        let (stop, stopped) = mpsc::channel();
        let (team, progress) = (self.team, Arc::clone(&self.progress));
        let task = spawn_blocking(move || {
            while stopped.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
                consume(&consumer, &progress);
                Handle::current().block_on(produce(&producer, team, &progress));
            }
        });
        self.running = Some((stop, task));
    }

    /// Stops the application. Fails if a broker has rejected any of its requests.
    pub(super) async fn stop(&mut self) {
        let (stop, task) = self.running.take().unwrap();
        drop(stop);
        task.await.unwrap();
    }

    /// Waits for `count` records of a topic. Each must have arrived once, and in order.
    pub(super) async fn receives(&self, topic: &str, count: usize) {
        let received = poll_until("the application receives the records", async || {
            let received = self.progress.lock().unwrap().received.get(topic).cloned();
            received
                .filter(|values| values.len() >= count)
                .ok_or_else(|| format!("fewer than {count} of {topic}"))
        })
        .await;
        assert_eq!(
            received,
            Vec::from_iter(0..received.len()),
            "{} reads {topic}",
            self.team.name
        );
    }
}

fn consume(consumer: &BaseConsumer, progress: &Mutex<Progress>) {
    while let Some(message) = consumer.poll(Duration::ZERO) {
        let message = message.unwrap();
        let value = message
            .payload_view::<str>()
            .unwrap()
            .unwrap()
            .parse()
            .unwrap();
        consumer.commit_message(&message, CommitMode::Sync).unwrap();

        let topic = message.topic().to_owned();
        progress
            .lock()
            .unwrap()
            .received
            .entry(topic)
            .or_default()
            .push(value);
    }
}

async fn produce(producer: &FutureProducer, team: Team, progress: &Mutex<Progress>) {
    let Progress { limit, sent, .. } = *progress.lock().unwrap();
    if sent >= limit {
        return;
    }

    let value = sent.to_string();
    for topic in team.topics {
        let record = FutureRecord::<(), _>::to(topic).payload(&value);
        producer.send(record, HANG).await.unwrap();
    }
    progress.lock().unwrap().sent += 1;
}
