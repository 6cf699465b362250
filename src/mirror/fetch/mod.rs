//! The consumer side of a mirror: sends Fetch requests to the source and queues the batches.
//!
//! Each fetcher keeps long polls open for the partitions that are caught up (`sessions`), and sends
//! separate requests for those with a backlog.
//!
//! `Fetchers::send` reserves memory and sends the requests that are due. When one ends,
//! `Fetchers::ended` takes back its connection, and `Fetchers::queue` passes each partition's part
//! of the response to `records`, which checks it and queues its batches.

mod backlog;
mod batches;
mod recoder;
mod records;
mod request;
mod sessions;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tracing::debug;
use truemirror_domain::error_chain::chain;
use truemirror_domain::side::Side;
use truemirror_domain::throughput::fetch_sessions::Session;
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicPartition};
use truemirror_kafka::cluster::{Lane, Leaders};
use truemirror_kafka::records::fetcher::{FetchOutcome, Fetched, Fetcher};
use truemirror_wire::error_code::ErrorCode;

use self::backlog::Backlog;
use self::recoder::Recoder;
use self::records::FetchOrigin;
pub(super) use self::records::{hole_read, source_log_read};
use self::request::{FetchConnection, Request};
use self::sessions::{CROWDED_WAIT, Sessions, response_bytes};
use super::context::Context;
use super::effects::{Effects, PartitionAction, Timer};
use super::keys::{FetcherKey, PartitionKey};
use super::memory::Memory;
use super::partition::{Entry, Partition, Partitions};
use super::rate_limit::{RateLimit, SharedPace};
use super::response::{FetchEnd, Recoded, Requested};
use crate::throttles::Throttles;

/// How long a fetcher pauses after an early, empty response.
const EMPTY_PAUSE: Duration = Duration::from_millis(50);

/// The state of one fetcher: the long polls of its partitions, and their backlog.
#[derive(Debug, Default)]
struct FetcherState {
    sessions: Sessions,
    backlog: Backlog,
}

#[derive(Debug)]
pub(super) struct Fetchers {
    by_key: BTreeMap<FetcherKey, FetcherState>,
    /// Fetchers that may have a request to send.
    due: BTreeSet<FetcherKey>,
    /// The number of the newest Fetch lane.
    last_lane: u16,
    rate_limit: RateLimit,
    throttles: Throttles,
    recoder: Recoder,
}

/// The response to a Fetch, before its batches are queued.
#[derive(Debug)]
pub(super) struct FetchedRecords {
    key: FetcherKey,
    /// True for a long poll, and false for a request of the backlog.
    is_poll: bool,
    /// A broker sends no batches in a response that exceeds the quota.
    is_throttled: bool,
    requested: Vec<Requested>,
    took: Duration,
    outcome: FetchOutcome,
    /// The bytes that stay in memory until the last batch is acknowledged.
    frame_bytes: usize,
}

/// The memory of the queue entries for the batches of a response. It is worth counting, because an
/// entry is larger than a batch with one short record.
fn entry_bytes(outcome: &FetchOutcome) -> usize {
    let batches = outcome
        .partitions
        .iter()
        .map(|fetched| fetched.batches.len());
    batches.sum::<usize>().saturating_mul(size_of::<Entry>())
}

fn next_lane(last: &mut u16) -> Lane {
    *last = last.wrapping_add(1);
    Lane::Fetch(*last)
}

/// Returns the fetcher for a partition's source leader and destination leader, and the source's
/// leader epoch.
fn fetcher_of(
    partition: &Partition,
    source: &Leaders,
    destination: BrokerId,
    cx: &Context,
) -> Option<(FetcherKey, LeaderEpoch)> {
    let name = partition.name();
    let (source, epoch) = source.leader(name)?;
    let per_broker = cx.parts.config.fetch.fetchers_per_broker.max(1);
    let index = usize::try_from(name.partition).unwrap_or(0);

    let key = FetcherKey {
        source,
        destination,
        number: u16::try_from(index % per_broker).unwrap_or(0),
        isolation: transactions::isolation(partition),
    };
    Some((key, epoch))
}

impl Fetchers {
    pub(super) fn new(cx: &Context) -> Self {
        Self {
            by_key: BTreeMap::new(),
            due: BTreeSet::new(),
            last_lane: 0,
            throttles: Throttles::new(Side::Source),
            recoder: Recoder::default(),
            rate_limit: RateLimit::new(Side::Source, cx.parts.config.fetch.max_bytes_per_second),
        }
    }

    /// Assigns every partition to the fetcher of its two leaders.
    pub(super) fn follow_leaders(
        &mut self,
        partitions: &mut Partitions,
        memory: &mut Memory,
        cx: &Context,
    ) {
        let source = cx.parts.source.leaders();
        let destination = cx.parts.destination.leaders();

        let mut members: BTreeMap<FetcherKey, BTreeSet<PartitionKey>> = BTreeMap::new();
        let mut brokers = BTreeSet::new();
        for partition in partitions.iter_mut() {
            let destination = destination
                .leader(partition.name())
                .map(|(broker, _)| broker);
            brokers.extend(destination);

            let leader = destination.and_then(|broker| fetcher_of(partition, &source, broker, cx));
            let is_new = partition.source.follow(leader);
            if let Some((key, _)) = leader {
                self.due.extend(is_new.then_some(key));
                members.entry(key).or_default().insert(partition.key());
            }
        }

        for key in members.keys() {
            self.by_key.entry(*key).or_default();
        }
        for (key, state) in &mut self.by_key {
            let members = members.remove(key).unwrap_or_default();
            let new_lane = || next_lane(&mut self.last_lane);
            state.sessions.set_members(members, new_lane, cx);
        }

        memory.set_brokers(brokers);
    }

    /// Drops the fetchers without partitions once their requests have ended, and closes their
    /// connections.
    fn drop_unused(&mut self, cx: &Context) {
        let is_unused = |_: &FetcherKey, state: &mut FetcherState| {
            state.sessions.is_unused() && !state.backlog.has_requests()
        };
        for (key, state) in self.by_key.extract_if(.., is_unused) {
            for lane in state.sessions.lanes().chain(state.backlog.idle_lanes()) {
                cx.parts.source.close_lane(key.source, lane);
            }
        }
    }

    /// Wakes the fetcher of a partition. False if the partition needs another fetcher, because its
    /// isolation level has changed.
    pub(super) fn wake_for(&mut self, partition: &Partition) -> bool {
        let fetcher = partition.source.fetcher();
        if let Some(state) = fetcher.and_then(|key| self.by_key.get_mut(&key)) {
            state.sessions.wake_for(partition.key());
        }

        let is_right_fetcher =
            fetcher.is_none_or(|key| key.isolation == transactions::isolation(partition));
        if is_right_fetcher {
            self.due.extend(fetcher);
        }
        is_right_fetcher
    }

    pub(super) fn wake(&mut self, key: FetcherKey) {
        self.due.insert(key);
    }

    pub(super) fn wake_all(&mut self) {
        self.due.extend(self.by_key.keys());
    }

    /// Wakes the fetchers for a destination broker. Called when appends to it may have freed
    /// memory.
    pub(super) fn wake_for_broker(&mut self, broker: BrokerId) {
        self.due
            .extend(self.by_key.keys().filter(|key| key.destination == broker));
    }

    pub(super) fn end_rate_limit(&mut self) {
        self.rate_limit.timer_fired();
        self.wake_all();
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

    /// The fetchers whose catch-up is limited by network latency, with their round-trip times.
    pub(super) fn round_trips(&self) -> BTreeMap<FetcherKey, Duration> {
        let fetchers = self.by_key.iter();
        fetchers
            .filter_map(|(key, state)| Some((*key, state.backlog.limiting_round_trip()?)))
            .collect()
    }

    /// True if the partition is in its fetcher's backlog: the source has more records ready, which
    /// are yet to be fetched.
    pub(super) fn is_in_backlog(&self, partition: &Partition) -> bool {
        let state = partition
            .source
            .fetcher()
            .and_then(|key| self.by_key.get(&key));
        state.is_some_and(|state| state.backlog.has(partition.key()))
    }

    /// Sends the requests that are due.
    pub(super) fn send(
        &mut self,
        partitions: &Partitions,
        memory: &mut Memory,
        cx: &Context,
        effects: &mut Effects,
    ) {
        self.drop_unused(cx);
        self.recoder.start(partitions, memory, cx, effects);
        if cx.is_ending || self.due.is_empty() || self.rate_limit.must_wait(effects) {
            return;
        }

        self.send_backlogs(partitions, memory, cx, effects);

        // If memory is short, the session that has waited longest gets it.
        let mut order = BTreeSet::new();
        for key in std::mem::take(&mut self.due) {
            if let Some(FetcherState { sessions, .. }) = self.by_key.get_mut(&key) {
                sessions.regroup(partitions, cx);
                order.extend(
                    sessions
                        .ready()
                        .map(|(polled_at, session)| (polled_at, key, session)),
                );
            }
        }
        for (_, key, session) in order {
            if let Some((request, connection)) =
                self.next_poll(key, session, partitions, memory, cx)
            {
                request.send(key, connection, partitions, memory, cx, effects);
            }
        }
    }

    /// Sends as many requests as the memory allows. The backlog that has waited longest goes first.
    fn send_backlogs(
        &mut self,
        partitions: &Partitions,
        memory: &mut Memory,
        cx: &Context,
        effects: &mut Effects,
    ) {
        let with_backlog = self
            .by_key
            .iter()
            .filter(|(_, state)| state.backlog.len() > 0);
        let order: BTreeSet<_> = with_backlog
            .map(|(key, state)| (state.backlog.sent_at(), *key))
            .collect();
        for (_, key) in &order {
            // The backlogs for one destination broker share its memory equally.
            let sharing_memory = order
                .iter()
                .filter(|(_, other)| other.destination == key.destination);
            let bytes = self.rate_limit.request_bytes(memory.backlog_bytes())
                / sharing_memory.count().max(1);
            let Some(FetcherState { backlog, .. }) = self.by_key.get_mut(key) else {
                continue;
            };

            let len_before = backlog.len();
            while let Some(request) = backlog.next_request(*key, bytes, partitions, memory, cx) {
                let connection = backlog.take_idle().unwrap_or_else(|| FetchConnection {
                    lane: next_lane(&mut self.last_lane),
                    fetcher: Fetcher::without_session(),
                });
                request.send(*key, connection, partitions, memory, cx, effects);
            }
            // Partitions that have left the backlog return to the long poll.
            self.due
                .extend((backlog.len() < len_before).then_some(*key));
        }
    }

    /// Builds the long poll of a session, if there is memory for its response.
    fn next_poll(
        &mut self,
        key: FetcherKey,
        session: Session,
        partitions: &Partitions,
        memory: &Memory,
        cx: &Context,
    ) -> Option<(Request, FetchConnection)> {
        let sharing_memory = self
            .by_key
            .keys()
            .filter(|other| other.destination == key.destination);
        let share = memory.poll_bytes() / sharing_memory.count().max(1);
        let busy_bytes = self.rate_limit.request_bytes(share);
        let (max_bytes, _) = cx
            .parts
            .config
            .fetch
            .sizes(response_bytes(session, busy_bytes));

        // If memory is short, the fetcher is woken again by the next acknowledgement from the
        // destination broker, or by the next timer tick.
        if !memory.has_room_for_poll(key.destination, max_bytes) {
            return None;
        }
        let FetcherState { sessions, backlog } = self.by_key.get_mut(&key)?;
        sessions.next_poll(session, busy_bytes, backlog, partitions, cx)
    }

    /// Takes back the connection of a request. Returns the response for [`Self::queue`], if there
    /// is a response.
    pub(super) fn ended(
        &mut self,
        end: FetchEnd,
        partitions: &mut Partitions,
        cx: &Context,
        effects: &mut Effects,
    ) -> Option<FetchedRecords> {
        let FetchEnd {
            key,
            lane,
            mut fetcher,
            mut requested,
            took,
            outcome,
        } = end;

        let metrics = &cx.parts.metrics;
        let throttled = fetcher.take_throttled();
        self.throttles.count(key.source, throttled, cx);

        let state = self.by_key.get_mut(&key)?;
        let session = state.sessions.on_lane(lane);
        // The duration of a quiet session's request says nothing about the network.
        if !matches!(session, Some(Session::Quiet(_))) {
            state
                .backlog
                .measure(outcome.as_ref().ok(), fetcher.round_trip(), took);
        }

        let received_bytes = fetcher.received_bytes();
        match session {
            Some(session) => state.sessions.release(session, fetcher, &mut requested),
            None => state.backlog.release(FetchConnection { lane, fetcher }),
        }

        match outcome {
            Ok(outcome) => {
                metrics.fetch_requests.with_label_values(&[&*cx.name]).inc();
                self.rate_limit.count(outcome.record_bytes);

                // The broker holds any other fetch for at most `max_wait`.
                let is_throttled = !throttled.is_zero();
                let ends_age = session
                    .and_then(|session| {
                        state
                            .sessions
                            .responded(session, &outcome, is_throttled, took)
                    })
                    .unwrap_or_else(|| took.saturating_sub(cx.parts.config.fetch.max_wait));
                if is_from_source(&outcome, &requested) {
                    cx.parts.source_contact.answered();
                    state.sessions.share_contact(partitions, cx);
                }
                note_contact(&outcome, &requested, ends_age, partitions, effects);

                Some(FetchedRecords {
                    key,
                    is_poll: session.is_some(),
                    is_throttled,
                    requested,
                    took,
                    frame_bytes: received_bytes.max(outcome.record_bytes),
                    outcome,
                })
            }
            Err(error) => {
                cx.count(&metrics.fetch_errors, error.label());
                debug!(
                    mirror = %cx.name,
                    broker = %key.source,
                    error = %chain(&error),
                    "fetch failed"
                );
                cx.parts.source.request_refresh();
                effects.wake_in(request::RETRY_PAUSE, Timer::Fetch(key));
                match session {
                    Some(session) => state.sessions.failed(session, cx),
                    None => state.backlog.leave(&requested),
                }
                None
            }
        }
    }

    /// Queues the batches that a worker has encoded again.
    pub(super) fn recoded(
        &mut self,
        recoded: Recoded,
        partitions: &mut Partitions,
        memory: &mut Memory,
        effects: &mut Effects,
    ) {
        if let Some(broker) = self.recoder.ended(recoded, partitions, memory, effects) {
            self.wake_for_broker(broker);
        }
    }

    /// Queues the batches of a response, and decides which partitions have a backlog.
    pub(super) fn queue(
        &mut self,
        records: FetchedRecords,
        partitions: &mut Partitions,
        memory: &mut Memory,
        cx: &Context,
        effects: &mut Effects,
    ) {
        let FetchedRecords {
            key,
            is_poll,
            is_throttled,
            requested,
            took,
            outcome,
            frame_bytes,
        } = records;
        let Some(FetcherState { backlog, .. }) = self.by_key.get_mut(&key) else {
            return;
        };

        let bytes = frame_bytes.saturating_add(entry_bytes(&outcome));
        let reservation = Arc::new(
            memory
                .reserve_for(key.destination, bytes)
                .for_backlog(!is_poll),
        );

        // A partition that was not requested, or that this process no longer has, is skipped.
        let mut sorted_requested = requested.clone();
        sorted_requested.sort_unstable_by_key(|entry| entry.key);
        let mut has_advanced = false;
        for fetched in outcome.partitions {
            if let Some(member) = partitions.key_of(&fetched.partition)
                && let Ok(index) = sorted_requested.binary_search_by_key(&member, |entry| entry.key)
                && let Some((requested, partition)) =
                    sorted_requested.get(index).zip(partitions.get_mut(member))
            {
                let origin = FetchOrigin {
                    offset: requested.offset,
                    fetcher: key,
                };
                let has_records = records::take(
                    partition,
                    origin,
                    fetched,
                    &reservation,
                    &mut self.recoder,
                    cx,
                    effects,
                );
                if has_records {
                    partition.source.received_records();
                    has_advanced = true;
                }
            }
        }

        // A partition that stays in the backlog may just have been crowded out of the response, and
        // a throttled response is always empty. Neither says anything about progress.
        let polled = if is_poll {
            requested
        } else {
            backlog.end_fetch(requested, partitions)
        };
        for entry in polled.iter().filter(|_| !is_throttled) {
            if let Some(partition) = partitions.get_mut(entry.key) {
                records::check_progress(partition, entry.offset, cx, effects);
            }
        }
        if is_poll && outcome.record_bytes > 0 {
            backlog.enter(&polled, partitions);
        }

        // Fetching again right after an early, empty response would be a busy loop.
        if has_advanced || took >= CROWDED_WAIT.min(cx.parts.config.fetch.max_wait) / 2 {
            self.due.insert(key);
        } else {
            effects.wake_in(EMPTY_PAUSE, Timer::Fetch(key));
        }
    }
}

/// A broker that rejects all partitions may belong to another cluster, so such a response does not
/// show that the source is reachable. OFFSET_OUT_OF_RANGE does, because only the leader of a partition
/// knows its offsets.
fn is_from_source(outcome: &FetchOutcome, requested: &[Requested]) -> bool {
    let rejected = outcome.partitions.iter().filter(|fetched| {
        ![ErrorCode::NONE, ErrorCode::OFFSET_OUT_OF_RANGE].contains(&fetched.error_code)
    });
    rejected.count() < requested.len()
}

/// Updates the time of the last contact with the source for each requested partition. One that is
/// missing from the response counts as answered, because an incremental fetch response omits
/// partitions without new data. `ends_age` is the maximum age of the end offsets in the response.
fn note_contact(
    outcome: &FetchOutcome,
    requested: &[Requested],
    ends_age: Duration,
    partitions: &mut Partitions,
    effects: &mut Effects,
) {
    let names_where = |condition: fn(&Fetched) -> bool| -> BTreeSet<&TopicPartition> {
        let matching = outcome
            .partitions
            .iter()
            .filter(|fetched| condition(fetched));
        matching.map(|fetched| &fetched.partition).collect()
    };

    let rejected = names_where(|fetched| !fetched.error_code.is_none());
    let diverged = names_where(|fetched| fetched.diverging.is_some());
    let now = Instant::now();
    for entry in requested {
        if let Some(partition) = partitions.get_mut(entry.key)
            && !rejected.contains(partition.name())
        {
            partition.source.fetched(now, ends_age);
            // The request carried the leader epoch of the last fetched record. A leader without
            // this record would have responded that the logs diverge. So even a newly elected
            // leader has now confirmed that it has the records, and appends may continue.
            if !diverged.contains(partition.name()) && partition.source.confirm(entry.epoch) {
                effects.schedule(entry.key, PartitionAction::Append);
            }
        }
    }
}

#[cfg(test)]
impl Fetchers {
    /// The connection of a fetcher's busy session, and whether its long poll is in flight.
    pub(super) fn poll(&self, key: FetcherKey) -> (Lane, bool) {
        self.by_key[&key].sessions.busy_poll()
    }
}
