//! The logs that truemirror leads, and the responses of their followers. Must not decide a
//! response: `domain::takeover` does.

use std::collections::HashMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep_until};
use truemirror_domain::takeover::{
    CutLog, Demand, FollowerRequest, FollowerResponse, Served, ServedLog, Unserved,
};
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicId, TopicPartition};
use truemirror_wire::api::fetch::{EpochEndOffset, FetchRequest, PartitionData};
use truemirror_wire::error_code::ErrorCode;

use super::broker::{Heartbeats, is_alive};
use super::load::{Chunk, Content, Load, Permit};

/// The longest wait with a response (`replica.fetch.wait.max.ms`).
const LONG_POLL: Duration = Duration::from_millis(500);

/// A partition by the id of its topic and by its index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct LogKey {
    pub(super) topic_id: TopicId,
    pub(super) partition: i32,
}

enum Log {
    Cut(CutLog),
    Loaded(Loaded),
}

/// The log of a [`Load`].
struct Loaded {
    partition: TopicPartition,
    log: ServedLog<Bytes>,
    permit: Permit,
    reached: Arc<AtomicI64>,
}

impl Loaded {
    /// The log. Without the permit it begins no jump or chunk.
    fn permitted(&mut self) -> &mut ServedLog<Bytes> {
        if !(self.permit)() {
            self.log.finish(Unserved::Withdrawn);
        }
        &mut self.log
    }
}

/// One partition of a Fetch request, and its response so far.
struct Asked {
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
        // Followers never lower their log start to this.
        log_start_offset: 0,
        records: Some(records),
        ..PartitionData::default()
    }
}

impl Asked {
    fn refuse(&mut self) {
        self.data = refused(self.key.partition, ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }

    /// Returns true if the response must not wait.
    fn answer_cut(&mut self, follower: BrokerId, log: &mut CutLog) -> bool {
        // A cut log takes each call for a new request.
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

    /// Returns true if the response must not wait. Takes the bytes of a chunk from `room`.
    fn answer_served(
        &mut self,
        follower: BrokerId,
        log: &mut ServedLog<Bytes>,
        room: &mut usize,
    ) -> bool {
        let response = log.answer(follower, self.requested, *room > 0);
        let is_news = !matches!(response, Served::NotLeader | Served::NothingNew);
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
        is_news
    }
}

/// The logs that followers may ask about.
pub(super) struct Logs {
    logs: Mutex<HashMap<LogKey, Log>>,
    /// Wakes the requests that wait.
    changed: Notify,
    /// Wakes the feeds.
    demanded: Notify,
    heartbeats: Heartbeats,
}

impl Logs {
    /// Serves no log yet. Answers nobody unless the controllers take us for alive.
    pub(super) fn new(heartbeats: Heartbeats) -> Self {
        Self {
            logs: Mutex::default(),
            changed: Notify::new(),
            demanded: Notify::new(),
            heartbeats,
        }
    }

    fn logs(&self) -> MutexGuard<'_, HashMap<LogKey, Log>> {
        self.logs.lock().unwrap_or_else(PoisonError::into_inner)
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
        match self.logs().get_mut(&key) {
            Some(Log::Loaded(loaded)) => Some(act(loaded.permitted())),
            Some(Log::Cut(_)) | None => None,
        }
    }

    /// Serves a cut log as soon as we lead the partition.
    pub(super) fn open(&self, key: LogKey, log: CutLog) {
        self.logs().insert(key, Log::Cut(log));
        self.changed.notify_waiters();
    }

    /// Serves a load to these replicas as soon as we lead the partition. Returns its chunks, for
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
        self.logs().insert(key, Log::Loaded(loaded));
        chunks
    }

    /// Moves chunks into a log whenever it has room. Ends with the chunks, and at the latest when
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

    /// Serves the log no more.
    pub(super) fn close(&self, key: LogKey) {
        match self.logs().get_mut(&key) {
            Some(Log::Cut(log)) => log.close(),
            Some(Log::Loaded(loaded)) => loaded.log.fail(Unserved::Withdrawn),
            None => {}
        }
        self.wake_all();
    }

    /// True if the logs of all these brokers end where our cut log ends.
    pub(super) fn is_cut_at(&self, key: LogKey, brokers: &[BrokerId]) -> bool {
        matches!(self.logs().get(&key), Some(Log::Cut(log)) if log.is_cut_at(brokers))
    }

    /// The outcome of a load; `None` while it is served. If it `is_late`, it begins no further jump
    /// or chunk.
    pub(super) fn outcome(&self, key: LogKey, is_late: bool) -> Option<Result<(), Unserved>> {
        self.with_served(key, |log| {
            if is_late {
                log.finish(Unserved::Late);
            }
            log.outcome()
        })?
    }

    /// The offset at which this follower shall start its log again, if the partition jumps.
    pub(super) fn start_for(
        &self,
        follower: BrokerId,
        partition: &TopicPartition,
        epoch: LeaderEpoch,
    ) -> Option<i64> {
        let start = self.logs().values().find_map(|log| match log {
            Log::Loaded(loaded) if loaded.partition == *partition => {
                loaded.log.start_for(follower, epoch)
            }
            Log::Loaded(_) | Log::Cut(_) => None,
        });
        if is_alive(&self.heartbeats) {
            start
        } else {
            None
        }
    }

    /// The responses for all partitions of a request, in its order.
    pub(super) async fn respond(
        &self,
        follower: BrokerId,
        request: &FetchRequest,
    ) -> Vec<(TopicId, PartitionData)> {
        let wait = u64::try_from(request.max_wait_ms).unwrap_or(0);
        let deadline = Instant::now() + Duration::from_millis(wait).min(LONG_POLL);
        // As with a real leader, the first chunk always fits.
        let room = usize::try_from(request.max_bytes).unwrap_or(0).max(1);

        let mut asked = Vec::new();
        for topic in &request.topics {
            asked.extend(topic.partitions.iter().map(|partition| Asked {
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
            // A refusal would keep the follower away for a second. The log may open in a moment.
            tokio::select! {
                biased;
                () = changed => {}
                () = sleep_until(deadline) => break,
            }
        }

        let responses = asked
            .into_iter()
            .map(|asked| (asked.key.topic_id, asked.data));
        responses.collect()
    }

    /// Tells the logs of loads where a follower is. That can open a gate, move a high watermark and
    /// free a chunk.
    fn note(&self, follower: BrokerId, partitions: &[Asked]) {
        let mut logs = self.logs();
        for asked in partitions {
            if let Some(Log::Loaded(loaded)) = logs.get_mut(&asked.key) {
                loaded.log.fetched(follower, asked.requested);
                let high_watermark = loaded.log.high_watermark();
                loaded.reached.store(high_watermark, Ordering::Relaxed);
            }
        }
        drop(logs);
        self.wake_all();
    }

    /// Updates the responses. Returns true if one of them must not wait.
    fn answer(&self, follower: BrokerId, partitions: &mut [Asked], mut room: usize) -> bool {
        let is_alive = is_alive(&self.heartbeats);
        let mut logs = self.logs();
        let mut has_news = false;
        for asked in partitions {
            let log = if is_alive {
                logs.get_mut(&asked.key)
            } else {
                None
            };
            match log {
                Some(Log::Cut(log)) => has_news |= asked.answer_cut(follower, log),
                Some(Log::Loaded(loaded)) => {
                    has_news |= asked.answer_served(follower, loaded.permitted(), &mut room);
                }
                None => asked.refuse(),
            }
        }
        has_news
    }
}
