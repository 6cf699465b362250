//! The events and effects of [`Lifecycle::on`](super::Lifecycle::on), the state machine of one
//! mirrored partition. The process that owns the partition feeds it events, and carries out the
//! effects.
//!
//! A *stop* makes the destination partition writable in a switch or failover: it copies the last
//! records, and may write a *fence*, a control record that makes the broker reject late requests. A
//! *prefix* is the range of offsets below the source's log start offset.

use std::ops::Range;

use super::beginning::Prefix;
use super::failure::{Cause, Failure};
use super::logs::SourceEnds;
use super::recorded::{Desired, Recorded};
use super::retry::RetryPolicy;
use super::stop::StopInputs;
use super::undecided::Undecided;
use super::waits::{HeldBack, Incomparable, Trim};
use crate::append::AppendMachine;
use crate::failback::recreate::OnDivergence;
use crate::reasons::{Reason, ReasonCodec};
use crate::shard::PartitionWrite;
use crate::topics::desired::TopicEntry;
use crate::types::{TopicId, TopicPartition};

/// A cause for a change of a partition's state. `T` is a point in time.
#[derive(Clone, Debug)]
pub enum Event<T> {
    /// The partition belongs to this process. The event comes again when its topic fails or
    /// recovers. `is_replaced` says that the destination topic has another id than before.
    Assigned { is_replaced: bool },
    /// The group gives the partition to another process.
    Revoked,
    /// The state topic has a new desired state.
    Desired(Desired),
    /// The state topic has a state that this process has not written.
    Read,
    /// The state topic has accepted a write, so its effect may follow.
    Written,
    /// Takes the next step from the recorded state to the desired state.
    Reconcile,
    /// The work on the partition has failed. `kind` is the label of the error in the metrics.
    Error {
        kind: &'static str,
        reason: Reason,
        cause: Cause,
    },
    /// The timer of a retry has fired.
    RetryDue,
    /// All epochs of the producer id are used.
    ProducerIdExhausted,

    /// Both logs agree. `unread`: the destination has no record that a consumer could have read.
    Compared { unread: bool },
    /// The comparison of both logs has no result yet, and is tried again.
    Incomparable(Incomparable<T>),
    /// The append machine has found the end of the destination's log.
    Positioned,
    /// The source has a record where the destination has the control record of a stop.
    SourceContinued,
    /// The prefix that must be filled before the first record.
    Prefix(Option<Prefix<T>>),
    /// Begins to copy, if the logs agree and the topic's config overrides are applied.
    Copy,
    /// The destination has all offsets below this offset.
    Acknowledged(i64),
    /// Since when a new source leader has failed to confirm that it has the copied records.
    SourceLeader { unconfirmed_since: Option<T> },
    /// Open transactions of the source hold the partition back; `None` when this ends.
    HeldBack(Option<HeldBack<T>>),
    /// A DeleteRecords request was sent, or has failed.
    Trim(Trim<T>),
    /// The destination's log starts at this offset now.
    Trimmed(i64),
    /// The partition is no longer waiting for truemirror to lead it, and a real broker is its
    /// leader. Its log may have grown.
    TakeoverEnded,

    /// The partition awaits no response of the destination.
    Drained,
    /// Takes the next step of a stop.
    StopStep(StopInputs<T>),
    /// The source has reported its end offsets to a stop.
    SourceEnds(SourceEnds),
    /// The source has reported its open transactions to a stop.
    Undecided(Undecided),
    /// A request of a stop received no response, and is retried.
    SourceUnresponsive,
    /// The stop continues without the last records.
    GiveUp(GiveUpReason),
    /// The destination rejects the fence. Appends of a former owner can arrive until this time.
    FenceRefused { until: T },
}

/// The time of an event, and the facts that hold at this time.
#[derive(Clone, Copy, Debug)]
pub struct Now<'a, T> {
    pub time: T,
    pub mirror: &'a str,
    pub name: &'a TopicPartition,
    pub retry: &'a RetryPolicy,
    pub on_divergence: OnDivergence,
    /// The partition in the state topic.
    pub recorded: &'a Recorded,
    pub machine: &'a AppendMachine,
    /// How far the partition's topic is prepared; `None` if the mirror has no entry for it.
    pub topic: Option<&'a TopicEntry>,
    pub destination_topic_id: TopicId,
    /// The recorded failure is about an earlier destination topic.
    pub is_failure_outdated: bool,
    /// False while the mirror begins or ends.
    pub may_start: bool,
    /// The log may have fillers that consumers can see, or may soon get them.
    pub fills_in_bulk: bool,
    /// Converts the reasons that the state topic, [`Failure`] and `TopicGate` have as text.
    pub reasons: ReasonCodec,
}

/// The work that follows an event, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect<T> {
    /// Queue a write to the state topic.
    Write(PartitionWrite),
    /// Replace the append machine, and drop the queue and all responses. No record is lost by this:
    /// the next start asks the destination where its log ends, and fetches from there.
    EndWork,
    /// As [`Effect::EndWork`], and the new machine reads the end of the destination's log at once.
    Restart,
    /// Stop fetching, sending and filling.
    StandStill,
    /// Send [`Event::RetryDue`] at this time.
    RetryAt(T),
    /// Send [`Event::Reconcile`].
    Reconcile,
    /// Send [`Event::Copy`].
    Copy,
    /// Send [`Event::StopStep`] or [`Event::Drained`].
    Advance,
    /// Fetch the next records from the source.
    Fetch,
    /// Append what the queue has.
    Append,
    /// Request the topic's config overrides.
    HoldConfigs,
    /// Tell the group that the partition is free, and forget it.
    Release,

    /// A stop begins to copy the last records, and does not back off for other producers.
    CatchUp,
    /// Report that a stop leaves records at the source.
    LeaveBehind(GiveUpReason),
    /// Read the ends of the source's log.
    ReadSourceEnds,
    /// Read the ends of the source's log, only to warn about the records that are not mirrored. The
    /// stop does not wait for the response.
    CountMissing,
    /// Read the transactions of the source in this range.
    ReadUndecided(Range<i64>),
    /// Drop the queue, and fetch again from the end of the copy. The source still has what the
    /// queue had.
    DropQueue,
    /// Write the fence if a request can still land, or else check the end of the log.
    Fence,
    /// Write STOPPED with the end of the destination's log.
    WriteStopped(i64),

    /// For the log and the metrics.
    Report(Report<T>),
}

/// A change that operators should see.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report<T> {
    /// The copy of records begins at this offset.
    Mirroring {
        offset: i64,
    },
    /// The partition has ended its work, because it is paused or stopped.
    Resting,
    /// The producer id has no epochs left, and the id of this generation replaces it.
    NextProducerId {
        generation: i32,
    },
    /// The destination's log ends at `end`. `fenced` says that no late append can land there.
    Stopped {
        end: i64,
        fenced: bool,
    },
    Failed(FailureReport<T>),
}

/// A new failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailureReport<T> {
    /// The label of the error in the metrics.
    pub kind: &'static str,
    pub failure: Failure<T>,
    /// Failures in a row before this failure.
    pub attempt: u32,
    /// The partition has failed for this reason already, or this failure is that of a retry.
    pub is_repeated: bool,
    /// The mirror's coordinator applies `on_divergence`, and reports it.
    pub is_repaired: bool,
}

/// Why a stop does not copy the last records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GiveUpReason {
    /// The source is unreachable.
    SourceGone,
    /// The partition never got past the comparison of both logs.
    NeverMirroring,
    /// The source did not send the offsets after its last stable offset.
    Undecided,
    /// The partition was PAUSED or FAILED before the stop, as this message says.
    Halted(String),
    /// An error or another state, as a message.
    Other(String),
}
