//! The state machine that appends batches to one destination partition at exactly their source
//! offsets. Kafka has no conditional append, so the machine builds one from the idempotent
//! producer's sequence numbers: "append these bytes only if the log ends where I think it does". It
//! does no I/O, reads no clock and holds no record data.
//!
//! The caller (the *driver*) calls a method for each event and carries out the returned [`Effect`].
//! After any unexpected outcome the machine resumes: it rereads the producer state and the log end,
//! one effect at a time, and has both logs compared. Once it is ready, the driver offers batches,
//! and the effects only report progress. The machine's fillers are control batches, which no
//! consumer sees. Those of a bulk fill are records, which the driver offers like any other batch.
//!
//! ```text
//!            start / resume                            admits + append
//!  Settling ───────────────► Reading ──► Comparing ──► Ready ◄────────► batches in flight
//!     ▲   (end, wait, end)   (producer,                 │  ▲
//!     │                       end, watermark)           │  │ filled
//!     └── responses ◄── any error ──────────────────────┤  │
//!                                                       ▼  │
//!                                            Filling (wait, barrier, rest)
//! ```
//!
//! These rules make it safe (measured on Kafka 4.4.0, 4.0.0 and 3.9.1):
//! - The first sequence of a batch is *last sequence + 1*, and the last sequence is read *before*
//!   the log end. If another program appends in between, the broker rejects the next batch
//!   (error 45) or treats it as a duplicate, but never appends it at a wrong offset.
//! - Both are read under one leader epoch, confirmed before and after. An election can truncate the
//!   log, and a late request can extend it again. A last sequence from the truncated tail could
//!   then match by chance.
//! - If the broker does not know our producer, the first sequence is the offset itself (modulo
//!   2^31). Starting from 0 again would repeat the sequences from before the producer expired. A
//!   leader that rebuilds its producer state from the log would then mistake the new batch for the
//!   old one, forever.
//! - A log-append time in the response indicates a duplicate (on a CreateTime topic, -1 means
//!   "appended now"). It is checked before the base offset, because a duplicate reports the base
//!   offset of the original.
//! - The first batch after a resume is sent alone. A late request can slip in between the two reads
//!   with the same sequences as our batch. The broker then treats our batch as a duplicate, and
//!   would accept a second batch in its place.
//! - A broker that does not know the producer accepts any sequence. So the first batch after
//!   "unknown producer" also uses acks=all: until it is replicated, another leader may not know the
//!   producer either.
//! - After a truncation, a broker knows only the producers with a batch above the log start offset.
//!   So a replicated batch of ours always precedes the batches that an election can remove. After a
//!   resume, or after the whole log was deleted, the next batch is sent alone with acks=all.
//! - A broker expires a producer based on the *record* timestamp of its last batch. If that is
//!   older than half the expiration time, the next batch is sent alone, as after "unknown
//!   producer". This happens with old records, and after a long pause.
//! - Control batches (fillers) have no sequence. So nothing else is in flight during a filler
//!   request, and the first filler after a resume is sent alone as an epoch barrier, after which
//!   the broker rejects all earlier requests.
//! - Fillers are sent only when all earlier offsets are replicated. With acks=1 a leader can lose
//!   acknowledged records and become leader again, and a filler that was queued meanwhile would
//!   take their offsets. Likewise, a batch is sent only when the fillers before it are replicated,
//!   because its sequence also matches a log that has lost them. `model/overlap.rs` shows that no
//!   check can replace either wait. `overlap.rs` is the exception, for partitions that are lagging.
//! - Only the log end shows how many fillers were applied: the broker returns one result for
//!   several, which can hide a rejection. A single filler after the barrier is the exception. Its
//!   success means that it is replicated, and no second one was sent.
//! - After an unexpected outcome, nothing is sent until the high watermark has reached the log end.
//!   Records below it can no longer be lost.
//! - A sequence belongs to an offset, not to a batch. So the driver may merge or split batches
//!   differently after a resume.
//! - The rejection of a merged batch does not identify the offending record. Its original batches
//!   are then appended one by one.

mod exchange;
mod filling;
mod overlap;
mod producer;
mod recovery;
pub mod unconfirmed;

use std::collections::VecDeque;

pub use exchange::{
    AppendConfig, AppendFailure, Comparison, DRAIN, Effect, EndRead, FillResponse, MAX_IN_FLIGHT,
    PRODUCER_EXPIRATION, ProducerEntry, Response, ResumeCause, Send, Span,
};
pub use overlap::OverlappedFill;
pub use producer::{is_of_truemirror, producer_id};

use self::filling::FillStep;
use self::unconfirmed::{MAX_BATCHES, MAX_OFFSETS};
use crate::types::{LeaderEpoch, ProducerEpoch, ProducerId, Sequence};

#[derive(Clone, Debug, PartialEq, Eq)]
enum AppendPhase {
    /// Before `start`, and after `Fail`.
    Idle,
    /// An append had an unexpected outcome, and the remaining responses are awaited.
    Draining,
    /// Backing off before the next attempt to resume.
    Pausing,
    /// Reads the leader epoch and the log end. If earlier requests may still arrive, the log end
    /// must first stop moving.
    Settling {
        last_end: Option<i64>,
        waiting: bool,
    },
    /// A DescribeProducers request is in flight. The leader epoch must not change before the log
    /// end is read.
    ReadingProducer { leader_epoch: LeaderEpoch },
    /// A ListOffsets request is in flight.
    ReadingEnd {
        leader_epoch: LeaderEpoch,
        entry: Option<ProducerEntry>,
    },
    /// The destination's log is being compared with the source's.
    Comparing {
        entry: Option<ProducerEntry>,
        end: i64,
    },
    /// The driver may offer batches.
    Ready,
    /// A hole is being filled up to `hole_end`. With `ends_early`, no further fillers are sent,
    /// and only those in flight are counted.
    Filling {
        hole_end: i64,
        step: FillStep,
        ends_early: bool,
    },
}

/// A batch that was sent. It stays in flight until it and all earlier batches are acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct InFlight {
    span: Span,
    acks_all: bool,
    acknowledged: bool,
}

/// A series of requests around fillers that are sent without waiting for replication, all under one
/// leader epoch. See `overlap.rs`.
#[derive(Clone, Copy, Debug)]
struct Overlap {
    leader_epoch: LeaderEpoch,
    /// True once the series must end: the next request waits until the log is replicated.
    is_closed: bool,
}

/// Compare-and-append for one destination partition.
///
/// Memory: about 250 bytes and up to five `InFlight` entries of 48 bytes.
#[derive(Clone, Debug)]
pub struct AppendMachine {
    config: AppendConfig,
    phase: AppendPhase,
    /// Why the machine last left `Ready`.
    cause: ResumeCause,
    /// True if requests may have been abandoned since the last `Ready`, and can still reach the
    /// broker.
    may_have_late_requests: bool,
    /// Attempts to resume since the last successful append.
    attempts: u32,
    epoch: ProducerEpoch,
    next_sequence: Sequence,
    /// The broker has an entry for our producer id.
    broker_knows_producer: bool,
    /// True if a batch or an epoch barrier had the expected outcome since the last resume. That
    /// proves that `next_sequence` matches the offset at `cursor`.
    is_sequence_confirmed: bool,
    /// The largest record timestamp of the last batch sent, capped at the current time. The broker
    /// expires the producer based on it.
    last_timestamp: i64,
    /// An epoch barrier was written since the last resume, so no earlier request can still land.
    has_barrier: bool,
    /// The next offset to write, after the batches in flight.
    cursor: i64,
    acknowledged_end: i64,
    /// The log is replicated below this offset, so no election can remove those offsets.
    replicated_end: i64,
    /// Only batches from this offset on are known to be ours and still in the log. It is the log
    /// end at the last resume, or the new log start offset after the whole log was deleted.
    own_from: i64,
    in_flight: VecDeque<InFlight>,
    /// The number of `Effect::Wait`s so far, which is also the id of the latest one.
    waits: u64,
    /// A rejection that is reported once the remaining responses have arrived.
    rejection: Option<AppendFailure>,
    /// The end of the last merged batch that was rejected. Batches below it are not merged again.
    no_merge_below: i64,
    overlap: Option<Overlap>,
    /// The end offset of a request in an `Overlap` that is not yet known to have landed at the
    /// right offsets.
    unconfirmed_end: Option<i64>,
    batches_since_hole: usize,
}

impl AppendMachine {
    /// Creates an idle machine. Call [`AppendMachine::start`].
    pub fn new(config: AppendConfig) -> Self {
        Self {
            config,
            phase: AppendPhase::Idle,
            cause: ResumeCause::Started,
            may_have_late_requests: false,
            attempts: 0,
            epoch: ProducerEpoch(0),
            next_sequence: Sequence(0),
            broker_knows_producer: false,
            is_sequence_confirmed: false,
            last_timestamp: 0,
            has_barrier: false,
            cursor: 0,
            acknowledged_end: 0,
            replicated_end: 0,
            own_from: 0,
            in_flight: VecDeque::new(),
            waits: 0,
            rejection: None,
            no_merge_below: 0,
            overlap: None,
            unconfirmed_end: None,
            batches_since_hole: 0,
        }
    }

    /// Starts the machine. Requests of an earlier process may still be in flight.
    pub fn start(&mut self) -> Effect {
        self.may_have_late_requests = true;
        self.resume()
    }

    /// The configuration of the machine.
    pub fn config(&self) -> &AppendConfig {
        &self.config
    }

    /// Our producer id on this partition.
    pub fn producer_id(&self) -> ProducerId {
        self.config.producer_id
    }

    /// The epoch of our producer that the leader knows; 0 if it does not know the producer.
    pub fn producer_epoch(&self) -> ProducerEpoch {
        self.epoch
    }

    /// Next offset to append, if batches or fillers may be offered now.
    pub fn cursor(&self) -> Option<i64> {
        (self.phase == AppendPhase::Ready).then_some(self.cursor)
    }

    /// Like [`AppendMachine::cursor`], but also returns the offset while the machine fills a hole
    /// or checks the log.
    pub fn position(&self) -> Option<i64> {
        self.is_positioned().then_some(self.cursor)
    }

    /// True before the start and after a failure.
    pub fn is_idle(&self) -> bool {
        self.phase == AppendPhase::Idle
    }

    /// True while a hole is being filled. The batches that the driver has queued after the hole
    /// stay valid.
    pub fn is_filling(&self) -> bool {
        matches!(self.phase, AppendPhase::Filling { .. })
    }

    /// True if the machine knows where the log ends: it appends or fills.
    pub fn is_positioned(&self) -> bool {
        self.phase == AppendPhase::Ready || self.is_filling()
    }

    /// Next offset after the last acknowledged record.
    pub fn acknowledged_end(&self) -> i64 {
        self.acknowledged_end
    }

    /// Why the machine reads, or last read, the destination's log again.
    pub fn resume_cause(&self) -> ResumeCause {
        self.cause
    }

    /// First offsets of the batches whose responses are awaited.
    pub fn unanswered(&self) -> Vec<i64> {
        let unanswered = self.in_flight.iter().filter(|sent| !sent.acknowledged);
        unanswered.map(|sent| sent.span.first_offset).collect()
    }

    /// The number of batches in flight.
    pub fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// Sets the destination topic's `max.message.bytes`.
    pub fn limit_batch_bytes(&mut self, max_batch_bytes: usize) {
        self.config.max_batch_bytes = max_batch_bytes;
    }

    /// True if the next batch may be merged with the following ones.
    pub fn may_join(&self) -> bool {
        self.cursor >= self.no_merge_below
    }

    /// True if `batch` may be appended now. `now_ms` is the wall clock in milliseconds.
    pub fn admits(&self, batch: &Span, now_ms: i64) -> bool {
        if self.phase != AppendPhase::Ready || batch.first_offset != self.cursor {
            return false;
        }
        if self.in_flight.is_empty() {
            return true;
        }

        // In each of these cases the broker might accept a second batch at a wrong offset. The
        // rules at the top of this file say how.
        let must_go_alone = !self.is_sequence_confirmed
            || self.overlap.is_some()
            || !self.has_replicated_batch()
            || self.is_old(batch.max_timestamp, now_ms)
            || self.is_old(self.last_timestamp, now_ms);
        !must_go_alone && self.in_flight.len() < self.config.max_in_flight
    }

    /// True if the broker knows our producer and will not expire it soon. It then rejects every
    /// batch that is out of sequence.
    pub fn is_producer_known(&self, now_ms: i64) -> bool {
        self.broker_knows_producer && !self.is_old(self.last_timestamp, now_ms)
    }

    /// True if the next batch is sent alone and follows an append of this machine. The broker
    /// rejects it if another process has appended since.
    pub fn continues_own_append(&self, now_ms: i64) -> bool {
        self.is_sequence_confirmed && self.in_flight.is_empty() && self.is_producer_known(now_ms)
    }

    /// Takes a batch that [`AppendMachine::admits`] allows, and returns how to send it.
    ///
    /// # Errors
    /// The effect to carry out instead, if the batch does not fit the destination, if the log must
    /// be checked first, or if `admits` does not hold.
    pub fn append(&mut self, batch: &Span, now_ms: i64) -> Result<Send, Effect> {
        if !self.admits(batch, now_ms) {
            return Err(Effect::None);
        }

        // Skipping the batch would lose its records, so the partition fails, once the batches in
        // flight have their responses.
        if batch.size_bytes > self.config.max_batch_bytes {
            self.rejection = Some(AppendFailure::TooLarge {
                offset: batch.first_offset,
                size_bytes: batch.size_bytes,
                limit_bytes: self.config.max_batch_bytes,
            });
            self.phase = AppendPhase::Draining;
            return Err(self.finish_draining());
        }

        if let Some(overlap) = self.overlap {
            // The batch may not join the overlap, so the log must be replicated first.
            if overlap.is_closed || !self.fits_overlap(batch.end_offset) {
                return Err(self.check_end());
            }
            self.unconfirmed_end = Some(batch.end_offset);
        }
        self.batches_since_hole = self.batches_since_hole.saturating_add(1);

        if self.is_old(self.last_timestamp, now_ms) {
            self.is_sequence_confirmed = false;
            // The next batch after one with old timestamps is sent alone in any case. So if this
            // batch is old too, it need not use acks=all, and the producer stays marked as known.
            self.broker_knows_producer &= self.is_old(batch.max_timestamp, now_ms);
        }

        self.last_timestamp = batch.max_timestamp.min(now_ms);
        let send = Send {
            producer_epoch: self.epoch,
            base_sequence: self.next_sequence,
            acks_all: !self.broker_knows_producer || !self.has_replicated_batch(),
        };

        self.next_sequence = self.next_sequence.plus(batch.count());
        self.cursor = batch.end_offset;
        self.in_flight.push_back(InFlight {
            span: *batch,
            acks_all: send.acks_all,
            acknowledged: false,
        });
        Ok(send)
    }

    /// Like [`AppendMachine::append`], but the batch is sent with acks=all. A hole that follows it
    /// can then be filled without checking the log.
    pub fn append_replicated(&mut self, batch: &Span, now_ms: i64) -> Result<Send, Effect> {
        let send = self.append(batch, now_ms)?;
        if let Some(sent) = self.in_flight.back_mut() {
            sent.acks_all = true;
        }

        Ok(Send {
            acks_all: true,
            ..send
        })
    }

    /// Call this before DeleteRecords advances the log start offset. Returns the offset to delete
    /// up to. That is `new_start`, or less if needed to keep a replicated batch before the batches
    /// above the high watermark.
    pub fn raise_start(&mut self, new_start: i64, high_watermark: i64) -> i64 {
        // Keep the last batch below the high watermark. If an election truncates the batches above
        // it, the broker then still knows our producer.
        if new_start < self.cursor {
            return new_start.min(high_watermark.saturating_sub(1));
        }

        // The whole log is deleted, including our batches. The next batch is then sent alone with
        // acks=all.
        self.own_from = self.own_from.max(new_start);
        new_start
    }

    /// Handles the response to the batch that began at `first_offset`.
    pub fn answered(&mut self, first_offset: i64, response: Response) -> Effect {
        let is_answered_batch = |sent: &InFlight| sent.span.first_offset == first_offset;
        let Some(index) = self.in_flight.iter().position(is_answered_batch) else {
            return Effect::None;
        };

        match response {
            // The batch landed too early, so the leader has lost the preceding fillers. Resuming
            // compares the log with the source, which shows whether it is still intact.
            Response::Appended {
                base_offset,
                repeated: false,
            } if base_offset < first_offset && self.overlap.is_some() => {
                self.handle_unexpected(index, ResumeCause::UncertainFill)
            }
            // The batch is in the log at other offsets than at the source. No retry can undo that.
            Response::Appended {
                base_offset,
                repeated: false,
            } if base_offset != first_offset => self.fail(AppendFailure::ForeignWriter {
                expected: first_offset,
                found: base_offset,
            }),
            Response::Appended {
                repeated: false, ..
            } => {
                if let Some(sent) = self.in_flight.get_mut(index) {
                    sent.acknowledged = true;
                }
                self.unconfirmed_end = None;
                self.acknowledge()
            }
            // The broker has dropped the batch as a duplicate, perhaps of another batch with the
            // same sequences. So it does not count as appended.
            Response::Appended { repeated: true, .. } => {
                self.handle_unexpected(index, ResumeCause::Repeated)
            }
            Response::Transient(code) => {
                self.handle_unexpected(index, ResumeCause::Transient(code))
            }
            Response::Refused(code) => {
                self.remember_rejection(index, first_offset, code);
                self.handle_unexpected(index, ResumeCause::Transient(code))
            }
            Response::Lost => {
                self.may_have_late_requests = true;
                self.handle_unexpected(index, ResumeCause::Lost)
            }
        }
    }

    /// Remembers that the broker rejected a batch. The rejection of a merged batch does not say
    /// which of its parts is at fault, so they are retried one by one. Of all other rejections, the
    /// first is reported.
    fn remember_rejection(&mut self, index: usize, first_offset: i64, code: i16) {
        let span = self.in_flight.get(index).map(|sent| sent.span);
        if let Some(joined) = span.filter(|span| span.batches > 1) {
            self.no_merge_below = self.no_merge_below.max(joined.end_offset);
        } else if self.rejection.is_none() {
            self.rejection = Some(AppendFailure::Refused {
                offset: first_offset,
                code,
            });
        }
    }

    /// Makes the next request wait until the log is replicated.
    pub fn close_overlap(&mut self) {
        if let Some(overlap) = &mut self.overlap {
            overlap.is_closed = true;
        }
    }

    /// True if a request up to `end_offset` may be sent without waiting for replication. It must be
    /// within the limits in which `unconfirmed.rs` detects a request that landed at the wrong
    /// offset.
    fn fits_overlap(&self, end_offset: i64) -> bool {
        self.batches_since_hole < MAX_BATCHES
            && end_offset.saturating_sub(self.replicated_end) <= MAX_OFFSETS
    }

    /// Called when the partition has another leader, or a new connection to its leader. What the
    /// old leader or connection reported may not be true of the new one, so the machine resumes.
    pub fn leader_moved(&mut self) -> Effect {
        // Failures of the old leader should not lengthen the backoff for the new one.
        self.attempts = self.attempts.min(1);
        self.close_overlap();
        match self.phase {
            AppendPhase::Ready => {
                self.begin_draining(ResumeCause::LeaderMoved);
                self.finish_draining()
            }
            // The backoff was due to the old leader, so try the new one at once.
            AppendPhase::Pausing => self.resume(),
            // Every other phase asks the leader next, or waits for responses of the old one.
            AppendPhase::Idle
            | AppendPhase::Draining
            | AppendPhase::Settling { .. }
            | AppendPhase::ReadingProducer { .. }
            | AppendPhase::ReadingEnd { .. }
            | AppendPhase::Comparing { .. }
            | AppendPhase::Filling { .. } => Effect::None,
        }
    }

    /// Handles the response to [`Effect::ReadProducer`].
    pub fn producer_read(&mut self, entry: Option<ProducerEntry>) -> Effect {
        let AppendPhase::ReadingProducer { leader_epoch } = self.phase else {
            return Effect::None;
        };

        self.phase = AppendPhase::ReadingEnd {
            leader_epoch,
            entry,
        };
        Effect::ReadEnd
    }

    /// Handles the response to [`Effect::ReadEnd`].
    pub fn end_read(&mut self, end: EndRead) -> Effect {
        match self.phase.clone() {
            AppendPhase::Settling {
                last_end,
                waiting: false,
            } => self.end_read_while_settling(last_end, end),
            AppendPhase::ReadingEnd {
                leader_epoch,
                entry,
            } => self.end_read_after_producer(leader_epoch, entry, end),
            AppendPhase::Filling {
                hole_end,
                step,
                ends_early,
            } => self.end_read_while_filling(hole_end, step, ends_early, end),
            AppendPhase::Idle
            | AppendPhase::Draining
            | AppendPhase::Pausing
            | AppendPhase::Settling { waiting: true, .. }
            | AppendPhase::ReadingProducer { .. }
            | AppendPhase::Comparing { .. }
            | AppendPhase::Ready => Effect::None,
        }
    }

    /// Reads the producer state next, unless a late request may still move the log end.
    fn end_read_while_settling(&mut self, last_end: Option<i64>, end: EndRead) -> Effect {
        let is_unchanged = last_end == Some(end.log_end_offset);
        if self.may_have_late_requests && !is_unchanged {
            self.phase = AppendPhase::Settling {
                last_end: Some(end.log_end_offset),
                waiting: true,
            };
            return self.wait(self.config.drain);
        }

        self.may_have_late_requests = false;
        self.phase = AppendPhase::ReadingProducer {
            leader_epoch: end.leader_epoch,
        };
        Effect::ReadProducer
    }

    /// Compares the logs next. `leader_epoch` is the epoch from before the read of `entry`.
    fn end_read_after_producer(
        &mut self,
        leader_epoch: LeaderEpoch,
        entry: Option<ProducerEntry>,
        end: EndRead,
    ) -> Effect {
        // If the leader has changed between the two reads, or the log is not fully replicated, the
        // producer entry and the log end may describe different versions of the log.
        if end.leader_epoch != leader_epoch || end.high_watermark < end.log_end_offset {
            return self.pause();
        }

        self.phase = AppendPhase::Comparing {
            entry,
            end: end.log_end_offset,
        };
        Effect::Compare {
            log_end_offset: end.log_end_offset,
        }
    }

    /// Called when [`Effect::ReadProducer`] or [`Effect::ReadEnd`] could not be carried out.
    pub fn read_failed(&mut self) -> Effect {
        match self.phase {
            AppendPhase::Settling { .. }
            | AppendPhase::ReadingProducer { .. }
            | AppendPhase::ReadingEnd { .. } => self.pause(),
            AppendPhase::Filling { .. } => {
                self.may_have_late_requests = true;
                self.resume_after_fill()
            }
            AppendPhase::Idle
            | AppendPhase::Draining
            | AppendPhase::Pausing
            | AppendPhase::Comparing { .. }
            | AppendPhase::Ready => Effect::None,
        }
    }

    /// Called when the [`Effect::Wait`] with this id is over. Does nothing if there was a later
    /// wait, or if the machine no longer waits.
    pub fn waited(&mut self, id: u64) -> Effect {
        if id != self.waits {
            return Effect::None;
        }

        match self.phase {
            AppendPhase::Pausing => self.resume(),
            AppendPhase::Settling {
                last_end,
                waiting: true,
            } => {
                self.phase = AppendPhase::Settling {
                    last_end,
                    waiting: false,
                };
                Effect::ReadEnd
            }
            AppendPhase::Filling {
                hole_end,
                step: FillStep::QuietPeriod,
                ends_early,
            } => {
                if ends_early {
                    return self.filled_up_to(self.cursor, hole_end, ends_early);
                }

                self.phase = AppendPhase::Filling {
                    hole_end,
                    step: FillStep::Checking {
                        after_quiet_period: true,
                    },
                    ends_early,
                };
                Effect::ReadEnd
            }
            AppendPhase::Idle
            | AppendPhase::Draining
            | AppendPhase::Settling { .. }
            | AppendPhase::ReadingProducer { .. }
            | AppendPhase::ReadingEnd { .. }
            | AppendPhase::Comparing { .. }
            | AppendPhase::Ready
            | AppendPhase::Filling { .. } => Effect::None,
        }
    }

    /// Handles the response to [`Effect::Compare`].
    pub fn compared(&mut self, comparison: Comparison) -> Effect {
        let AppendPhase::Comparing { entry, end } = self.phase else {
            return Effect::None;
        };

        match comparison {
            Comparison::Equal => self.become_ready(entry, end),
            Comparison::Differs { reason, offset } => {
                let reason = Box::new(reason);
                self.fail(AppendFailure::Differs { reason, offset })
            }
            Comparison::Unavailable => self.pause(),
        }
    }

    /// Continues at the log `end`, from the broker's `entry` for our producer.
    fn become_ready(&mut self, entry: Option<ProducerEntry>, end: i64) -> Effect {
        self.broker_knows_producer = entry.is_some();
        self.epoch = entry.map_or(ProducerEpoch(0), |entry| entry.epoch);
        self.last_timestamp = entry.map_or(0, |entry| entry.last_timestamp);
        // An entry without a last sequence follows an epoch barrier, which restarts the sequences.
        self.next_sequence = match entry {
            None => Sequence::of_offset(end),
            Some(entry) => entry.last_sequence.map_or(Sequence(0), |last| last.plus(1)),
        };
        self.is_sequence_confirmed = false;
        self.has_barrier = false;
        self.unconfirmed_end = None;

        self.cursor = end;
        self.acknowledged_end = end;
        self.replicated_end = end;
        self.own_from = end;

        self.phase = AppendPhase::Ready;
        Effect::Ready { cursor: end }
    }

    /// True if the log has a replicated batch of ours. The broker then knows our producer even
    /// after an election has truncated the log.
    fn has_replicated_batch(&self) -> bool {
        self.replicated_end > self.own_from
    }

    /// True if the broker may soon expire a producer whose last batch has this timestamp.
    fn is_old(&self, timestamp: i64, now_ms: i64) -> bool {
        let half_expiration_ms =
            i64::try_from(self.config.producer_expiration.as_millis() / 2).unwrap_or(i64::MAX);
        now_ms.saturating_sub(timestamp) > half_expiration_ms
    }

    /// Advances past the batches that are acknowledged in order. After an unexpected outcome,
    /// resumes once all responses have arrived.
    fn acknowledge(&mut self) -> Effect {
        let previous_end = self.acknowledged_end;
        while let Some(first) = self.in_flight.front().filter(|sent| sent.acknowledged) {
            self.acknowledged_end = first.span.end_offset;
            if first.acks_all {
                self.replicated_end = first.span.end_offset;
            }
            self.in_flight.pop_front();
        }

        if self.phase == AppendPhase::Draining {
            return self.finish_draining();
        }
        if self.acknowledged_end == previous_end {
            return Effect::None;
        }

        self.broker_knows_producer = true;
        self.is_sequence_confirmed = true;
        self.attempts = 0;
        Effect::Acknowledged {
            end_offset: self.acknowledged_end,
        }
    }

    /// Called when the batch at this index of `in_flight` had an unexpected outcome. Stops sending,
    /// and waits for the remaining responses.
    fn handle_unexpected(&mut self, index: usize, cause: ResumeCause) -> Effect {
        // The batch may or may not be in the log. The resume that follows finds out which.
        let _ = self.in_flight.remove(index);
        self.begin_draining(cause);
        self.finish_draining()
    }

    fn begin_draining(&mut self, cause: ResumeCause) {
        if self.phase == AppendPhase::Ready {
            self.cause = cause;
            self.phase = AppendPhase::Draining;
        }
    }

    /// In `Draining`: continues once all responses have arrived.
    fn finish_draining(&mut self) -> Effect {
        if self.phase != AppendPhase::Draining
            || self.in_flight.iter().any(|sent| !sent.acknowledged)
        {
            return Effect::None;
        }

        // Only acknowledged batches are left. A resume reads the log end again, so it finds them.
        self.in_flight.clear();
        match self.rejection.take() {
            // If a response was lost, the rejected batch may have followed a batch that never
            // arrived. In that case the machine resumes instead of failing. If the batch itself is
            // at fault, the broker rejects it again.
            Some(failure) if !self.may_have_late_requests => self.fail(failure),
            Some(_) | None => self.pause(),
        }
    }
}

#[cfg(test)]
mod model;
