//! A mirror without brokers. Tests decide what is answered, and when. Must not decide what is right.
//!
//! No request of the mirror is ever sent. Time stands still except in [`Rig::pass`], so tests run under a paused clock.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use super::markers::MarkerLane;
use super::partition::{Partition, PartitionKey};
use super::queue::Queued;
use super::recorded::Wish;
use super::seat::{Asked, Ended};
use super::{Event, Mirror, MirrorParts};
use crate::config::Config;
use crate::coordinator::Handle;
use crate::domain::append::{DRAIN, EndRead, FillResponse};
use crate::domain::state_topic::state::PartitionState;
use crate::domain::state_topic::values::PartitionValue;
use crate::domain::topics::desired::{Hold, TopicEntry, TopicGate, TopicSet};
use crate::domain::types::{BrokerId, LeaderEpoch, TopicId, TopicPartition};
use crate::kafka::cluster::{
    Cluster, ClusterOptions, Metadata, PartitionMetadata, Side, TopicMetadata,
};
use crate::kafka::connect::{Address, BoxStream, Connect, ConnectError};
use crate::kafka::contact::Contact;
use crate::kafka::fetcher::{FetchOutcome, Fetched, Fetcher};
use crate::kafka::group::{GroupHandle, Membership};
use crate::metrics::Metrics;
use crate::verify::alignment::{Agreed, Alignment};
use crate::wire::batch::RawBatch;
use crate::wire::empties::Empties;
use crate::wire::error_code::ErrorCode;

const CONFIG: &str = r#"
[destination]
bootstrap_servers = ["destination:9092"]

[[mirror]]
name = "m"

[mirror.source]
bootstrap_servers = ["source:9092"]

[mirror.topics]
include = ["t"]
"#;

/// Nobody listens.
struct Nowhere;

impl Connect for Nowhere {
    fn connect<'a>(
        &'a self,
        _address: &'a Address,
    ) -> BoxFuture<'a, Result<BoxStream, ConnectError>> {
        async { Err(ConnectError::Closed) }.boxed()
    }
}

/// An answer to a fetch of the partition: up to where the source has decided its log, where that ends, and what comes.
pub(super) fn answer(
    last_stable_offset: i64,
    high_watermark: i64,
    batches: Vec<RawBatch>,
) -> FetchOutcome {
    let fetched = Fetched {
        partition: TopicPartition::new("t", 0),
        error_code: ErrorCode::NONE,
        high_watermark,
        last_stable_offset,
        log_start_offset: 0,
        diverging: None,
        aborted: Vec::new(),
        batches,
        fault: None,
    };
    FetchOutcome {
        partitions: vec![fetched],
        record_bytes: 0,
    }
}

/// The topic ids of both clusters.
pub(super) const SOURCE_TOPIC_ID: TopicId = TopicId([1; 16]);
pub(super) const DESTINATION_TOPIC_ID: TopicId = TopicId([2; 16]);

/// The other ends of a mirror's channels. They must live as long as the mirror.
pub(super) type Channels = (watch::Sender<Arc<TopicSet>>, mpsc::Receiver<Arc<str>>);

/// A mirror's parts. Its topic `t` is held. Copies are not compared: tests that are not about it have no answers.
pub(super) fn parts(
    (source, destination): (Cluster, Cluster),
    partitions: i32,
    states: Handle,
    group: GroupHandle,
    metrics: Metrics,
) -> (MirrorParts, Channels) {
    // Its regular expressions are slow to build, and the model starts many mirrors.
    static PARSED: LazyLock<Config> = LazyLock::new(|| Config::parse("test", CONFIG).unwrap());
    let mut config = PARSED.clone();
    config.verify.enabled = false;
    let entry = TopicEntry {
        partitions,
        source_topic_id: SOURCE_TOPIC_ID,
        destination_topic_id: DESTINATION_TOPIC_ID,
        gate: TopicGate::Held(Hold {
            max_message_bytes: 1 << 20,
            tombstones_kept: None,
        }),
        shared: Vec::new(),
        refused: None,
        failed_at: Vec::new(),
    };
    let set = TopicSet {
        topics: BTreeMap::from([("t".into(), entry)]),
        known: true,
        ..TopicSet::default()
    };
    let (topics, sets) = watch::channel(Arc::new(set));
    let (hold, holds) = mpsc::channel(8);
    let parts = MirrorParts {
        verify: config.verify,
        config: config.mirrors.remove(0),
        memory_bytes: Arc::new((64 << 20).into()),
        request_timeout: Duration::from_secs(10),
        source,
        destination,
        source_contact: Arc::new(Contact::new("m", Side::Source)),
        topics: sets,
        hold,
        status: watch::Sender::default(),
        metrics,
        wall_clock_ms: || 1_700_000_000_000,
        states,
        group,
        unfenced_wait: DRAIN,
        stop: CancellationToken::new(),
    };
    (parts, (topics, holds))
}

/// A mirror of topic `t` with one partition, which broker 1 leads on both sides, each in epoch 1.
pub(super) struct Rig {
    pub(super) mirror: Mirror,
    pub(super) membership: watch::Sender<Arc<Membership>>,
    _channels: Channels,
}

impl Rig {
    pub(super) fn new() -> Self {
        Self::with_session(Duration::from_secs(3600))
    }

    /// Without a session there is no right to decide.
    pub(super) fn with_session(session_timeout: Duration) -> Self {
        let cluster = |side| {
            let options = ClusterOptions::new(side, vec!["nowhere:9092".to_owned()]);
            Cluster::with_connector(options, Arc::new(Nowhere)).unwrap()
        };
        let (membership, group) = GroupHandle::alone(session_timeout);
        let metrics = Metrics::new("0").unwrap();
        let states = Handle::of_nobody(metrics.clone());
        let clusters = (cluster(Side::Source), cluster(Side::Destination));
        let (parts, channels) = parts(clusters, 1, states, group, metrics);
        parts.source_contact.answered();
        let mirror = Mirror::new(parts);
        let mut rig = Self {
            mirror,
            membership,
            _channels: channels,
        };
        rig.mirror.expiration = Some(Duration::from_secs(86_400));
        rig.lead(Side::Source, 1, 1);
        rig.lead(Side::Destination, 1, 1);
        rig
    }

    /// Says who leads the partition on one side.
    pub(super) fn lead(&mut self, side: Side, broker: i32, epoch: i32) {
        let partition = PartitionMetadata {
            leader: Some(BrokerId(broker)),
            leader_epoch: LeaderEpoch(epoch),
            replicas: Vec::new(),
            isr: Vec::new(),
            error: ErrorCode::NONE,
        };
        let topic = TopicMetadata {
            topic_id: TopicId::default(),
            is_internal: false,
            error: ErrorCode::NONE,
            partitions: BTreeMap::from([(0, partition)]),
        };
        let metadata = Metadata {
            topics: BTreeMap::from([("t".into(), topic)]),
            ..Metadata::default()
        };
        let parts = &self.mirror.parts;
        match side {
            Side::Source => parts.source.learn(&metadata),
            Side::Destination => parts.destination.learn(&metadata),
        }
    }

    /// The group gives the partition to this process, and the log has it in `state`, which `previous_state` came before.
    pub(super) fn own(
        &mut self,
        previous_state: PartitionState,
        state: PartitionState,
    ) -> PartitionKey {
        let name = TopicPartition::new("t", 0);
        self.membership.send_replace(Arc::new(Membership {
            mirror: [name.clone()].into(),
            ..Membership::default()
        }));
        self.mirror.take_topics();
        let key = self.mirror.keys[&name];
        let partition = self.partition(key);
        partition.wish = Some(Wish::default());
        partition.recorded.value = PartitionValue {
            state,
            previous_state,
            adopted_below: 0,
            ..PartitionValue::default()
        };
        key
    }

    /// A partition that is MIRRORING, at the offset `cursor`.
    pub(super) fn mirroring(&mut self, cursor: i64) -> PartitionKey {
        let key = self.own(PartitionState::LogTruncation, PartitionState::Mirroring);
        self.mirror.start(key);
        self.align(key, cursor);
        assert_eq!(self.partition(key).state(), PartitionState::Mirroring);
        key
    }

    pub(super) fn partition(&mut self, key: PartitionKey) -> &mut Partition {
        self.mirror.partitions.get_mut(&key).unwrap()
    }

    /// The destination's leader answers where its log ends.
    pub(super) fn end_read(&mut self, key: PartitionKey, end: i64) {
        let partition = self.partition(key);
        let (_, leader_epoch) = partition.leader.unwrap();
        let read = EndRead {
            leader_epoch,
            log_end_offset: end,
            high_watermark: end,
        };
        let generation = partition.generation;
        self.hear(Event::EndsRead(vec![(key, generation, Some(read))]));
    }

    /// A machine that has just been started finds that the destination's log ends at `end`, and that both logs agree up to there.
    pub(super) fn align(&mut self, key: PartitionKey, end: i64) {
        self.mirror.work();
        self.end_read(key, end);
        self.pass_at_once(DRAIN);
        self.end_read(key, end);
        self.agree(key, end);
    }

    /// The destination's log has stood still, and is the source's up to `end`.
    pub(super) fn agree(&mut self, key: PartitionKey, end: i64) {
        let partition = self.partition(key);
        let (generation, pair) = (partition.generation, partition.source.fetcher.unwrap());
        self.hear(Event::ProducersRead(vec![(key, generation, Some(None))]));
        self.end_read(key, end);
        self.hear(Event::Aligned {
            pair,
            key,
            generation,
            alignment: Alignment::Equal(Agreed {
                destination_log_end_offset: end,
                source_ends_at: None,
                source_epoch: LeaderEpoch(1),
                source_log_start_offset: 0,
                destination_log_start_offset: 0,
                unread: false,
                left_out: Vec::new(),
            }),
        });
        assert_eq!(self.partition(key).machine.cursor(), Some(end));
    }

    /// The filling of the hole that comes next has begun, which the destination's log ends before.
    pub(super) fn begin_fill(&mut self, key: PartitionKey) {
        let hole = self.partition(key).queue.next_hole().unwrap();
        self.mirror.fill(key, hole);
        self.mirror.work();
        self.end_read(key, hole.first_offset);
    }

    /// The source's leader answers a fetch of the partition.
    pub(super) fn fetched(&mut self, key: PartitionKey, outcome: FetchOutcome) {
        let partition = self.partition(key);
        let fetcher = partition.source.fetcher.unwrap();
        let asked = Asked {
            key,
            offset: partition.queue.reading.offset,
            epoch: partition.source.epoch,
        };
        self.hear(Event::Fetched(Box::new(Ended {
            lane: self.mirror.fetchers[&fetcher].lane,
            took: Duration::ZERO,
            key: fetcher,
            fetcher: Fetcher::default(),
            outcome: Ok(outcome),
            wanted: vec![asked],
        })));
    }

    /// The destination's leader answers a request of control batches.
    pub(super) fn filled(&mut self, key: PartitionKey, answer: FillResponse) {
        let partition = self.partition(key);
        let (generation, (broker, _)) = (partition.generation, partition.leader.unwrap());
        self.hear(Event::Filled {
            lane: MarkerLane {
                broker,
                many: false,
            },
            answers: vec![(key, generation, answer)],
        });
    }

    /// Queues records from the next offset to be fetched up to `end_offset`.
    pub(super) fn queue(&mut self, key: PartitionKey, end_offset: i64) {
        let from = self.partition(key).queue.reading.offset;
        let batch = Empties::default().batch(from, end_offset, usize::MAX, 0);
        let batch = batch.unwrap();
        let held = self.mirror.budget.hold(BrokerId(1), batch.bytes.len());
        let partition = self.partition(key);
        partition.queue.push(Queued::new(batch, Arc::new(held)));
        assert_eq!(partition.queue.reading.offset, end_offset);
    }

    /// Hears one answer. All other requests stay without one.
    pub(super) fn hear(&mut self, event: Event) {
        self.mirror.asked.clear();
        self.mirror.hear(event);
        self.mirror.work();
    }

    /// Time goes by, and what is due is done in time.
    pub(super) fn pass(&mut self, time: Duration) {
        let mut left = time;
        while !left.is_zero() {
            let step = left.min(super::TICK);
            self.pass_at_once(step);
            left -= step;
        }
    }

    /// Time goes by while the process stands still.
    pub(super) fn pass_at_once(&mut self, time: Duration) {
        tokio::time::advance(time).now_or_never();
        self.mirror.ring();
        self.mirror.work();
    }

    /// True if the partition's fetcher waits for an answer of the source.
    pub(super) fn is_fetching(&mut self, key: PartitionKey) -> bool {
        let fetcher = self.partition(key).source.fetcher.unwrap();
        let seat = self.mirror.fetchers.get(&fetcher);
        seat.is_some_and(|seat| seat.fetcher.is_none())
    }
}
