//! The events and effects of [`Lifecycle::on`](super::Lifecycle::on), the state machine of one
//! mirrored partition. The partition's owner feeds it events, and carries out the effects. The
//! `AppendMachine` is a separate state machine, which writes the batches to the destination.

use std::ops::Range;

use super::beginning::LeadIn;
use super::failure::{Cause, Failure};
use super::logs::SourceEnds;
use super::recorded::{Desired, Recorded};
use super::retry::RetryPolicy;
use super::stop::StopInputs;
use super::undecided::Undecided;
use super::waits::{HeldBack, Incomparable, Trim};
use crate::append::AppendMachine;
use crate::failback::recreate::OnDivergence;
use crate::reasons::Reason;
use crate::shard::PartitionWrite;
use crate::topics::desired::TopicEntry;
use crate::types::{TopicId, TopicPartition};

/// A cause for a change of a partition's state. `T` is a point in time.
#[derive(Clone, Debug)]
pub enum Event<T> {
    /// The partition belongs to this process. The event comes again when its topic fails or
    /// recovers. `is_replaced` says that the destination topic has another id than before.
    Assigned { is_replaced: bool },
    /// The partition is being reassigned to another truemirror process.
    Revoked,
    /// The state topic has a new desired state.
    Desired(Desired),
    /// A state that this process has not written was read from the state topic.
    Read,
    /// The state topic has accepted a write, so its effect may follow.
    Written,
    /// Asks for the next step from the state in the state topic toward the state that the operator
    /// wants.
    Reconcile,
    /// The work on the partition has failed. `kind` is the label of the error in the metrics.
    Error {
        kind: &'static str,
        reason: Reason,
        cause: Cause,
    },
    /// The timer of a retry has fired.
    RetryDue,
    /// All epochs of truemirror's producer id for this partition are used up.
    ProducerIdExhausted,

    /// A comparison has found that the source and destination logs agree. `unread` says that the
    /// destination has no record that a consumer could have read.
    Compared { unread: bool },
    /// The comparison of both logs has no result yet, and is tried again.
    Incomparable(Incomparable<T>),
    /// The append machine has found the end of the destination's log.
    Positioned,
    /// The source has a new record at the offset where an earlier stop wrote its control record on
    /// the destination.
    SourceContinued,
    /// The lead-in that must be filled before the first record.
    LeadIn(Option<LeadIn<T>>),
    /// Asks to begin copying, if the logs agree and the topic is held.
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
    /// No takeover of the partition is running or awaited any more. A real broker is the leader,
    /// and the log may have grown.
    TakeoverEnded,

    /// No request to the destination is in flight any more.
    Drained,
    /// Asks for the next step of a stop.
    StopStep(StopInputs<T>),
    /// The source has reported its end offsets to a stop.
    SourceEnds(SourceEnds),
    /// The source has reported its open transactions to a stop.
    Undecided(Undecided),
    /// A request of a stop received no response, and is retried.
    SourceUnresponsive,
    /// The stop continues without the last records.
    GiveUp(GiveUpReason),
    /// The destination has rejected the epoch barrier, so appends of a former owner can still
    /// arrive until this time.
    BarrierRejected { until: T },
}

/// The time of an event, and the facts that hold at this time.
#[derive(Clone, Copy, Debug)]
pub struct Now<'a, T> {
    pub time: T,
    pub mirror: &'a str,
    pub name: &'a TopicPartition,
    pub retry: &'a RetryPolicy,
    pub on_divergence: OnDivergence,
    /// The partition's entry in the state topic.
    pub recorded: &'a Recorded,
    pub machine: &'a AppendMachine,
    /// How far the destination topic is prepared for appends; `None` if the mirror has no entry for
    /// the topic.
    pub topic: Option<&'a TopicEntry>,
    pub destination_topic_id: TopicId,
    /// The failure in the state topic is about an earlier destination topic of the same name.
    pub is_failure_outdated: bool,
    /// Whether the partition may start mirroring. False while the mirror is starting up or shutting
    /// down.
    pub may_start: bool,
    /// The log has, or may soon get, the fillers of a bulk fill, which consumers can see until the
    /// log cleaner removes them.
    pub fills_in_bulk: bool,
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
    /// Cease fetching records, sending them and filling empty offsets.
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
    /// Append the queued batches to the destination.
    Append,
    /// Ask for the destination topic to be held.
    HoldConfigs,
    /// Tell the other truemirror processes that the partition is free, and forget it.
    Release,

    /// Begin to copy the last records for a stop. A lagging partition is normally throttled to
    /// protect the latency of other producers, but now it is not.
    CatchUp,
    /// Report that a stop continues without records that only the source has.
    LeaveBehind(GiveUpReason),
    /// Read the ends of the source's log.
    ReadSourceEnds,
    /// Read the ends of the source's log, only to warn about the records that are not mirrored. The
    /// stop does not wait for the response.
    CountMissing,
    /// Read the transactions of the source in this range.
    ReadUndecided(Range<i64>),
    /// Drop the queued batches, and fetch again from the end of the destination's log. Nothing is
    /// lost, because the source still has them.
    DropQueue,
    /// Write an epoch barrier if a late request of truemirror could still be appended. Otherwise
    /// only check where the log ends.
    Barrier,
    /// Write STOPPED with the end of the destination's log.
    WriteStopped(i64),

    /// Report a change in the log and the metrics.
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
    /// The destination's log ends at `end`. `no_late_appends` says that no late append can land
    /// there.
    Stopped {
        end: i64,
        no_late_appends: bool,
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
    /// The partition has already failed for the same reason, or this is a failed retry.
    pub is_repeated: bool,
    /// The logs have diverged, and the coordinator will repair that as `on_divergence` says, and
    /// report it.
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
    /// The partition was PAUSED or FAILED before the stop. The message has the details.
    Halted(String),
    /// An error or another state, as a message.
    Other(String),
}
