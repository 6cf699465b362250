//! The inputs and outputs of `AppendMachine`, the state machine that appends batches to one
//! destination partition at their source offsets. Its driver performs the I/O that each `Effect`
//! asks for, and reports the result. These types hold no logic.

use std::time::Duration;

use thiserror::Error;

use crate::reasons::Reason;
use crate::types::{LeaderEpoch, ProducerEpoch, ProducerId, Sequence};

/// How long requests may still arrive from a process that has exited or lost its partitions.
pub const DRAIN: Duration = Duration::from_millis(500);

/// The broker's default for `producer.id.expiration.ms`, used if the destination does not report
/// its value.
pub const PRODUCER_EXPIRATION: Duration = Duration::from_secs(24 * 60 * 60);

/// Kafka's error code for a request that the broker does not support.
const UNSUPPORTED_VERSION: i16 = 35;

/// The highest [`AppendConfig::max_in_flight`]. A broker remembers the last five batches of a
/// producer.
pub const MAX_IN_FLIGHT: usize = 5;

/// The configuration of one partition's machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppendConfig {
    /// Our producer id on this partition.
    pub producer_id: ProducerId,
    /// The maximum number of Produce requests in flight, 1 to 5.
    pub max_in_flight: usize,
    /// How long the log end offset must stay unchanged if earlier requests may still be in flight.
    pub drain: Duration,
    /// The initial backoff after a failed read or a retriable error. It doubles up to
    /// [`AppendConfig::max_pause`].
    pub first_pause: Duration,
    /// Longest pause between attempts to resume.
    pub max_pause: Duration,
    /// The destination's `producer.id.expiration.ms`.
    pub producer_expiration: Duration,
    /// The destination topic's `max.message.bytes`.
    pub max_batch_bytes: usize,
}

impl AppendConfig {
    /// A configuration for one batch at a time, of any size, with the usual waits.
    pub fn new(producer_id: ProducerId) -> Self {
        Self {
            producer_id,
            max_in_flight: 1,
            drain: DRAIN,
            first_pause: Duration::from_millis(50),
            max_pause: Duration::from_secs(2),
            producer_expiration: PRODUCER_EXPIRATION,
            max_batch_bytes: usize::MAX,
        }
    }
}

/// The position and size of a batch. Offsets are the same at the source and the destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    /// Offset of the first record.
    pub first_offset: i64,
    /// Next offset after the last record.
    pub end_offset: i64,
    /// Largest record timestamp, in milliseconds.
    pub max_timestamp: i64,
    /// Size of the whole batch.
    pub size_bytes: usize,
    /// The number of source batches that were merged into this one.
    pub batches: u32,
}

impl Span {
    /// The number of offsets, which is also the number of sequence numbers that the batch uses.
    pub(super) fn count(&self) -> u32 {
        u32::try_from(self.end_offset.saturating_sub(self.first_offset)).unwrap_or(u32::MAX)
    }
}

/// The producer fields of a batch, and how to send it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Send {
    /// Producer epoch for the header.
    pub producer_epoch: ProducerEpoch,
    /// Sequence of the first record.
    pub base_sequence: Sequence,
    /// True if this batch must be replicated before the response, whatever the configuration says.
    pub acks_all: bool,
}

/// The leader's entry for our producer id (DescribeProducers).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerEntry {
    /// Its current epoch.
    pub epoch: ProducerEpoch,
    /// Sequence of its last record; `None` right after an epoch barrier.
    pub last_sequence: Option<Sequence>,
    /// The largest record timestamp of its last batch, in milliseconds. The broker expires the
    /// producer based on this timestamp.
    pub last_timestamp: i64,
}

/// Log end and high watermark of the destination, from its leader. The log end is read first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndRead {
    /// The leader epoch in the request. The leader has confirmed it with its response.
    pub leader_epoch: LeaderEpoch,
    /// Next offset the leader will assign.
    pub log_end_offset: i64,
    /// Next offset that is not yet replicated.
    pub high_watermark: i64,
}

/// The outcome of a Produce request for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Response {
    /// The broker reports success.
    Appended {
        /// The offset of the first record, as the broker reports it.
        base_offset: i64,
        /// True if the response has a log-append time. That is how a duplicate shows: the batch was
        /// already in the log.
        repeated: bool,
    },
    /// A temporary error, or one that the machine resolves by reading the log (not leader, too few
    /// replicas, sequence, epoch).
    Transient(i16),
    /// An error that no retry of this batch can fix (too large, no key, timestamp out of range).
    Refused(i16),
    /// No response: the outcome is unknown.
    Lost,
}

/// The outcome of a request that writes fillers. It is a WriteTxnMarkers request, so fillers are
/// transaction markers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FillResponse {
    /// Error code 0.
    Written,
    /// Any error code. It does not say whether fillers were applied.
    Error(i16),
    /// truemirror has no permission to write markers, or the broker does not support the request
    /// (UNSUPPORTED_VERSION).
    Denied(i16),
    /// No response.
    Lost,
}

/// The result of the comparison of both logs below the log end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// Both logs have the same records at the same offsets, and any records that truemirror did not
    /// write precede those that it wrote.
    Equal,
    /// They differ.
    Differs {
        /// The difference and its position.
        reason: Reason,
        /// The first offset that differs, if recreating the destination topic would help.
        offset: Option<i64>,
    },
    /// One side could not be read.
    Unavailable,
}

/// Why the machine stopped appending. Offsets refer to the destination.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum AppendFailure {
    /// Another program wrote into the partition.
    #[error(
        "destination changed by another writer at offset {expected}: our batch landed at offset \
         {found}; stop the program that writes to this topic on the destination"
    )]
    ForeignWriter {
        /// The expected offset of our batch.
        expected: i64,
        /// The offset at which the broker appended it.
        found: i64,
    },
    /// The broker never accepts this batch as it is.
    #[error("destination rejects the batch at offset {offset} with error code {code}")]
    Refused {
        /// First offset of the batch.
        offset: i64,
        /// Kafka error code.
        code: i16,
    },
    /// The batch is larger than the destination topic allows.
    #[error(
        "batch at offset {offset} has {size_bytes} bytes, the destination topic's \
         max.message.bytes is {limit_bytes}; raise max.message.bytes of the topic on the \
         destination"
    )]
    TooLarge {
        /// First offset of the batch.
        offset: i64,
        /// Its size.
        size_bytes: usize,
        /// The topic's limit.
        limit_bytes: usize,
    },
    /// Source and destination hold different records.
    #[error("{reason}")]
    Differs {
        /// The difference and its position.
        reason: Box<Reason>,
        /// The first offset that differs, if recreating the destination topic would help.
        offset: Option<i64>,
    },
    /// The destination rejects control batches.
    #[error("{}", fill_denial(*offset, *code))]
    FillDenied {
        /// First offset to fill.
        offset: i64,
        /// Kafka error code.
        code: i16,
    },
    /// The producer id has run out of epochs. Each epoch barrier uses one.
    #[error(
        "producer epoch {0} of this partition is used up; its producer id needs a new generation"
    )]
    EpochsUsedUp(i16),
}

impl AppendFailure {
    /// True if no retry can help, because another attempt would find the same.
    pub fn is_permanent(&self) -> bool {
        match self {
            Self::ForeignWriter { .. } | Self::Differs { .. } | Self::EpochsUsedUp(_) => true,
            Self::FillDenied { code, .. } => *code == UNSUPPORTED_VERSION,
            Self::Refused { .. } | Self::TooLarge { .. } => false,
        }
    }
}

fn fill_denial(offset: i64, code: i16) -> String {
    if code == UNSUPPORTED_VERSION {
        return format!(
            "the destination does not support WriteTxnMarkers, which truemirror needs to fill \
             offset {offset}; exclude the topic, or choose a destination with this request \
             (Apache Kafka 2.8 or later)"
        );
    }
    format!(
        "offset {offset} needs a control batch and the destination refuses WriteTxnMarkers with \
         error code {code}; grant Alter on the destination cluster to truemirror's principal \
         (before Kafka 3.8, ClusterAction instead)"
    )
}

/// Why a machine reads the destination's log again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ResumeCause {
    /// The machine was started.
    Started,
    /// The batch was already in the log, from another process or from an earlier request of ours.
    Repeated,
    /// A temporary error.
    Transient(i16),
    /// A request got no response.
    Lost,
    /// The partition has another leader, or a new connection to its leader.
    LeaderMoved,
    /// A request that writes fillers had an unexpected outcome.
    UncertainFill,
}

/// The next action of the driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Nothing.
    None,
    /// Ask the leader for our producer's entry, then call `producer_read` or `read_failed`.
    ReadProducer,
    /// Ask the leader for log end and high watermark, then call `end_read` or `read_failed`.
    ReadEnd,
    /// Wait for this time, then call `waited` with the same id. A later wait replaces an earlier
    /// one.
    Wait {
        /// The time to wait.
        pause: Duration,
        /// The id of the wait.
        id: u64,
    },
    /// Compare both logs below this destination log end, then call `compared`.
    Compare {
        /// Next offset of the destination.
        log_end_offset: i64,
    },
    /// The machine is ready to append at `cursor`. If the driver's queue starts elsewhere, the
    /// driver must fetch again.
    Ready {
        /// Next offset to append.
        cursor: i64,
    },
    /// Records below this offset are appended.
    Acknowledged {
        /// Next offset after them.
        end_offset: i64,
    },
    /// Write this many control batches, then call `filled`.
    SendFillers {
        /// Producer epoch for the markers.
        producer_epoch: ProducerEpoch,
        /// The number of offsets to fill.
        count: i64,
    },
    /// The machine has stopped, because the partition cannot be mirrored any further.
    Fail(AppendFailure),
}
