//! A lane for Produce requests to a destination broker, with the queue of partitions that are
//! waiting to send on it. Partitions that are caught up go before those with a backlog. This file
//! manages the connection and that order; `produce` builds the requests.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use tracing::debug;
use truemirror_config::Acks;
use truemirror_domain::error_chain::chain;
use truemirror_kafka::cluster::{Lane, OverlapLane};
use truemirror_kafka::network::connect::ConnectError;
use truemirror_kafka::network::connection::Connection;

use super::back_off::LaneBackOff;
use crate::context::Context;
use crate::effects::Effects;
use crate::keys::{LaneKey, PartitionKey};
use crate::partition::{Entry, Partition};
use crate::response::{Produced, Response};

/// The maximum number of Produce requests in flight on one lane. It is enough for every partition's
/// batches in flight, and for requests of other partitions in between.
const DEPTH: usize = 8;

#[derive(Debug)]
pub(super) struct ProduceLane {
    key: LaneKey,
    connection: Option<Connection>,
    is_connecting: bool,
    /// How many connections of the lane were lost.
    losses: u64,
    in_flight: usize,
    /// The requests in flight that wait for the followers.
    replicating: usize,
    /// The caught-up partitions that may have something to send, in the order in which they send.
    listed: VecDeque<PartitionKey>,
    /// Like `listed`, for partitions with a backlog, each with the serial number of its Fetch
    /// response. They come last, and only as fast as `back_off` allows. The oldest Fetch response
    /// is appended first, because its memory is freed only after its last batch.
    backlogs: BTreeSet<(u64, PartitionKey)>,
    pub(super) back_off: LaneBackOff,
    /// The connection's throttle time that `take_throttled` has already returned.
    throttled: Duration,
}

impl ProduceLane {
    pub(super) fn new(key: LaneKey) -> Self {
        Self {
            key,
            connection: None,
            is_connecting: false,
            losses: 0,
            in_flight: 0,
            replicating: 0,
            listed: VecDeque::new(),
            backlogs: BTreeSet::new(),
            back_off: LaneBackOff::default(),
            throttled: Duration::ZERO,
        }
    }

    pub(super) fn key(&self) -> LaneKey {
        self.key
    }

    pub(super) fn in_flight(&self) -> usize {
        self.in_flight
    }

    pub(super) fn losses(&self) -> u64 {
        self.losses
    }

    /// The queued partitions that have no backlog.
    pub(super) fn listed(&self) -> &VecDeque<PartitionKey> {
        &self.listed
    }

    /// The serial number of the oldest Fetch response among the queued partitions with a backlog.
    pub(super) fn oldest_backlog(&self) -> Option<u64> {
        self.backlogs.first().map(|(serial, _)| *serial)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.listed.is_empty() && self.backlogs.is_empty()
    }

    pub(super) fn list(&mut self, partition: &Partition) {
        let is_behind = partition.unfetched() > 0 || partition.queue.is_backlog();
        match partition.queue.front() {
            // A partition with even a small backlog is throttled, because thousands of small
            // backlogs strain a broker as a large one does. `is_copied` exempts partitions that are
            // not in the state MIRRORING, so that a failover is never slowed down.
            Some(Entry::Batch(first))
                if (is_behind || first.reservation.is_backlog()) && partition.is_copied() =>
            {
                self.backlogs
                    .insert((first.reservation.serial(), partition.key()));
            }
            _ => self.listed.push_back(partition.key()),
        }
    }

    /// Removes the partition that sends next.
    pub(super) fn pop(&mut self) -> Option<PartitionKey> {
        self.listed
            .pop_front()
            .or_else(|| Some(self.backlogs.pop_first()?.1))
    }

    /// Whether another request may be sent. While a request waits for the followers, the broker
    /// reads nothing more from its connection. With acks=1, that happens on the lane for partitions
    /// with holes. That lane therefore collects its next batches, and sends them in one request
    /// afterwards.
    pub(super) fn has_room(&self, cx: &Context) -> bool {
        // This lane is for batches that are sent while earlier control batches are still
        // replicating. Such a batch must not queue up in the connection, where it can no longer be
        // cancelled.
        if self.key.is_for_overlap() {
            return self.in_flight == 0;
        }

        let is_for_holes = cx.parts.config.append.acks == Acks::Leader && self.key.number > 0;
        self.in_flight < DEPTH && !(is_for_holes && self.replicating > 0)
    }

    /// The throttle time that the broker has imposed since the last call.
    pub(super) fn take_throttled(&mut self) -> Duration {
        let connection = self.connection.as_ref();
        let total = connection.map_or(Duration::ZERO, |connection| connection.throttling().total);
        total.saturating_sub(std::mem::replace(&mut self.throttled, total))
    }

    pub(super) fn is_throttled(&self) -> bool {
        let connection = self.connection.as_ref();
        connection.is_some_and(|connection| connection.throttled_until().is_some())
    }

    /// Returns the connection if partitions are waiting to send. Starts connecting if there is
    /// none.
    pub(super) fn connection(&mut self, cx: &Context, effects: &mut Effects) -> Option<Connection> {
        self.notice_loss();
        if self.is_empty() {
            return None;
        }

        if self.connection.is_none() && !std::mem::replace(&mut self.is_connecting, true) {
            let cluster = cx.parts.destination.clone();
            let key = self.key;
            effects.send(async move {
                let connection = if key.is_for_overlap() {
                    cluster.for_overlap(key.broker, OverlapLane::Batches).await
                } else {
                    cluster.broker(key.broker, Lane::Produce(key.number)).await
                };
                Response::Connected(key, connection)
            });
        }
        self.connection.clone()
    }

    /// Takes the result of a connection attempt. Returns false if it has failed.
    pub(super) fn connected(
        &mut self,
        connection: Result<Connection, ConnectError>,
        cx: &Context,
    ) -> bool {
        self.is_connecting = false;
        match &connection {
            Ok(connection) => {
                if self.losses > 0 {
                    cx.count(&cx.parts.metrics.reconnects, "destination");
                }
                self.back_off.connected(connection);
                self.throttled = connection.throttling().total;
            }
            Err(error) => {
                debug!(
                    mirror = %cx.name,
                    broker = %self.key.broker,
                    error = %chain(error),
                    "no connection to append"
                );
                cx.parts.destination.request_refresh();
            }
        }

        self.connection = connection.ok();
        self.connection.is_some()
    }

    pub(super) fn sent(&mut self, acks_all: bool, backlog_bytes: usize) {
        self.in_flight = self.in_flight.saturating_add(1);
        self.replicating = self.replicating.saturating_add(usize::from(acks_all));
        self.back_off.sent(backlog_bytes);
    }

    pub(super) fn ended(&mut self, produced: &Produced) {
        self.in_flight = self.in_flight.saturating_sub(1);
        self.replicating = self
            .replicating
            .saturating_sub(usize::from(produced.acks_all));
        self.notice_loss();
    }

    /// Drops and counts a connection that is no longer usable. After any lost connection, even an
    /// idle one, the lane's partitions recheck the leader's log before they send again.
    fn notice_loss(&mut self) {
        let lost = self
            .connection
            .take_if(|connection| !connection.is_usable());
        if lost.is_some() {
            self.losses = self.losses.saturating_add(1);
        }
    }
}
