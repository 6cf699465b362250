//! The results of everything that a mirror's task waits for: requests to brokers and to the state
//! topic, and jobs on worker threads. Each future resolves to one `Response`, which the event loop
//! in `lib.rs` passes to the component that started it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use truemirror_coordinator::{Unavailable, WriteResponse};
use truemirror_domain::append::unconfirmed::UnconfirmedOffsets;
use truemirror_domain::append::{self, EndRead, FillResponse, OverlappedFill, ProducerEntry};
use truemirror_domain::fill::FillStage;
use truemirror_domain::partition::{BulkRequestError, Checked, SourceEnds, Undecided};
use truemirror_domain::shard::PartitionWrite;
use truemirror_domain::state_topic::values::PartitionValue;
use truemirror_domain::status::OpenTransaction;
use truemirror_domain::topics::write_fence::ClusterAcls;
use truemirror_domain::types::{BrokerId, LeaderEpoch, ProducerId, TopicId, TopicPartition};
use truemirror_kafka::cluster::Lane;
use truemirror_kafka::consumer_groups::readers::{Readers, ReadersError};
use truemirror_kafka::network::connect::ConnectError;
use truemirror_kafka::network::connection::Connection;
use truemirror_kafka::offsets::PartitionError;
use truemirror_kafka::records::fetcher::{FetchError, FetchOutcome, Fetcher};
use truemirror_kafka::records::reader::ReadError;
use truemirror_kafka::records::replica::ReplicaError;
use truemirror_takeover::TakeoverError;
use truemirror_takeover::stuck_watermarks::WatermarkWatch;
use truemirror_verify::PartitionReport;
use truemirror_verify::alignment::Alignment;
use truemirror_wire::batch::RawBatch;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::fillers::Filled;
use truemirror_wire::recode::{Piece, RecodeError};

use super::keys::{FetcherKey, LaneKey, MarkerLane, PartitionKey, Tag};
use super::offsets::EndOffsetsError;
use super::share_groups::Search;

/// The result of a search for other producers at the destination.
#[derive(Clone, Copy, Debug)]
pub(crate) enum OthersResponse {
    /// Whether the principal may describe all topics; `None` if the cluster did not respond.
    SeesAllTopics(Option<bool>),
    /// The sum of the end offsets of those partitions on `leader` that no mirror writes to.
    Ends {
        leader: BrokerId,
        sum: i64,
        /// The sum covers all of these partitions.
        is_complete: bool,
    },
}

/// The result of a request or a job.
pub(crate) enum Response {
    Fetched(Box<FetchEnd>),
    Recoded(Recoded),
    Joined(Box<Joined>),
    /// A worker has encoded the next batch of a bulk fill.
    Encoded(PartitionKey, Box<Option<Filled>>),
    Produced(Produced),
    Connected(LaneKey, Result<Connection, ConnectError>),
    /// The round trip of a ping; `None` if the broker did not respond.
    Pinged(LaneKey, Option<Duration>),
    Others(OthersResponse),
    LogEnds(Vec<(Tag, Option<EndRead>)>),
    Watermarks {
        broker: BrokerId,
        watermarks: Vec<(Tag, i64)>,
        took: Duration,
    },
    WatermarksChecked(Box<WatermarkWatch>),
    /// The responses to control batches that fill offsets without records.
    Filled(MarkerLane, Vec<(Tag, FillResponse)>),
    FillersDecided(DecidedFillers),
    FillersResponded(FillersResponse),
    /// The result of comparing both logs before a partition's first append.
    Aligned {
        pair: FetcherKey,
        tag: Tag,
        alignment: Alignment,
    },
    /// The result of a background comparison of `offsets` on both clusters.
    Verified {
        tag: Tag,
        offsets: Range<i64>,
        /// `None` if the comparison panicked.
        report: Option<PartitionReport>,
    },
    Written(Vec<Written>),
    StateRead(PartitionKey, Result<Option<PartitionValue>, Unavailable>),
    /// The source's end offsets, for partitions whose mirroring is being stopped.
    StopEnds(Vec<(Tag, Result<SourceEnds, EndOffsetsError>)>),
    /// For each partition, a leader epoch of the source and the offset at which that epoch ends.
    EpochEnds(Vec<(Tag, (LeaderEpoch, i64))>),
    /// The end offsets of FAILED and PAUSED partitions, which are not fetched.
    RestingEnds {
        source_ends: Vec<(Tag, SourceEnds)>,
        destination_high_watermarks: Vec<(Tag, i64)>,
    },
    /// The consumer groups that read the destination's topics.
    Readers(Result<Readers, ReadersError>),
    /// The facts of the destination that say who could see fillers.
    Audience {
        /// Empty if they cannot be listed, for example without an authorizer.
        acls: ClusterAcls,
        subscribers: Result<Readers, ReadersError>,
    },
    ShareGroups(Search),
    OwnEnd {
        key: PartitionKey,
        /// The log end offset of a partition whose mirroring was stopped while it was filling
        /// offsets whose records had expired on the source.
        log_end: i64,
        /// The end of truemirror's own batches in this log.
        own_end: Result<i64, ReplicaError>,
    },
    Bulk(BulkResponse),
    ProducerExpiration(Option<Duration>),
    /// The outcome for each partition of a takeover. Empty if its task panicked.
    TakeoverEnded(BTreeMap<TopicPartition, TakeoverOutcome>),
    /// The result of cleaning up what an earlier takeover left in the cluster. `None` if the task
    /// panicked.
    Tidied(Option<Result<(), TakeoverError>>),
    Partitions(Vec<(Tag, PartitionResponse)>),
}

/// A response that only matters to the append state machine for which the request was sent. It is
/// dropped if the partition has replaced that machine since.
pub(crate) enum PartitionResponse {
    /// What the destination's leader knows about the mirror's producer. The outer `None` means that
    /// the request failed.
    Producer(Option<Option<ProducerEntry>>),
    /// The producer of the record at `offset`, which another program has written.
    ForeignWriter {
        offset: i64,
        reason: String,
        producer_id: Option<ProducerId>,
    },
    /// A client has written to the log while the machine waited for its end to stop moving.
    ClientWrote,
    /// The last offsets of the destination's log, which ends at `end`, at which an append may have
    /// been written at the wrong offset.
    Tail {
        end: i64,
        unconfirmed: Result<Option<UnconfirmedOffsets>, Box<ReadError>>,
    },
    /// The start and end of the source's log, after the source has rejected `offset` as out of
    /// range.
    SourceLog {
        offset: i64,
        log: Option<Range<i64>>,
    },
    /// The source's end offsets, polled because the partition has not been fetched for a while.
    UnfetchedEnds(SourceEnds),
    /// The source has no batch at these offsets.
    Hole(Range<i64>),
    /// The bounds of the destination's log.
    Bounds {
        start: i64,
        high_watermark: i64,
    },
    /// The log start offsets of both clusters. The source's was read after the destination's.
    Starts {
        destination: i64,
        source: Option<i64>,
    },
    /// The start of the destination's log after DeleteRecords.
    Trimmed(Result<i64, Option<PartitionError>>),
    OpenTransaction(OpenTransaction),
    /// The transactions after the source's last stable offset; `None` if they could not be read.
    Undecided(Option<Undecided>),
}

/// The outcome of control batches that were sent without waiting for replication, as seen from the
/// leader's log end offset.
pub(crate) struct DecidedFillers {
    pub(crate) broker: BrokerId,
    pub(crate) outcomes: Vec<(Tag, OverlappedFill)>,
    pub(crate) response: BoxFuture<'static, FillersResponse>,
}

/// The Produce response that eventually arrives for the control batches of `DecidedFillers`. Their
/// connection can then be used again.
pub(crate) struct FillersResponse {
    pub(crate) broker: BrokerId,
    pub(crate) connection: u8,
    /// The offset ranges that the leader's log end offset had already shown to be filled, each with
    /// the response.
    pub(crate) holes: Vec<(Tag, Range<i64>, FillResponse)>,
}

/// A write to the state topic that has ended.
pub(crate) struct Written {
    pub(crate) key: PartitionKey,
    pub(crate) write: PartitionWrite,
    pub(crate) response: WriteResponse,
}

/// The outcome of a takeover, for one partition.
#[derive(Debug)]
pub(crate) struct TakeoverOutcome {
    pub(crate) result: Result<(), TakeoverError>,
    /// For each chunk of batches that was offered to the followers, the totals of all batches up to
    /// its end. The followers may not have fetched the last chunks.
    pub(crate) served: Vec<Served>,
    /// Why the source could not be read to its end.
    pub(crate) source_error: Option<String>,
}

impl TakeoverOutcome {
    pub(crate) fn of(result: Result<(), TakeoverError>) -> Self {
        Self {
            result,
            served: Vec::new(),
            source_error: None,
        }
    }
}

/// The totals of the batches below `end_offset` that a takeover has offered to the followers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Served {
    pub(crate) end_offset: i64,
    /// The source's epoch of the last batch.
    pub(crate) epoch: LeaderEpoch,
    pub(crate) records: u64,
    pub(crate) bytes: u64,
    pub(crate) batches: u64,
}

impl Served {
    /// Returns the totals before the first batch.
    pub(crate) fn at(end_offset: i64, epoch: LeaderEpoch) -> Self {
        Self {
            end_offset,
            epoch,
            records: 0,
            bytes: 0,
            batches: 0,
        }
    }
}

/// A response to one of the requests that prepare and monitor a bulk fill.
pub(crate) enum BulkResponse {
    Checked(Vec<(Tag, Result<Checked, BulkRequestError>)>),
    Observed {
        stage: FillStage,
        tags: Vec<Tag>,
        /// The value of `min.compaction.lag.ms`, if the partitions' brokers already report the
        /// topic configs that `stage` needs.
        lag_ms: Result<Option<i64>, BulkRequestError>,
    },
    Scanned {
        tag: Tag,
        broker: BrokerId,
        /// The replica on this broker has no placeholder record below this offset.
        clean_end: Result<i64, BulkRequestError>,
    },
}

/// One partition of a Fetch request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Requested {
    pub(crate) key: PartitionKey,
    pub(crate) offset: i64,
    /// The epoch of the source's leader when the request was sent.
    pub(crate) epoch: LeaderEpoch,
}

/// A Fetch request that has ended.
#[derive(Debug)]
pub(crate) struct FetchEnd {
    pub(crate) key: FetcherKey,
    pub(crate) lane: Lane,
    pub(crate) fetcher: Fetcher,
    pub(crate) requested: Vec<Requested>,
    pub(crate) took: Duration,
    pub(crate) outcome: Result<FetchOutcome, FetchError>,
}

/// The result of a worker's job that re-encoded batches.
#[derive(Debug)]
pub(crate) struct Recoded {
    pub(crate) id: u64,
    /// A result for each batch, up to the first error. Empty if the worker panicked.
    pub(crate) results: Vec<Result<Vec<Piece>, RecodeError>>,
}

/// The result of a worker's job that merged several batches into one.
#[derive(Debug)]
pub(crate) struct Joined {
    pub(crate) key: PartitionKey,
    /// The merged batch, and how many batches it replaces.
    pub(crate) batch: Option<(RawBatch, usize)>,
    pub(crate) cpu_time: Duration,
}

/// A Produce request that has ended.
#[derive(Debug)]
pub(crate) struct Produced {
    pub(crate) lane: LaneKey,
    pub(crate) acks_all: bool,
    pub(crate) backlog_bytes: usize,
    pub(crate) took: Duration,
    pub(crate) outcomes: Vec<(SentBatch, BatchOutcome)>,
    /// Why there is no response, as a metric's label.
    pub(crate) lost: Option<&'static str>,
}

/// A batch in a Produce request.
#[derive(Clone, Debug)]
pub(crate) struct SentBatch {
    pub(crate) key: PartitionKey,
    pub(crate) position_id: u64,
    pub(crate) first_offset: i64,
    /// Several batches of the source are joined in it.
    pub(crate) is_joined: bool,
    pub(crate) partition: TopicPartition,
    pub(crate) topic_id: TopicId,
}

/// The outcome of one batch, with the broker's error message.
#[derive(Clone, Debug)]
pub(crate) struct BatchOutcome {
    pub(crate) response: append::Response,
    pub(crate) code: ErrorCode,
    pub(crate) message: Option<Arc<str>>,
}
