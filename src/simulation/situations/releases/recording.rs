//! Restores the simulated clusters from the files in `tests/data/releases`. The README there
//! describes their format.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tokio_util::sync::CancellationToken;
use truemirror_coordinator::{ReadModel, read_elsewhere};
use truemirror_domain::side::Side;
use truemirror_domain::types::{BatchHeader, TopicId};
use truemirror_kafka::cluster::{Cluster, ClusterOptions, Topics};
use truemirror_wire::records::is_abort_marker;

use crate::kafka::log::{Log, only_batch};
use crate::kafka::{Configs, Kafka};

pub(super) const STATE_TOPIC: &str = "__mirror_state";
pub(super) const STATE_PARTITIONS: i32 = 3;

/// How much of the state topic is restored. All other topics are always restored in full.
#[derive(Clone, Copy, Debug)]
pub(super) enum Until {
    /// Up to the end of this step of the scenario.
    Step(&'static str),
    End,
}

pub(super) fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/data/releases")
}

/// Replaces the ID and all topics of a cluster with those that were recorded under its name.
pub(super) fn restore(cluster: &Kafka, release: &str, until: Until) {
    let mut state = cluster.state();
    let file = directory().join(format!("{release}/{}.txt", state.name));
    let text = fs::read_to_string(file).unwrap();
    let mut sections = text.split("\n\n");

    let first_line = sections.next().unwrap();
    state.cluster_id = first_line.strip_prefix("cluster ").unwrap().to_owned();
    state.topics.clear();
    state.groups.clear();

    for section in sections {
        let mut parts = section.split("\npartition ");
        let (name, id, configs) = parse_topic(parts.next().unwrap());
        let partitions: Vec<&str> = parts.collect();

        state.create_topic(name, partitions.len(), configs);
        state.topics.get_mut(name).unwrap().id = id;
        for text in partitions {
            let mut lines = text.lines();
            let (index, start) = lines.next().unwrap().split_once(' ').unwrap();
            let log = &mut state.partition(name, index.parse().unwrap()).unwrap().log;
            append_batches(log, lines, until);
            log.raise_start(start.parse().unwrap());
        }
    }
}

fn parse_topic(text: &str) -> (&str, TopicId, Configs) {
    let mut lines = text.lines();
    let mut pair_after = |prefix| lines.next()?.strip_prefix(prefix)?.split_once(' ');

    let (name, id) = pair_after("topic ").unwrap();
    let id = TopicId(u128::from_str_radix(id, 16).unwrap().to_be_bytes());
    let configs = std::iter::from_fn(|| pair_after("config "));
    let configs = configs.map(|(key, value)| (key.into(), value.into()));
    (name, id, configs.collect())
}

fn append_batches<'t>(log: &mut Log, lines: impl Iterator<Item = &'t str>, until: Until) {
    for line in lines {
        match (line.split_once(' ').unwrap(), until) {
            (("after", step), Until::Step(last)) if step == last => return,
            (("after", _), _) => {}
            (("batch", encoded), _) => append_batch(log, STANDARD.decode(encoded).unwrap()),
            _ => panic!("unknown line: {line}"),
        }
    }
}

fn append_batch(log: &mut Log, bytes: Vec<u8>) {
    let batch = only_batch(bytes.into());
    let header = batch.header;
    log.skip(header.base_offset - log.end());

    // The log must know of an abort to hide the transaction from read_committed consumers.
    if header.has(BatchHeader::CONTROL) && is_abort_marker(&batch, usize::MAX).unwrap() {
        let (id, epoch) = (header.producer_id, header.producer_epoch);
        log.end_transaction(id, epoch, false, header.max_timestamp)
            .unwrap();
    } else {
        log.append(&batch.bytes);
    }
}

/// Reads the state topic of a cluster, with the reader that the processes use.
pub(super) async fn read_model(kafka: &Kafka) -> ReadModel {
    // Brokers that have just been started must begin to listen first.
    tokio::task::yield_now().await;
    let options = ClusterOptions::new(Side::Destination, kafka.bootstrap_servers());
    let cluster = Cluster::new(options).unwrap();
    cluster.refresh(Topics::All).await.unwrap();

    let timeout = Duration::from_secs(10);
    let (model, reading) = read_elsewhere(
        cluster,
        STATE_TOPIC.into(),
        STATE_PARTITIONS,
        timeout,
        CancellationToken::new(),
    );
    tokio::select! {
        loaded = tokio::time::timeout(timeout, model.until_loaded()) => loaded.unwrap(),
        () = reading => panic!("the reader has ended"),
    }
    model
}
