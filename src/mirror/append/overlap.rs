//! Runs the overlap, which fills holes without waiting for replication, for partitions that would
//! otherwise fall behind. WriteTxnMarkers responds only once the followers have the batches, so
//! this polls the leader's log end offset to see when they are appended.
//!
//! A broker reads nothing from a connection while a request waits for the followers. So each
//! pending request has its own connection, and all waiting partitions of a broker share the next
//! request.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{OptionFuture, try_join};
use tokio::time::{Instant, sleep, timeout};
use truemirror_domain::append::{FillResponse, OverlappedFill};
use truemirror_domain::throughput::overlap::{DEADLINE, Setback};
use truemirror_domain::types::{BrokerId, LeaderEpoch, ProducerEpoch};
use truemirror_kafka::cluster::{Cluster, OverlapLane};
use truemirror_kafka::network::connection::Connection;
use truemirror_kafka::offsets::{OffsetKind, list_offsets};

use super::markers::{self, Fillers};
use crate::context::Context;
use crate::effects::Effects;
use crate::partition::{Partition, Partitions};
use crate::response::{DecidedFillers, FillersResponse, Response};
use crate::timed_cluster::TimedCluster;

/// The maximum number of pending requests per broker.
const CONNECTIONS: u8 = 8;

/// The first or second read of the log end usually shows the control batches. After this many, the
/// broker is busy, and the reads slow down.
const QUICK_READS: u32 = 4;
const READ_PAUSE: Duration = Duration::from_millis(1);

/// A hole in a request.
#[derive(Debug)]
struct Hole {
    fillers: Fillers,
    offsets: Range<i64>,
    leader_epoch: LeaderEpoch,
    /// After this time, the control batches are no longer sent.
    send_before: Instant,
    outcome: OverlappedFill,
}

impl Hole {
    fn is_filled(&self) -> bool {
        self.outcome == OverlappedFill::LogEndsAt(self.offsets.end)
    }

    fn is_incomplete(&self) -> bool {
        matches!(self.outcome, OverlappedFill::LogEndsAt(end) if end < self.offsets.end)
    }
}

#[derive(Debug, Default)]
struct BrokerQueue {
    waiting: Vec<Fillers>,
    /// A request is on its way, and the log end offsets have not shown its outcome yet.
    has_undecided_request: bool,
    busy_connections: BTreeSet<u8>,
}

#[derive(Debug, Default)]
pub(crate) struct OverlappedMarkers {
    brokers: BTreeMap<BrokerId, BrokerQueue>,
}

impl OverlappedMarkers {
    pub(crate) fn queue(
        &mut self,
        partition: &mut Partition,
        producer_epoch: ProducerEpoch,
        count: i64,
        cx: &Context,
        effects: &mut Effects,
    ) {
        let Some(broker) = partition.destination.broker() else {
            return decide(partition, OverlappedFill::NotSent, cx, effects);
        };

        let fillers = Fillers::begin(partition, producer_epoch, count, cx);
        self.brokers
            .entry(broker)
            .or_default()
            .waiting
            .push(fillers);
    }

    pub(crate) fn send(
        &mut self,
        partitions: &mut Partitions,
        cx: &Context,
        effects: &mut Effects,
    ) {
        for (broker, queue) in &mut self.brokers {
            if queue.waiting.is_empty() || queue.has_undecided_request {
                continue;
            }
            let is_free = |number: &u8| !queue.busy_connections.contains(number);
            let Some(number) = (0..CONNECTIONS).find(is_free) else {
                continue;
            };

            let mut holes = Vec::new();
            for fillers in queue.waiting.drain(..) {
                let Some(partition) = partitions.current(fillers.tag) else {
                    continue;
                };
                let Some((leader_epoch, send_before)) = partition.continue_overlap(cx) else {
                    decide(partition, OverlappedFill::NotSent, cx, effects);
                    continue;
                };

                let first_offset = partition.machine().acknowledged_end();
                holes.push(Hole {
                    offsets: first_offset..first_offset.saturating_add(fillers.count),
                    fillers,
                    leader_epoch,
                    send_before,
                    outcome: OverlappedFill::NotSent,
                });
            }

            if !holes.is_empty() {
                queue.has_undecided_request = true;
                queue.busy_connections.insert(number);
                effects.send(write(cx.destination(), *broker, number, holes));
            }
        }
    }

    pub(crate) fn decided(
        &mut self,
        decided: DecidedFillers,
        partitions: &mut Partitions,
        cx: &Context,
        effects: &mut Effects,
    ) {
        let queue = self.brokers.entry(decided.broker).or_default();
        queue.has_undecided_request = false;
        effects.send(decided.response.map(Response::FillersResponded));

        for (tag, outcome) in decided.outcomes {
            if outcome == OverlappedFill::Unknown
                && let Some(partition) = partitions.get_mut(tag.key)
            {
                partition.late_requests.filler_lost(Instant::now());
            }
            if let Some(partition) = partitions.current(tag) {
                decide(partition, outcome, cx, effects);
            }
        }
    }

    pub(crate) fn answered(&mut self, answered: FillersResponse, partitions: &mut Partitions) {
        let queue = self.brokers.entry(answered.broker).or_default();
        queue.busy_connections.remove(&answered.connection);

        for (tag, offsets, response) in answered.holes {
            if let Some(partition) = partitions.current(tag) {
                partition.fillers_answered(offsets, response);
            }
        }
    }
}

fn decide(partition: &mut Partition, outcome: OverlappedFill, cx: &Context, effects: &mut Effects) {
    match outcome {
        OverlappedFill::LogEndsAt(_) => partition.hole_written(cx),
        OverlappedFill::NotSent => partition.pause_overlap(Setback::Delay, cx),
        OverlappedFill::Unknown => cx.parts.destination.request_refresh(),
    }
    partition.drive(effects, |machine| machine.fillers_decided(outcome));
}

/// Sends one request over the connection with this `number`, and returns once each hole has an
/// outcome.
async fn write(
    destination: TimedCluster,
    broker: BrokerId,
    number: u8,
    mut holes: Vec<Hole>,
) -> Response {
    let mut sent = Vec::new();
    let mut pending = None;
    if let Some(connections) = Connections::open(&destination.cluster, broker, number).await {
        let now = Instant::now();
        sent.extend(holes.extract_if(.., |hole| now <= hole.send_before));

        let request = markers::request(sent.iter().map(|hole| &hole.fillers));
        if request.markers.is_empty() {
            holes.append(&mut sent);
        } else {
            pending = Some(connections.markers.enqueue(&request, destination.timeout));
            connections.decide(&mut sent).await;
        }
    }

    let all = sent.iter().chain(&holes);
    let outcomes = all.map(|hole| (hole.fillers.tag, hole.outcome)).collect();

    sent.retain(Hole::is_filled);
    let response = OptionFuture::from(pending).map(move |response| {
        let responses = match response {
            Some(Ok(response)) => {
                markers::responses(sent.iter().map(|hole| &hole.fillers), &response)
            }
            Some(Err(_)) | None => vec![FillResponse::Lost; sent.len()],
        };
        let holes = sent.into_iter().zip(responses);
        FillersResponse {
            broker,
            connection: number,
            holes: holes
                .map(|(hole, response)| (hole.fillers.tag, hole.offsets, response))
                .collect(),
        }
    });

    Response::FillersDecided(DecidedFillers {
        broker,
        outcomes,
        response: response.boxed(),
    })
}

struct Connections {
    markers: Connection,
    log_ends: Connection,
}

impl Connections {
    /// Gets the connections for WriteTxnMarkers and for reading log end offsets. `None` if the
    /// broker is unreachable, or throttles one of them.
    async fn open(cluster: &Cluster, broker: BrokerId, number: u8) -> Option<Self> {
        let markers = cluster.for_overlap(broker, OverlapLane::Markers(number));
        let log_ends = cluster.for_overlap(broker, OverlapLane::LogEnds);
        let (markers, log_ends) = try_join(markers, log_ends).await.ok()?;

        let is_throttled =
            markers.throttled_until().is_some() || log_ends.throttled_until().is_some();
        (!is_throttled).then_some(Self { markers, log_ends })
    }

    /// Sets the outcome of each hole of the request that was just sent.
    async fn decide(&self, holes: &mut [Hole]) {
        timeout(DEADLINE, self.follow_log_ends(holes)).await.ok();

        for hole in holes.iter_mut().filter(|hole| !hole.is_filled()) {
            hole.outcome = OverlappedFill::Unknown;
            // Closing resets the TCP connection, so that no retransmission can deliver the request
            // later.
            self.markers.close();
        }
    }

    async fn follow_log_ends(&self, holes: &mut [Hole]) {
        let partitions: Vec<_> = holes
            .iter()
            .map(|hole| (hole.fillers.partition.clone(), hole.leader_epoch))
            .collect();

        for reads in 1.. {
            let is_answered = self.markers.in_flight() == 0;
            let read = list_offsets(&self.log_ends, OffsetKind::LogEnd, &partitions, DEADLINE);
            let Ok(ends) = read.await else {
                return;
            };

            for (hole, (_, end)) in holes.iter_mut().zip(ends) {
                hole.outcome = end.map_or(OverlappedFill::Unknown, OverlappedFill::LogEndsAt);
            }
            if is_answered || !holes.iter().any(Hole::is_incomplete) {
                return;
            }
            if reads >= QUICK_READS {
                sleep(READ_PAUSE).await;
            }
        }
    }
}
