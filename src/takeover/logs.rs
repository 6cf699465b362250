//! Builds the Fetch responses for the real brokers during a takeover. It keeps an in-memory
//! stand-in for each log. For a truncation, that log ends earlier than the followers' logs, so they
//! truncate. For a load, it makes them restart at a later offset, or serves them chunks of batches
//! that the caller feeds in.
//!
//! This file does the locking and the long polling. `domain::takeover` decides what each response
//! says.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep_until};
use truemirror_domain::takeover::{
    CutLog, Demand, FollowerRequest, FollowerResponse, Served, ServedLog, Unserved,
};
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicId, TopicPartition};
use truemirror_wire::api::fetch::{EpochEndOffset, FetchRequest, PartitionData};
use truemirror_wire::error_code::ErrorCode;

use super::broker::{Heartbeats, is_alive};
use super::load::{Chunk, Content, Load, WriteAllowed};

/// The longest time that a response is delayed (`replica.fetch.wait.max.ms`).
const LONG_POLL: Duration = Duration::from_millis(500);

/// Identifies a partition by topic ID and partition index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct LogKey {
    pub(super) topic_id: TopicId,
    pub(super) partition: i32,
}

enum Log {
    /// A log that the followers are to truncate.
    Cut(CutLog),
    Loaded(Loaded),
}

/// The state of a partition that receives a [`Load`].
struct Loaded {
    partition: TopicPartition,
    log: ServedLog<Bytes>,
    /// Says whether this process may still write to the partition.
    permit: WriteAllowed,
    /// Reports the current high watermark to the caller.
    reached: Arc<AtomicI64>,
}

impl Loaded {
    /// Returns the log, after checking that this process may still write. If it may not, the log
    /// starts no further jump or chunk.
    fn permitted(&mut self) -> &mut ServedLog<Bytes> {
        if !(self.permit)() {
            self.log.finish(Unserved::Withdrawn);
        }
        &mut self.log
    }
}

/// One partition of a Fetch request, with the response prepared for it so far.
struct FetchedPartition {
    key: LogKey,
    requested: FollowerRequest,
    data: PartitionData,
}

fn refused(partition_index: i32, error_code: ErrorCode) -> PartitionData {
    PartitionData {
        partition_index,
        error_code,
        high_watermark: -1,
        records: Some(Bytes::new()),
        ..PartitionData::default()
    }
}

fn accepted(partition_index: i32, high_watermark: i64, records: Bytes) -> PartitionData {
    PartitionData {
        partition_index,
        high_watermark,
        last_stable_offset: high_watermark,
        // A follower never lowers its log start offset, so 0 has no effect.
        log_start_offset: 0,
        records: Some(records),
        ..PartitionData::default()
    }
}

impl FetchedPartition {
    fn refuse(&mut self) {
        self.data = refused(self.key.partition, ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }

    /// Prepares the response for a truncated log. Returns true if it must be sent without waiting.
    fn respond_truncated(&mut self, follower: BrokerId, log: &mut CutLog) -> bool {
        // The response is already prepared. The log treats each call as a new Fetch request, so do
        // not ask it again during the same long poll.
        if self.data.error_code.is_none() {
            return false;
        }

        let response = log.answer(follower, self.requested);
        if response == FollowerResponse::NotLeader {
            return false;
        }

        self.data = accepted(self.key.partition, log.end(), Bytes::new());
        if let FollowerResponse::Diverges { epoch, end } = response {
            self.data.diverging_epoch = EpochEndOffset {
                epoch,
                end_offset: end,
            };
        }
        response != FollowerResponse::NothingNew
    }

    /// Prepares the response for a load. Returns true if it must be sent without waiting. `room` is
    /// the number of bytes left in the response, and is reduced by the size of a chunk.
    fn respond_loaded(
        &mut self,
        follower: BrokerId,
        log: &mut ServedLog<Bytes>,
        room: &mut usize,
    ) -> bool {
        let response = log.answer(follower, self.requested, *room > 0);
        let is_urgent = !matches!(response, Served::NotLeader | Served::NothingNew);
        let index = self.key.partition;
        let high_watermark = log.high_watermark();

        match response {
            Served::NotLeader => self.refuse(),
            Served::OutOfRange => self.data = refused(index, ErrorCode::OFFSET_OUT_OF_RANGE),
            Served::Chunk(bytes) => {
                *room = room.saturating_sub(bytes.len());
                self.data = accepted(index, high_watermark, bytes);
            }
            Served::HighWatermark | Served::NothingNew => {
                self.data = accepted(index, high_watermark, Bytes::new());
            }
        }
        is_urgent
    }
}

/// All logs that truemirror currently serves to followers.
pub(super) struct Logs {
    logs: Mutex<HashMap<LogKey, Log>>,
    /// Wakes the Fetch requests that are long polling.
    changed: Notify,
    /// Wakes the `feed` calls that are waiting for a log to need another chunk.
    demanded: Notify,
    heartbeats: Heartbeats,
}

impl Logs {
    /// Starts without logs. Followers get NOT_LEADER_OR_FOLLOWER unless the `heartbeats` show that
    /// the controllers consider us alive.
    pub(super) fn new(heartbeats: Heartbeats) -> Self {
        Self {
            logs: Mutex::default(),
            changed: Notify::new(),
            demanded: Notify::new(),
            heartbeats,
        }
    }

    fn wake_all(&self) {
        self.changed.notify_waiters();
        self.demanded.notify_waiters();
    }

    fn with_served<T>(
        &self,
        key: LogKey,
        act: impl FnOnce(&mut ServedLog<Bytes>) -> T,
    ) -> Option<T> {
        match self.logs.lock().get_mut(&key) {
            Some(Log::Loaded(loaded)) => Some(act(loaded.permitted())),
            Some(Log::Cut(_)) | None => None,
        }
    }

    /// Adds a truncated log, which is served as soon as we lead the partition.
    pub(super) fn open(&self, key: LogKey, log: CutLog) {
        self.logs.lock().insert(key, Log::Cut(log));
        self.changed.notify_waiters();
    }

    /// Adds a load, which is served to these replicas as soon as we lead the partition. `followed`
    /// is the epoch of the real leader. Returns the receiver of its chunks, if it has any, for
    /// [`Logs::feed`].
    pub(super) fn load(
        &self,
        load: Load,
        replicas: &[BrokerId],
        followed: LeaderEpoch,
    ) -> Option<mpsc::Receiver<Chunk>> {
        let mut log = ServedLog::new(load.end, replicas, followed);
        let chunks = match load.content {
            Content::Jump { start } => {
                log.jump(start);
                None
            }
            Content::Records(chunks) => Some(chunks),
        };

        let key = LogKey {
            topic_id: load.topic_id,
            partition: load.partition.partition,
        };
        let loaded = Loaded {
            partition: load.partition,
            log,
            permit: load.permit,
            reached: load.reached,
        };
        self.logs.lock().insert(key, Log::Loaded(loaded));
        chunks
    }

    /// Moves chunks into a log whenever it has room. Returns when there are no more chunks, or when
    /// the log is closed.
    pub(super) async fn feed(&self, key: LogKey, mut chunks: mpsc::Receiver<Chunk>) {
        loop {
            let demanded = self.demanded.notified();
            let epoch = match self.with_served(key, |log| log.demand()) {
                Some(Demand::Now(epoch)) => epoch,
                Some(Demand::Later) => {
                    demanded.await;
                    continue;
                }
                Some(Demand::Never) | None => return,
            };

            let chunk = tokio::select! {
                biased;
                chunk = chunks.recv() => chunk,
                () = demanded => continue,
            };

            let stamped = chunk.map(|chunk| chunk.stamped(epoch));
            self.with_served(key, |log| match stamped {
                Some(Some((offsets, bytes))) => log.push(offsets, bytes),
                Some(None) => log.fail(Unserved::Damaged),
                None => log.end_feed(),
            });
            self.changed.notify_waiters();
        }
    }

    /// Stops serving the log.
    pub(super) fn close(&self, key: LogKey) {
        match self.logs.lock().get_mut(&key) {
            Some(Log::Cut(log)) => log.close(),
            Some(Log::Loaded(loaded)) => loaded.log.fail(Unserved::Withdrawn),
            None => {}
        }
        self.wake_all();
    }

    /// See [`CutLog::stray_end`].
    pub(super) fn stray_end(&self, key: LogKey) -> Option<i64> {
        match self.logs.lock().get(&key)? {
            Log::Cut(log) => log.stray_end(),
            Log::Loaded(_) => None,
        }
    }

    /// True if all these brokers have truncated their logs to our end offset.
    pub(super) fn is_cut_at(&self, key: LogKey, brokers: &[BrokerId]) -> bool {
        matches!(self.logs.lock().get(&key), Some(Log::Cut(log)) if log.is_cut_at(brokers))
    }

    /// The outcome of a load; `None` while it is still being served. If `is_late` is true, it
    /// starts no further jump or chunk.
    pub(super) fn outcome(&self, key: LogKey, is_late: bool) -> Option<Result<(), Unserved>> {
        self.with_served(key, |log| {
            if is_late {
                log.finish(Unserved::Late);
            }
            log.outcome()
        })?
    }

    /// The offset at which this follower must restart its log, if the partition jumps.
    pub(super) fn start_for(
        &self,
        follower: BrokerId,
        partition: &TopicPartition,
        epoch: LeaderEpoch,
    ) -> Option<i64> {
        let start = self.logs.lock().values().find_map(|log| match log {
            Log::Loaded(loaded) if loaded.partition == *partition => {
                loaded.log.start_for(follower, epoch)
            }
            Log::Loaded(_) | Log::Cut(_) => None,
        });
        start.filter(|_| is_alive(&self.heartbeats))
    }

    /// The responses for all partitions of a Fetch request, in request order. Waits until there is
    /// something new to send, or the long poll ends.
    pub(super) async fn respond(
        &self,
        follower: BrokerId,
        request: &FetchRequest,
    ) -> Vec<(TopicId, PartitionData)> {
        let wait = u64::try_from(request.max_wait_ms).unwrap_or(0);
        let deadline = Instant::now() + Duration::from_millis(wait).min(LONG_POLL);
        // As with a real leader, the first chunk is returned even if it exceeds the limit.
        let room = usize::try_from(request.max_bytes).unwrap_or(0).max(1);

        let mut asked = Vec::new();
        for topic in &request.topics {
            asked.extend(topic.partitions.iter().map(|partition| FetchedPartition {
                key: LogKey {
                    topic_id: topic.topic_id,
                    partition: partition.partition,
                },
                requested: FollowerRequest {
                    leader_epoch: partition.current_leader_epoch,
                    offset: partition.fetch_offset,
                    last_epoch: partition.last_fetched_epoch,
                },
                data: refused(partition.partition, ErrorCode::NOT_LEADER_OR_FOLLOWER),
            }));
        }

        self.note(follower, &asked);
        loop {
            let changed = self.changed.notified();
            if self.answer(follower, &mut asked, room) || Instant::now() >= deadline {
                break;
            }
            // Wait even if the prepared response is an error. The follower would back off for a
            // second after it, and the log may be added in a moment.
            tokio::select! {
                biased;
                () = changed => {}
                () = sleep_until(deadline) => break,
            }
        }

        // This follower may be the last one that a truncation has waited for.
        self.changed.notify_waiters();
        let responses = asked
            .into_iter()
            .map(|asked| (asked.key.topic_id, asked.data));
        responses.collect()
    }

    /// Records a follower's fetch offsets. That can allow a truncation or a load to start, advance a
    /// high watermark, or free the memory of a chunk.
    fn note(&self, follower: BrokerId, partitions: &[FetchedPartition]) {
        let mut logs = self.logs.lock();
        for asked in partitions {
            match logs.get_mut(&asked.key) {
                Some(Log::Loaded(loaded)) => {
                    loaded.log.fetched(follower, asked.requested);
                    let high_watermark = loaded.log.high_watermark();
                    loaded.reached.store(high_watermark, Ordering::Relaxed);
                }
                Some(Log::Cut(log)) => log.fetched(follower, asked.requested),
                None => {}
            }
        }
        drop(logs);
        self.wake_all();
    }

    /// Updates the prepared responses. Returns true if one of them must be sent without waiting.
    fn answer(
        &self,
        follower: BrokerId,
        partitions: &mut [FetchedPartition],
        mut room: usize,
    ) -> bool {
        let is_alive = is_alive(&self.heartbeats);
        let mut logs = self.logs.lock();
        let mut must_respond_now = false;
        for asked in partitions {
            match logs.get_mut(&asked.key).filter(|_| is_alive) {
                Some(Log::Cut(log)) => must_respond_now |= asked.respond_truncated(follower, log),
                Some(Log::Loaded(loaded)) => {
                    must_respond_now |=
                        asked.respond_loaded(follower, loaded.permitted(), &mut room);
                }
                None => asked.refuse(),
            }
        }
        must_respond_now
    }
}
