//! Fetches from the source during a takeover, which serves records directly to the destination's
//! followers.
//!
//! A *feed* reads one partition and passes its records on in chunks, leaving out the holes. On any
//! error it simply ends: normal mirroring resumes afterwards, hits the same error and reports it.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, sleep, timeout};
use truemirror_config as config;
use truemirror_domain::error_chain::chain;
use truemirror_domain::fill::{FillRange, Kind, is_slow};
use truemirror_domain::partition::Reading;
use truemirror_domain::types::{BrokerId, TopicId, TopicPartition};
use truemirror_kafka::cluster::contact::Contact;
use truemirror_kafka::cluster::{Cluster, Lane};
use truemirror_kafka::records::fetch_session::{FetchLimits, Wanted};
use truemirror_kafka::records::fetcher::{FetchError, FetchOutcome, Fetched, Fetcher};
use truemirror_takeover::Chunk;
use truemirror_wire::batch::BatchError;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::recode::RecodeLimits;

use super::chunks::{ChunkError, Chunks};
use crate::context::Context;
use crate::partition::{Partition, RecordsOrder};
use crate::rate_limit::SharedPace;
use crate::response::Served;

/// The maximum size of a chunk. A chunk must fit into one segment, and the smallest segment that
/// Kafka 4 allows is twice this size.
const CHUNK_BYTES: usize = 512 << 10;

/// The maximum number of chunks that wait for the followers. Their memory has a limit too.
const QUEUED_CHUNKS: usize = 32;

/// The most memory that one feed uses. More would not make it faster.
const FEED_BYTES_AT_MOST: usize = 32 << 20;

/// The timeout of a fetch. It is short because the destination's clients are blocked during a
/// takeover.
const FETCH_TIMEOUT: Duration = Duration::from_secs(2);

/// If a feed has read only a hole for this long, it writes a control record at the offset reached.
/// Otherwise that progress would be lost when the takeover ends.
const LONG_HOLE: Duration = Duration::from_secs(5);

/// The pause after a response without partitions. A quota causes such a response.
const EMPTY_PAUSE: Duration = Duration::from_millis(50);

/// The connection to a source broker that feeds use. Normal mirroring numbers its fetch connections
/// from 1, so this one is free.
const LANE: Lane = Lane::Fetch(0);

/// Why a Fetch has no response. All feeds of the request get this error.
#[derive(Clone, Debug)]
pub(super) enum NoResponse {
    Failed(Arc<FetchError>),
    TimedOut(BrokerId),
}

/// Why a feed ends before the end of the source's log.
#[derive(Debug)]
pub(super) enum FeedError {
    NoResponse(NoResponse),
    LeftOut,
    Refused { offset: i64, code: ErrorCode },
    Diverged { offset: i64 },
    Damaged(BatchError),
    Chunk(ChunkError),
}

impl fmt::Display for FeedError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoResponse(NoResponse::Failed(error)) => write!(f, "source: {}", chain(&**error)),
            Self::NoResponse(NoResponse::TimedOut(broker)) => write!(
                f,
                "source broker {broker} has not responded to a Fetch within {FETCH_TIMEOUT:?}"
            ),
            Self::LeftOut => f.write_str("the source has left the partition out of its response"),
            Self::Refused { offset, code } => write!(
                f,
                "the source rejected a Fetch at offset {offset} with {code}"
            ),
            Self::Diverged { offset } => {
                write!(f, "the source's log differs from offset {offset} on")
            }
            Self::Damaged(error) => write!(f, "{}", chain(error)),
            Self::Chunk(error) => write!(f, "{error}"),
        }
    }
}

impl From<ChunkError> for FeedError {
    fn from(error: ChunkError) -> Self {
        Self::Chunk(error)
    }
}

/// The records of one partition during a takeover.
#[derive(Debug)]
pub(super) struct Feed {
    pub(super) partition: TopicPartition,
    /// For each chunk that was passed on, the totals of all batches up to its end.
    pub(super) served: Vec<Served>,
    pub(super) error: Option<FeedError>,
    topic_id: TopicId,
    order: RecordsOrder,
    chunks: Chunks,
    /// The offset at which the feed ends: the last stable offset of the first response. Without a
    /// fixed end, a busy source would make each takeover last as long as it is allowed to.
    until: Option<i64>,
    has_ended: bool,
    /// Dropping it tells the takeover that no more chunks come.
    sender: Option<mpsc::Sender<Chunk>>,
    sent_at: Instant,
    /// Limits the total size of the chunks that the followers have not fetched yet.
    memory: Arc<Semaphore>,
    memory_bytes: usize,
    /// The maximum size of the partition's records in a response.
    fetch_bytes: usize,
}

impl Feed {
    /// A feed from offset `end` on. Of its `memory_bytes`, a quarter is for a response, a quarter
    /// for the chunks of this response, and a half for the chunks that the followers fetch.
    pub(super) fn new(
        partition: &Partition,
        end: i64,
        order: RecordsOrder,
        memory_bytes: usize,
        cx: &Context,
    ) -> (Self, mpsc::Receiver<Chunk>) {
        let quarter = (memory_bytes.min(FEED_BYTES_AT_MOST) / 4).max(1);
        let machine = partition.machine();
        let limits = RecodeLimits {
            decompressed_bytes: cx.parts.memory_bytes.load(Ordering::Relaxed),
            batch_bytes: machine.config().max_batch_bytes,
        };

        let (sender, receiver) = mpsc::channel(QUEUED_CHUNKS);
        let feed = Self {
            partition: partition.name().clone(),
            served: Vec::new(),
            error: None,
            topic_id: partition.source_topic_id(),
            chunks: Chunks::new(
                Reading::at(end, order.last_epoch),
                machine.producer_id(),
                order.producer_epoch,
                limits,
                quarter.min(CHUNK_BYTES),
            ),
            order,
            until: None,
            has_ended: false,
            sender: Some(sender),
            sent_at: Instant::now(),
            memory: Arc::new(Semaphore::new(quarter * 2)),
            memory_bytes: quarter * 2,
            fetch_bytes: quarter,
        };
        (feed, receiver)
    }

    /// Builds this partition's entry in a Fetch request. It carries the epoch of the source leader
    /// that has confirmed the copied records, so any other leader rejects it.
    fn fetch_entry(&self, partition_bytes: usize) -> Wanted {
        let reading = self.chunks.reading();
        let bytes = partition_bytes.min(self.fetch_bytes);
        Wanted {
            partition: self.partition.clone(),
            topic_id: self.topic_id,
            fetch_offset: reading.offset,
            current_leader_epoch: self.order.source_epoch,
            last_fetched_epoch: reading.epoch,
            partition_max_bytes: i32::try_from(bytes).unwrap_or(i32::MAX),
        }
    }

    fn fail(&mut self, error: FeedError) {
        self.error = Some(error);
        self.has_ended = true;
    }

    /// Handles the partition's part of a response. Only the partition that `is_first` in the
    /// request is guaranteed to receive a batch, if there is one.
    fn take(&mut self, fetched: Fetched, is_first: bool) -> Result<(), FeedError> {
        let offset = self.chunks.reading().offset;
        let code = fetched.error_code;
        if !code.is_none() {
            return Err(FeedError::Refused { offset, code });
        }
        if let Some((_, offset)) = fetched.diverging {
            return Err(FeedError::Diverged { offset });
        }

        let until = *self.until.get_or_insert(fetched.last_stable_offset);
        self.chunks.take(&fetched.batches, fetched.aborted)?;
        if let Some(fault) = fetched.fault {
            return Err(FeedError::Damaged(fault));
        }

        let reached = self.chunks.reading().offset;
        self.has_ended = reached >= until || (is_first && reached == offset);
        if !self.has_ended && self.sent_at.elapsed() < LONG_HOLE {
            return Ok(());
        }

        let sum = self.chunks.sum();
        // No record was found, so the log must at least advance over the hole. Otherwise the
        // takeover would leave the log unchanged, and the same takeover would be started again.
        let is_only_hole = sum.bytes == 0;
        if is_only_hole && self.has_ended {
            self.chunks.skip_to(&self.order.after_hole);
        }
        let hole = FillRange::between(Kind::Holes, sum.end_offset, self.chunks.reading().offset);
        let conditions = self.order.conditions;
        if is_only_hole || conditions.is_initial || is_slow(hole, conditions) {
            self.chunks.end_hole()?;
        }
        Ok(())
    }

    /// Passes the chunks on, as fast as the followers make room for them.
    async fn deliver(&mut self) -> &mut Self {
        while let Some(sender) = self.sender.clone()
            && let Some((bytes, sum)) = self.chunks.pop()
        {
            // A chunk that exceeds the memory limit takes all of the memory, so it is sent alone.
            let needed = u32::try_from(bytes.len().min(self.memory_bytes)).unwrap_or(u32::MAX);
            let is_sent = match Arc::clone(&self.memory).acquire_many_owned(needed).await {
                Ok(memory) => {
                    let chunk = Chunk {
                        end_offset: sum.end_offset,
                        bytes,
                        memory,
                    };
                    sender.send(chunk).await.is_ok()
                }
                Err(_) => false,
            };
            if !is_sent {
                self.has_ended = true;
                break;
            }
            self.served.push(sum);
            self.sent_at = Instant::now();
        }

        self.sender
            .take_if(|sender| self.has_ended || sender.is_closed());
        self
    }
}

/// One Fetch for several feeds.
struct Request {
    entries: Vec<Wanted>,
    limits: FetchLimits,
}

/// The source, and the limits for reading it.
#[derive(Clone, Debug)]
pub(super) struct Source {
    cluster: Cluster,
    contact: Arc<Contact>,
    config: config::Fetch,
    fetch_pace: SharedPace,
    append_pace: SharedPace,
}

impl Source {
    pub(super) fn new(fetch_pace: SharedPace, append_pace: SharedPace, cx: &Context) -> Self {
        Self {
            cluster: cx.parts.source.clone(),
            contact: Arc::clone(&cx.parts.source_contact),
            config: cx.parts.config.fetch,
            fetch_pace,
            append_pace,
        }
    }

    /// Fetches until all feeds have ended. This is cancel safe, because each feed keeps the list of
    /// the chunks that it has passed on.
    pub(super) async fn read(&self, feeds: &mut [Feed]) {
        let mut by_broker: BTreeMap<BrokerId, VecDeque<&mut Feed>> = BTreeMap::new();
        for feed in feeds {
            let broker = feed.order.source_leader;
            by_broker.entry(broker).or_default().push_back(feed);
        }

        let mut readers = Vec::new();
        for (broker, feeds) in by_broker {
            readers.push(self.read_broker(broker, feeds));
        }
        join_all(readers).await;
    }

    /// Fetches for the feeds of one source broker. Each request includes only the feeds that have
    /// passed on all their chunks, so a partition with slow followers delays no other partition.
    async fn read_broker(&self, broker: BrokerId, mut ready: VecDeque<&mut Feed>) {
        let mut delivering = FuturesUnordered::new();
        let mut request_bytes = CHUNK_BYTES;
        loop {
            while let Some(Some(feed)) = delivering.next().now_or_never() {
                rejoin(feed, &mut ready);
            }
            if ready.is_empty() {
                match delivering.next().await {
                    Some(feed) => rejoin(feed, &mut ready),
                    None => return,
                }
                continue;
            }

            let mut requested = std::mem::take(&mut ready);
            let request = self.request(requested.make_contiguous(), &mut request_bytes);
            let mut fetching = pin!(self.fetch(broker, request));
            let (response, took) = loop {
                tokio::select! {
                    biased;
                    Some(feed) = delivering.next() => rejoin(feed, &mut ready),
                    ended = &mut fetching => break ended,
                }
            };

            // Adapt the request size so that a response arrives well within the timeout, even over
            // a slow link.
            if took < FETCH_TIMEOUT / 8 {
                request_bytes = request_bytes.saturating_mul(2);
            } else if took > FETCH_TIMEOUT / 2 {
                request_bytes /= 2;
            }
            for feed in self.take(response, requested, &mut ready) {
                delivering.push(feed.deliver());
            }
        }
    }

    /// Builds the next Fetch request. It first lowers `request_bytes` to what the feeds' memory and
    /// the rate limits allow.
    fn request(&self, feeds: &[&mut Feed], request_bytes: &mut usize) -> Request {
        let memory_bytes: usize = feeds.iter().map(|feed| feed.fetch_bytes).sum();
        let bytes = self.fetch_pace.request_bytes(*request_bytes);
        *request_bytes = self.append_pace.request_bytes(bytes).clamp(1, memory_bytes);
        let (max_bytes, partition_bytes) = self.config.backlog_sizes(*request_bytes, feeds.len());

        let limits = FetchLimits {
            max_wait_ms: 0,
            min_bytes: 1,
            max_bytes: i32::try_from(max_bytes).unwrap_or(i32::MAX),
            read_committed: true,
        };
        let entries = feeds.iter().map(|feed| feed.fetch_entry(partition_bytes));
        Request {
            entries: entries.collect(),
            limits,
        }
    }

    /// Returns the response, and the time that the source took for it.
    async fn fetch(
        &self,
        broker: BrokerId,
        request: Request,
    ) -> (Result<FetchOutcome, NoResponse>, Duration) {
        let Request { entries, limits } = request;
        let pause = self.fetch_pace.wait().max(self.append_pace.wait());
        if !pause.is_zero() {
            sleep(pause).await;
        }

        let sent_at = Instant::now();
        let cluster = self.cluster.clone();
        let fetching =
            Fetcher::without_session().fetch(cluster, broker, LANE, entries, limits, FETCH_TIMEOUT);
        let response = match timeout(FETCH_TIMEOUT, Box::pin(fetching)).await {
            Ok((_, outcome)) => outcome.map_err(|error| NoResponse::Failed(Arc::new(error))),
            Err(_) => Err(NoResponse::TimedOut(broker)),
        };

        let took = sent_at.elapsed();
        if matches!(&response, Ok(outcome) if outcome.partitions.is_empty()) {
            sleep(EMPTY_PAUSE).await;
        }
        (response, took)
    }

    /// Hands each feed its part of the response, and returns the feeds that have advanced or ended.
    /// The others go to the front of `ready`, because a broker fills its response in the order of
    /// the request, so they are served first next time.
    fn take<'f>(
        &self,
        response: Result<FetchOutcome, NoResponse>,
        requested: VecDeque<&'f mut Feed>,
        ready: &mut VecDeque<&'f mut Feed>,
    ) -> Vec<&'f mut Feed> {
        let mut by_name = response.map(|outcome| {
            self.fetch_pace.count(outcome.record_bytes);
            let partitions = outcome.partitions.into_iter();
            let named = partitions.map(|fetched| (fetched.partition.clone(), fetched));
            named.collect::<BTreeMap<_, _>>()
        });
        let is_throttled = by_name.as_ref().is_ok_and(BTreeMap::is_empty);

        let mut changed = Vec::new();
        for (place, feed) in requested.into_iter().enumerate().rev() {
            let offset = feed.chunks.reading().offset;
            let before = feed.chunks.sum();
            let fetched = by_name
                .as_mut()
                .map(|by_name| by_name.remove(&feed.partition));
            let taken = match fetched {
                Ok(Some(fetched)) => {
                    if fetched.error_code.is_none() {
                        self.contact.answered();
                    }
                    feed.take(fetched, place == 0)
                }
                Ok(None) if is_throttled => Ok(()),
                Ok(None) => Err(FeedError::LeftOut),
                Err(error) => Err(FeedError::NoResponse(error.clone())),
            };
            if let Err(error) = taken {
                self.cluster.request_refresh();
                feed.fail(error);
            }

            let bytes = feed.chunks.sum().bytes.saturating_sub(before.bytes);
            self.append_pace.count(usize::try_from(bytes).unwrap_or(0));
            if feed.has_ended || bytes > 0 || feed.chunks.reading().offset > offset {
                changed.push(feed);
            } else {
                ready.push_front(feed);
            }
        }
        changed.reverse();
        changed
    }
}

/// A feed that has passed on its chunks is read again, unless it has ended.
fn rejoin<'f>(feed: &'f mut Feed, ready: &mut VecDeque<&'f mut Feed>) {
    if feed.sender.is_some() {
        ready.push_back(feed);
    }
}
