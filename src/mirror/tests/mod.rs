//! The harness for testing a mirror's event loop without brokers. Each test decides which responses
//! arrive, and when.
//!
//! No request of the mirror is ever sent. Time stands still except in [`Harness::pass`], so tests
//! run under a paused clock.

#![cfg(test)]

mod fetch;
mod ownership;
mod queue;
mod retention;
mod stop;
mod takeovers;

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use tokio::sync::watch;
use truemirror_config::Config;
use truemirror_coordinator::{Handle, WriteResponse};
use truemirror_domain::append::{DRAIN, EndRead, FillResponse};
use truemirror_domain::partition::Desired;
use truemirror_domain::shard::PartitionWrite;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::values::PartitionValue;
use truemirror_domain::status::PartitionStatus;
use truemirror_domain::topics::desired::TopicGate;
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicId, TopicPartition};
use truemirror_kafka::cluster::contact::Contact;
use truemirror_kafka::cluster::{
    Cluster, ClusterOptions, Lane, Metadata, PartitionMetadata, TopicMetadata,
};
use truemirror_kafka::membership::{GroupHandle, Membership};
use truemirror_kafka::network::connect::{Address, BoxStream, Closing, Connect, ConnectError};
use truemirror_kafka::records::fetcher::{FetchOutcome, Fetched, Fetcher};
use truemirror_metrics::Metrics;
use truemirror_verify::alignment::{Alignment, EqualLogs};
use truemirror_wire::batch::RawBatch;
use truemirror_wire::empties::Empties;
use truemirror_wire::error_code::ErrorCode;

use super::keys::{LaneKey, MarkerLane};
use super::partition::{Partition, Queued};
use super::response::{FetchEnd, Requested};
use super::*;
use crate::example::{Channels, parts};

/// A connector that reaches no broker.
struct Nowhere;

impl Connect for Nowhere {
    fn connect<'a>(
        &'a self,
        _address: &'a Address,
        _: Closing,
    ) -> BoxFuture<'a, Result<BoxStream, ConnectError>> {
        async { Err(ConnectError::Closed) }.boxed()
    }
}

/// A response to a fetch of the partition.
pub(super) fn response(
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

/// A mirror of topic `t` with one partition, which broker 1 leads on both sides, each in epoch 1.
pub(super) struct Harness {
    pub(super) mirror: Mirror,
    pub(super) membership: watch::Sender<Arc<Membership>>,
    _channels: Channels,
}

impl Harness {
    pub(super) fn new() -> Self {
        Self::with_session(Duration::from_secs(3600))
    }

    /// Creates a harness with this group session timeout. If it is zero, the last heartbeat is
    /// always too old, so the process can never be sure that it still owns its partitions.
    pub(super) fn with_session(session_timeout: Duration) -> Self {
        let cluster = |side| {
            let options = ClusterOptions::new(side, vec!["nowhere:9092".to_owned()]);
            Cluster::with_connector(options, Arc::new(Nowhere)).unwrap()
        };
        let (membership, group) = GroupHandle::alone(session_timeout);
        let metrics = Metrics::new("0").unwrap();
        let states = Handle::without_states(metrics.clone());
        let clusters = BySide::from_fn(cluster);
        let (parts, channels) = parts(clusters, 1, states, group, metrics);
        parts.source_contact.answered();
        let mirror = Mirror::new(parts);
        let mut harness = Self {
            mirror,
            membership,
            _channels: channels,
        };
        harness.mirror.cx.shared_topics = share_groups::SharedTopics::none();
        harness.mirror.cx.producer_expiration = Some(Duration::from_secs(86_400));
        harness.lead(Side::Source, 1, 1);
        harness.lead(Side::Destination, 1, 1);
        harness
    }

    /// Sets the leader of the partition on one cluster.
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
        let parts = &self.mirror.cx.parts;
        match side {
            Side::Source => parts.source.learn(&metadata),
            Side::Destination => parts.destination.learn(&metadata),
        }
    }

    /// Assigns the partition to this process, as the group would. Its stored state is `state`,
    /// preceded by `previous_state`.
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
        self.mirror.assign();
        let key = self.mirror.partitions.key_of(&name).unwrap();
        self.on(key, Event::Desired(Desired::default()));
        self.record(key, |value| {
            (value.state, value.previous_state, value.adopted_end) = (state, previous_state, 0)
        });
        key
    }

    /// Sets up a partition that is MIRRORING, with `cursor` as the next offset to append.
    pub(super) fn mirroring(&mut self, cursor: i64) -> PartitionKey {
        let key = self.own(PartitionState::LogTruncation, PartitionState::Mirroring);
        self.step(key, PartitionAction::Reconcile);
        self.align(key, cursor);
        assert_eq!(self.partition(key).shown_state(), PartitionState::Mirroring);
        key
    }

    pub(super) fn partition(&mut self, key: PartitionKey) -> &mut Partition {
        self.mirror.partitions.get_mut(key).unwrap()
    }

    /// Calls a component for the partition, and runs the resulting actions.
    pub(super) fn with<T>(
        &mut self,
        key: PartitionKey,
        call: impl FnOnce(&mut Partition, &Context, &mut Effects) -> T,
    ) -> T {
        let Mirror {
            partitions,
            cx,
            effects,
            ..
        } = &mut self.mirror;
        let result = call(partitions.get_mut(key).unwrap(), cx, effects);
        self.mirror.run_actions();
        result
    }

    pub(super) fn on(&mut self, key: PartitionKey, event: Event<Instant>) {
        self.with(key, |partition, cx, effects| {
            partition.on(event, cx, effects)
        });
    }

    pub(super) fn step(&mut self, key: PartitionKey, step: PartitionAction) {
        self.with(key, |_, _, effects| effects.schedule(key, step));
    }

    /// Changes the partition's view of its stored state, without running any resulting action.
    pub(super) fn record(&mut self, key: PartitionKey, change: impl FnOnce(&mut PartitionValue)) {
        let recorded = &mut self.partition(key).recorded;
        let mut value = recorded.value().clone();
        change(&mut value);
        recorded.read(value);
    }

    /// Delivers the response to a write to the state topic.
    pub(super) fn written(
        &mut self,
        key: PartitionKey,
        write: PartitionWrite,
        response: WriteResponse,
    ) {
        self.mirror.handle(Response::Written(vec![Written {
            key,
            write,
            response,
        }]));
    }

    /// Delivers a response about the partition, without letting the mirror send its next requests.
    pub(super) fn respond(&mut self, key: PartitionKey, response: PartitionResponse) {
        let tag = self.partition(key).tag();
        self.mirror
            .handle(Response::Partitions(vec![(tag, response)]));
    }

    /// Delivers the log end offset from the destination's leader.
    pub(super) fn end_read(&mut self, key: PartitionKey, end: i64) {
        let partition = self.partition(key);
        let tag = partition.tag();
        let (_, leader_epoch) = partition.destination.leader().unwrap();
        let read = EndRead {
            leader_epoch,
            log_end_offset: end,
            high_watermark: end,
        };
        self.handle(Response::LogEnds(vec![(tag, Some(read))]));
    }

    /// Takes a newly started partition through its startup: it finds that the destination's log
    /// ends at `end`, and that both logs agree up to there.
    pub(super) fn align(&mut self, key: PartitionKey, end: i64) {
        self.mirror.work();
        self.end_read(key, end);
        self.pass_at_once(DRAIN);
        self.end_read(key, end);
        self.agree(key, end);
    }

    /// Delivers the responses which show that the destination's log has not changed, and equals the
    /// source's up to `end`.
    pub(super) fn agree(&mut self, key: PartitionKey, end: i64) {
        let partition = self.partition(key);
        let tag = partition.tag();
        let pair = partition.source.fetcher().unwrap();
        self.handle(Response::Partitions(vec![(
            tag,
            PartitionResponse::Producer(Some(None)),
        )]));
        self.end_read(key, end);
        let equal_logs = EqualLogs {
            destination_log_end_offset: end,
            source_ends_at: None,
            source_epoch: LeaderEpoch(1),
            source_log_start_offset: 0,
            source_log_end_offset: end,
            destination_log_start_offset: 0,
            has_no_visible_record: false,
            has_no_older_record: false,
            left_out: Vec::new(),
        };
        self.handle(Response::Aligned {
            pair,
            tag,
            alignment: Alignment::Equal(equal_logs),
        });
        assert_eq!(self.partition(key).machine().cursor(), Some(end));
    }

    /// Begins to fill the next hole. The mirror normally does that once it is connected to the
    /// destination's leader, which never happens in the harness.
    pub(super) fn fill(&mut self, key: PartitionKey) {
        self.with(key, append::holes::fill);
    }

    /// Like `fill`, and then reports that the destination's log ends just before the hole.
    pub(super) fn begin_fill(&mut self, key: PartitionKey) {
        let hole = self.partition(key).queue.next_hole().unwrap();
        self.fill(key);
        self.mirror.work();
        self.end_read(key, hole.first_offset);
    }

    /// Delivers the source leader's response to the partition's long-polling fetch.
    pub(super) fn fetched(&mut self, key: PartitionKey, outcome: FetchOutcome) {
        let offset = self.partition(key).queue.reading().offset;
        let lane = self.poll(key).0;
        self.fetch_ended(key, (lane, Duration::ZERO), offset, outcome);
    }

    pub(super) fn fetch_ended(
        &mut self,
        key: PartitionKey,
        (lane, took): (Lane, Duration),
        offset: i64,
        outcome: FetchOutcome,
    ) {
        let source = &self.partition(key).source;
        let end = FetchEnd {
            key: source.fetcher().unwrap(),
            lane,
            fetcher: Fetcher::default(),
            requested: vec![Requested {
                key,
                offset,
                epoch: source.epoch(),
            }],
            took,
            outcome: Ok(outcome),
        };
        self.handle(Response::Fetched(Box::new(end)));
    }

    /// Delivers the destination leader's response to the control batches that fill a hole.
    pub(super) fn filled(&mut self, key: PartitionKey, response: FillResponse) {
        let partition = self.partition(key);
        let tag = partition.tag();
        let broker = partition.destination.broker().unwrap();
        self.handle(Response::Filled(
            MarkerLane {
                broker,
                is_wide: false,
            },
            vec![(tag, response)],
        ));
    }

    /// Queues records from the next offset to be fetched up to `end_offset`.
    pub(super) fn queue(&mut self, key: PartitionKey, end_offset: i64) {
        let from = self.partition(key).queue.reading().offset;
        self.queue_batch(
            key,
            Empties::default()
                .batch(from, end_offset, usize::MAX, 0)
                .unwrap(),
        );
        assert_eq!(self.partition(key).queue.reading().offset, end_offset);
    }

    pub(super) fn queue_batch(&mut self, key: PartitionKey, batch: RawBatch) {
        let reservation = self
            .mirror
            .memory
            .reserve_for(BrokerId(1), batch.bytes.len());
        self.partition(key)
            .queue
            .push(Queued::new(batch, Arc::new(reservation)));
    }

    /// Handles one response. All other requests get none.
    pub(super) fn handle(&mut self, response: Response) {
        self.mirror.effects.drop_requests();
        self.mirror.handle(response);
        self.mirror.work();
    }

    /// Runs the next job for a worker, and returns its result.
    pub(super) fn job_result(&mut self) -> Option<Response> {
        // One poll may return before it has polled all pending futures, so try repeatedly.
        let mut responses =
            (0..100).filter_map(|_| self.mirror.effects.next_response().now_or_never().flatten());
        responses.find(|response| {
            matches!(
                response,
                Response::Recoded(_) | Response::Joined(_) | Response::Encoded(..)
            )
        })
    }

    /// Advances the clock in steps, so that timers fire on time.
    pub(super) fn pass(&mut self, time: Duration) {
        let mut left = time;
        while !left.is_zero() {
            let step = left.min(TICK);
            self.pass_at_once(step);
            left -= step;
        }
    }

    /// Advances the clock in one jump, as if the process were suspended.
    pub(super) fn pass_at_once(&mut self, time: Duration) {
        tokio::time::advance(time).now_or_never();
        self.mirror.fire_timers();
        self.mirror.work();
    }

    fn poll(&mut self, key: PartitionKey) -> (Lane, bool) {
        let fetcher = self.partition(key).source.fetcher().unwrap();
        self.mirror.fetchers.poll(fetcher)
    }

    /// True if the partition's long poll is in flight.
    pub(super) fn is_fetching(&mut self, key: PartitionKey) -> bool {
        self.poll(key).1
    }

    pub(super) fn is_in_backlog(&self, key: PartitionKey) -> bool {
        self.mirror
            .fetchers
            .is_in_backlog(self.mirror.partitions.get(key).unwrap())
    }

    pub(super) fn lane(&mut self, key: PartitionKey) -> LaneKey {
        self.with(key, |partition, cx, _| partition.lane(cx).unwrap())
    }

    /// Looks at the append queue of the partition's connection to the destination. Returns its
    /// partitions that are not catching up, and whether the whole queue is empty.
    pub(super) fn listed(&mut self, key: PartitionKey) -> (Vec<PartitionKey>, bool) {
        let lane = self.lane(key);
        self.mirror.appenders.listed(lane)
    }

    pub(super) fn status(&self, key: PartitionKey) -> PartitionStatus {
        let Mirror { partitions, cx, .. } = &self.mirror;
        assert!(partitions.get(key).is_some());
        status::publish(partitions, &Limits::default(), Instant::now(), cx);
        cx.parts.status.borrow().partitions[0].clone()
    }
}
