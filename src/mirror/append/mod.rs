//! The producer side of a mirror: sends each partition's queued batches to its leader on the
//! destination, over one of that broker's lanes.
//!
//! Each partition's append machine (`domain::append`) makes sure that every batch lands at its
//! source offset. This module does the I/O and feeds it the responses.

mod back_off;
mod errors;
pub(crate) mod foreign_writes;
pub(super) mod holes;
mod join;
mod lane;
mod leaders;
mod markers;
mod other_producers;
mod overlap;
mod produce;
mod reads;
mod stuck_watermarks;

use std::collections::BTreeSet;
use std::time::Duration;

use rustc_hash::FxHashMap;
use tokio::time::Instant;
use truemirror_config::Acks;
use truemirror_domain::append::{AppendMachine, Response};
use truemirror_domain::side::Side;
use truemirror_domain::throughput::other_producers::OtherProducers;
use truemirror_kafka::network::connect::ConnectError;
use truemirror_kafka::network::connection::Connection;
use truemirror_wire::empties::Empties;

pub(super) use self::errors::{failed, foreign_writer_read};
use self::lane::ProduceLane;
pub(super) use self::leaders::{follow_leaders, give_up_responses, resumed};
pub(super) use self::markers::Markers;
pub(super) use self::overlap::OverlappedMarkers;
use self::produce::{Jobs, PendingRequests, REQUEST_BYTES};
pub(super) use self::reads::{Reads, log_end_read, read_producer_expiration};
pub(super) use self::stuck_watermarks::StuckWatermarks;
use super::bulk;
use super::context::Context;
use super::effects::{Effects, PartitionAction};
use super::keys::LaneKey;
use super::memory::Memory;
use super::partition::{Partition, Partitions};
use super::rate_limit::{RateLimit, SharedPace};
use super::response::{BatchOutcome, Joined, OthersResponse, Produced, SentBatch};
use crate::throttles::Throttles;

#[derive(Debug)]
pub(super) struct Appenders {
    lanes: FxHashMap<LaneKey, ProduceLane>,
    throttles: Throttles,
    /// Lanes that may have a request to send.
    due: BTreeSet<LaneKey>,
    rate_limit: RateLimit,
    empties: Empties,
    jobs: Jobs,
    others: OtherProducers,
}

impl Appenders {
    pub(super) fn new(cx: &Context) -> Self {
        Self {
            lanes: FxHashMap::default(),
            throttles: Throttles::new(Side::Destination),
            due: BTreeSet::new(),
            rate_limit: RateLimit::new(
                Side::Destination,
                cx.parts.config.append.max_bytes_per_second,
            ),
            empties: Empties::default(),
            jobs: Jobs::default(),
            others: OtherProducers::default(),
        }
    }

    pub(super) fn in_flight(&self) -> usize {
        self.lanes.values().map(ProduceLane::in_flight).sum()
    }

    pub(super) fn wake(&mut self, key: LaneKey) {
        self.due.insert(key);
    }

    /// Marks the lanes that have waiting partitions as due to send.
    pub(super) fn wake_waiting(&mut self) {
        let waiting = self.lanes.iter().filter(|(_, lane)| !lane.is_empty());
        self.due.extend(waiting.map(|(key, _)| *key));
    }

    pub(super) fn end_rate_limit(&mut self) {
        self.rate_limit.timer_fired();
        self.due.extend(self.lanes.keys());
    }

    pub(super) fn pace(&self) -> SharedPace {
        self.rate_limit.pace()
    }

    pub(super) fn rate_limit_reason(&self) -> Option<String> {
        self.rate_limit.reason()
    }

    pub(super) const fn throttles(&self) -> &Throttles {
        &self.throttles
    }

    /// The lanes that currently slow down catch-up, to protect the broker's other producers.
    pub(super) fn backing_off(&self) -> BTreeSet<LaneKey> {
        let active = self
            .lanes
            .iter()
            .filter(|(_, lane)| lane.back_off.is_active());
        active.map(|(key, _)| *key).collect()
    }

    /// Stores in the partition how often its lane has lost its connection so far, so that a later
    /// loss can be detected. Call it before the append machine reads the leader's log.
    pub(super) fn note_losses(&self, partition: &mut Partition, cx: &Context) {
        if let Some(key) = partition.lane(cx) {
            let losses = self.lanes.get(&key).map_or(0, ProduceLane::losses);
            partition.destination.lane_losses = losses;
        }
    }

    /// Adds a partition to its lane's list of partitions that may have something to send.
    pub(super) fn list(&mut self, partition: &mut Partition, cx: &Context) {
        if let Some(key) = partition.lane(cx)
            && (!partition.queue.is_empty() || partition.state().lead_in().is_some())
            && partition.machine().cursor().is_some()
            && partition.destination.list()
        {
            self.lanes
                .entry(key)
                .or_insert_with(|| ProduceLane::new(key))
                .list(partition);
            self.due.insert(key);
        }
    }

    /// Sends the requests that are due.
    pub(super) fn send(
        &mut self,
        partitions: &mut Partitions,
        memory: &mut Memory,
        cx: &Context,
        effects: &mut Effects,
    ) {
        for key in std::mem::take(&mut self.due) {
            self.send_lane(key, partitions, memory, cx, effects);
        }

        let released = self
            .jobs
            .joiner
            .start(&self.lanes, partitions, memory, effects);
        if !released.is_empty() {
            partitions.each(&released, |partition| self.list(partition, cx));
            self.send(partitions, memory, cx, effects);
        }
    }

    /// Sends requests over one lane until it is full, has nothing to send, or meets the rate limit.
    fn send_lane(
        &mut self,
        key: LaneKey,
        partitions: &mut Partitions,
        memory: &mut Memory,
        cx: &Context,
        effects: &mut Effects,
    ) {
        let lane = self.lanes.get_mut(&key);
        let Some(connection) = lane.and_then(|lane| lane.connection(cx, effects)) else {
            return;
        };

        while let Some(lane) = self.lanes.get_mut(&key)
            && lane.has_room(cx)
            && !self.rate_limit.must_wait(effects)
        {
            for key in lane.listed() {
                if let Some(partition) = partitions.get_mut(*key) {
                    holes::queue_lead_in(partition, &mut self.empties, memory, cx, effects);
                }
            }

            let request_bytes = self.rate_limit.request_bytes(REQUEST_BYTES);
            let PendingRequests {
                normal,
                replicated,
                holes,
            } = produce::draft(
                lane,
                &mut self.jobs,
                request_bytes,
                partitions,
                memory,
                cx,
                effects,
            );
            let normal_bytes = normal.send(lane, &connection, Acks::Leader, cx, effects);
            let replicated_bytes = replicated.send(lane, &connection, Acks::All, cx, effects);

            partitions.each(&holes, |partition| {
                // Filling its first hole moves a partition to another lane.
                if holes::fill(partition, cx, effects) {
                    self.note_losses(partition, cx);
                }
            });

            let bytes = normal_bytes + replicated_bytes;
            if bytes == 0 {
                break;
            }
            self.rate_limit.count(bytes);
        }
    }

    pub(super) fn joined(
        &mut self,
        joined: Joined,
        partitions: &mut Partitions,
        memory: &mut Memory,
        effects: &mut Effects,
    ) {
        self.jobs.joiner.ended(joined, partitions, memory, effects);
    }

    pub(super) fn encoder(&mut self) -> &mut bulk::Encoder {
        &mut self.jobs.encoder
    }

    pub(super) fn produced(
        &mut self,
        produced: Produced,
        partitions: &mut Partitions,
        cx: &Context,
        effects: &mut Effects,
    ) {
        let metrics = &cx.parts.metrics;
        if let Some(lane) = self.lanes.get_mut(&produced.lane) {
            lane.ended(&produced);
            self.throttles
                .count(produced.lane.broker, lane.take_throttled(), cx);
            if produced.backlog_bytes > 0 {
                let broker = produced.lane.broker;
                let producers = other_producers::search(&mut self.others, broker, cx, effects);
                lane.back_off.ended(&produced, producers, cx, effects);
            }
        }
        self.due.insert(produced.lane);

        match produced.lost {
            Some(cause) => {
                cx.count(&metrics.append_errors, cause);
                cx.parts.destination.request_refresh();
            }
            None => metrics.append_requests.inc(),
        }

        for (sent, outcome) in produced.outcomes {
            if let Some(partition) = partitions.get_mut(sent.key)
                && partition.position_id() == sent.position_id
            {
                handle_outcome(partition, &sent, outcome, cx, effects);
            }
        }
    }

    pub(super) fn connected(
        &mut self,
        key: LaneKey,
        connection: Result<Connection, ConnectError>,
        partitions: &mut Partitions,
        cx: &Context,
        effects: &mut Effects,
    ) {
        self.due.insert(key);
        let Some(lane) = self.lanes.get_mut(&key) else {
            return;
        };

        if !lane.connected(connection, cx) {
            // The partitions of this lane look for their leader again.
            let listed: Vec<_> = std::iter::from_fn(|| lane.pop()).collect();
            partitions.each(&listed, |partition| {
                if partition.destination.unlist(key.broker) {
                    partition.drive(effects, AppendMachine::leader_moved);
                }
            });
        }
    }

    pub(super) fn pinged(&mut self, key: LaneKey, took: Option<Duration>) {
        if let Some(lane) = self.lanes.get_mut(&key) {
            lane.back_off.pinged(took);
        }
    }

    pub(super) fn others_read(&mut self, response: OthersResponse, cx: &Context) {
        other_producers::handle_response(&mut self.others, response, cx);
    }
}

/// Counts the outcome of one batch, and passes it to the partition's append machine.
fn handle_outcome(
    partition: &mut Partition,
    sent: &SentBatch,
    outcome: BatchOutcome,
    cx: &Context,
    effects: &mut Effects,
) {
    let metrics = &cx.parts.metrics;
    match outcome.response {
        // The rejected batch was merged from several source batches, which are now retried one by
        // one. The faulty one is then rejected again, and counted at that point.
        Response::Refused(_) if sent.is_joined => {
            let message = outcome.message.as_deref().or_else(|| outcome.code.name());
            bulk::refused(partition, message.unwrap_or("unknown error"), cx);
        }
        Response::Transient(_) | Response::Refused(_) => {
            let label = outcome.code.name().unwrap_or("unknown");
            cx.count(&metrics.append_errors, label);
            partition.destination.refused(outcome.message);
            cx.parts.destination.request_refresh();
        }
        Response::Appended { repeated: true, .. } => metrics.duplicate_answers.inc(),
        Response::Lost => partition.late_requests.batch_lost(Instant::now()),
        Response::Appended { .. } => {}
    }

    let effect =
        partition.drive_now(|machine| machine.answered(sent.first_offset, outcome.response));
    effects.schedule_all(
        sent.key,
        [
            PartitionAction::Machine(effect),
            PartitionAction::Advance,
            PartitionAction::Append,
        ],
    );
}

#[cfg(test)]
impl Appenders {
    /// The partitions of a lane that have no backlog, and whether the lane is empty.
    pub(super) fn listed(&self, key: LaneKey) -> (Vec<super::keys::PartitionKey>, bool) {
        (
            self.lanes[&key].listed().clone().into(),
            self.lanes[&key].is_empty(),
        )
    }

    pub(super) fn pretend_request(&mut self, key: LaneKey) {
        self.lanes
            .entry(key)
            .or_insert_with(|| ProduceLane::new(key))
            .sent(false, 0);
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::types::BrokerId;

    use super::*;
    use crate::Mirror;
    use crate::tests::{Harness, response};

    fn draft(harness: &mut Harness, key: LaneKey) {
        let Mirror {
            appenders,
            partitions,
            memory,
            cx,
            effects,
            ..
        } = &mut harness.mirror;
        produce::draft(
            appenders.lanes.get_mut(&key).unwrap(),
            &mut appenders.jobs,
            REQUEST_BYTES,
            partitions,
            memory,
            cx,
            effects,
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_partition_appends_to_its_new_leader_without_waiting_for_the_old_one() {
        let mut harness = Harness::new();
        let key = harness.mirroring(10);
        let batch = Empties::default().batch(10, 20, usize::MAX, 0).unwrap();
        // The lanes of a test harness never connect, so they send nothing. That simulates a frozen
        // broker.
        harness.fetched(key, response(20, 20, vec![batch]));
        let old = harness.lane(key);
        harness.lead(Side::Destination, 2, 2);
        harness.mirror.follow_destination_leaders();
        harness.mirror.work();
        harness.end_read(key, 10);
        harness.agree(key, 10);
        let new = harness.lane(key);
        assert_eq!(new.broker, BrokerId(2));
        assert_eq!(harness.listed(key).0, [key]);

        draft(&mut harness, old);
        assert!(harness.mirror.appenders.lanes[&old].is_empty());
        draft(&mut harness, new);
        assert_eq!(harness.partition(key).machine().in_flight(), 1);
    }
}
