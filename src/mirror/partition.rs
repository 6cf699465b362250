//! The data of one mirrored partition in the data path. Must not do I/O, and decides only its own bookkeeping.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::permit::Permits;
use super::queue::Queue;
use super::recorded::{Recorded, Wish};
use super::shortfall::LeftBehind;
use super::source_leader::SourceLeader;
use crate::domain::append::{AppendConfig, AppendMachine};
use crate::domain::failback::history::{OwnRound, behind_stop};
use crate::domain::partition::{Failure, Logs, Progress, State, Trim, Undecided};
use crate::domain::records::verification::Verified;
use crate::domain::state_topic::state::PartitionState;
use crate::domain::status::{PartitionStatus, VerifiedStatus};
use crate::domain::throughput::lag::UpToDate;
use crate::domain::topics::read_only::LIFTING;
use crate::domain::types::{BrokerId, LeaderEpoch, TopicId, TopicPartition};
use crate::metrics::PartitionMetrics;

/// The key of a partition in the mirror's table. A key is never used again.
pub(super) type PartitionKey = u64;

/// One mirrored partition.
///
/// Memory: about 1,200 bytes with its metric handles, and its queued batches, which are bounded by `limits.memory`.
#[derive(Debug)]
pub(super) struct Partition {
    pub(super) name: TopicPartition,
    pub(super) source_topic_id: TopicId,
    pub(super) destination_topic_id: TopicId,
    /// What the state topic wants of the topic; `None` until it was read.
    pub(super) wish: Option<Wish>,
    /// The partition's state in the state topic.
    pub(super) recorded: Recorded,
    pub(super) life: State<Instant>,
    pub(super) machine: AppendMachine,
    /// Rises with each new machine. Results for an earlier machine are dropped.
    pub(super) generation: u64,
    /// Replaced with the machine.
    pub(super) permits: Permits,
    /// Rises each time the machine gets a position. Answers to requests from before are dropped.
    pub(super) round: u64,
    /// The destination leader that the machine last asked, and its epoch.
    pub(super) leader: Option<(BrokerId, LeaderEpoch)>,
    /// How often the lane to that leader had lost its connection when the machine last asked.
    pub(super) lane_losses: u64,
    /// This process has filled a hole of the partition. The batch in front of each further hole waits for the followers.
    pub(super) has_holes: bool,
    /// The source's leader.
    pub(super) source: SourceLeader,
    pub(super) queue: Queue,
    /// The broker's error message about the last refused batch.
    pub(super) refusal: Option<Arc<str>>,
    /// The broker whose lane lists the partition as ready to send. Entries in the lanes of earlier leaders are void.
    pub(super) listed_at: Option<BrokerId>,
    pub(super) logs: Logs,
    pub(super) own: OwnRound,
    /// The end of the source's log, while the destination is ahead by the control records of a stop. The source's next batch ends the wait.
    pub(super) source_ends_at: Option<i64>,
    /// When the source last answered a fetch of the partition, or, during a stop, a question about it.
    pub(super) source_heard_at: Instant,
    /// The last time at which the destination had everything that the source had decided.
    up_to_date: UpToDate<Instant>,
    pub(super) motion: Progress<Instant>,
    /// The first offset at which the destination differs from the source.
    pub(super) differs_from: Option<i64>,
    /// The records that the stop does not copy.
    pub(super) left_behind: Option<LeftBehind>,
    /// Retries since the last successful append.
    pub(super) attempts: u32,
    /// From 0 to 1. Keeps partitions from retrying together.
    pub(super) jitter: f64,
    pub(super) verification: Verification,
    pub(super) metrics: PartitionMetrics,
}

impl Partition {
    /// Warns if a stop at `end` leaves records at the source.
    pub(super) fn warn_of_missing(&mut self, mirror: &str, end: i64) {
        let end = self.differs_from.map_or(end, |offset| offset.min(end));
        let last_known = self.logs.source_ends.map(|ends| ends.high_watermark);
        if let Some(left) = &mut self.left_behind {
            left.warn(mirror, &self.name, end, last_known);
        }
    }

    pub(super) fn new(
        name: TopicPartition,
        ids: (TopicId, TopicId),
        config: AppendConfig,
        metrics: PartitionMetrics,
    ) -> Self {
        metrics.set_state(PartitionState::Unknown);
        Self {
            name,
            source_topic_id: ids.0,
            destination_topic_id: ids.1,
            wish: None,
            recorded: Recorded::default(),
            life: State::Unknown,
            machine: AppendMachine::new(config),
            generation: 0,
            permits: Permits::default(),
            round: 0,
            leader: None,
            lane_losses: 0,
            has_holes: false,
            source: SourceLeader::default(),
            queue: Queue::new(LeaderEpoch::NONE),
            refusal: None,
            listed_at: None,
            logs: Logs::default(),
            own: OwnRound::default(),
            source_ends_at: None,
            source_heard_at: Instant::now(),
            up_to_date: UpToDate::new(Instant::now()),
            motion: Progress::new(Instant::now()),
            differs_from: None,
            left_behind: None,
            attempts: 0,
            jitter: crate::host::random::random(),
            verification: Verification::default(),
            metrics,
        }
    }

    /// The partition without anything that this process knew about its state and its logs.
    pub(super) fn anew(self) -> Self {
        let ids = (self.source_topic_id, self.destination_topic_id);
        let config = self.machine.config().clone();
        Self {
            up_to_date: self.up_to_date,
            motion: self.motion,
            ..Self::new(self.name, ids, config, self.metrics)
        }
    }

    /// Begins a life without work on the logs.
    pub(super) fn end_work(&mut self, life: State<Instant>) {
        self.renew(self.machine.config().clone());
        self.life = life;
    }

    /// Replaces the machine, and forgets everything that belonged to the old one.
    pub(super) fn renew(&mut self, config: AppendConfig) {
        self.machine = AppendMachine::new(config);
        self.generation = self.generation.saturating_add(1);
        self.permits = Permits::default();
        self.round = self.round.saturating_add(1);
        self.life.set_incomparable(None);
        self.refusal = None;
        self.logs.removed_below = None;
        self.life.set_trim(Trim::Idle);
        self.source.is_delayed = false;
        self.queue = Queue::new(self.queue.cursor_epoch);
    }

    /// Drops the queue to free its memory. The batches are fetched again from the machine's cursor, or from the end of the hole that it
    /// fills.
    pub(super) fn drop_queue(&mut self) {
        let (cursor, is_filling) = (self.machine.cursor(), self.machine.is_filling());
        self.queue.clear(cursor, is_filling);
    }

    /// Takes the partition off the list of this broker's lane. False if the entry was void.
    pub(super) fn unlist(&mut self, broker: BrokerId) -> bool {
        self.listed_at.take_if(|at| *at == broker).is_some()
    }

    /// Stops fetching, sending and filling.
    pub(super) fn stand_still(&mut self) {
        self.machine.end_fill();
        self.drop_queue();
    }

    /// True if the partition awaits no answer of the destination.
    pub(super) fn is_silent(&self) -> bool {
        self.machine.in_flight() == 0
            && !self.machine.is_filling()
            && self.life.trim() != Trim::InFlight
    }

    /// True if only the source keeps the partition waiting: with its records, or with a comparison of both logs.
    pub(super) fn lacks_records(&self) -> bool {
        let can_append = self.machine.cursor().is_some() || self.life.incomparable().is_some();
        can_append && self.queue.is_empty() && self.is_silent()
    }

    /// The machine is ready at `cursor`. The queue stays if it continues there.
    pub(super) fn position(&mut self, cursor: i64) {
        self.round = self.round.saturating_add(1);
        if let Some(stop) = self.life.stop_mut() {
            stop.resumed();
        }
        self.note_position(cursor);
        let filled = self.queue.position(cursor);
        self.metrics.offsets_filled.inc_by(filled);
    }

    /// Queues a hole from the next offset to fetch up to `end_offset`.
    pub(super) fn push_hole(&mut self, end_offset: i64, epoch: LeaderEpoch) {
        let is_filling = self.machine.is_filling();
        self.queue.push_hole(end_offset, epoch, is_filling);
    }

    /// Counts the batches and fillers below `end_offset`, which are acknowledged, and frees their memory.
    pub(super) fn acknowledged(&mut self, end_offset: i64) {
        self.attempts = 0;
        if let Some(stop) = self.life.stop_mut() {
            stop.acknowledged(end_offset);
        }
        let counted = self.queue.acknowledge(end_offset);
        self.note_end(end_offset);
        let metrics = &self.metrics;
        if self.life.prefix().is_some() {
            let filled = counted.filled.saturating_add(counted.records);
            metrics.offsets_filled.inc_by(filled);
            return;
        }
        metrics.offsets_filled.inc_by(counted.filled);
        metrics.records_mirrored.inc_by(counted.records);
        metrics.bytes_mirrored.inc_by(counted.bytes);
        metrics.batches_mirrored.inc_by(counted.batches);
    }

    /// During a stop: what the source has behind its last stable offset.
    pub(super) fn undecided(&self) -> Option<&Undecided> {
        self.life.stop()?.undecided()
    }

    /// The partition is fetched up to this source offset, exclusive.
    pub(super) fn fetch_end(&self) -> i64 {
        let undecided = self.undecided();
        undecided.map_or(i64::MAX, |undecided| undecided.end_offset)
    }

    /// True if the partition has never been mirrored in this topic, so that nobody expects its records there yet.
    pub(super) fn is_new(&self) -> bool {
        let value = &self.recorded.value;
        let first = |state| {
            matches!(
                state,
                PartitionState::Unknown | PartitionState::LogTruncation
            )
        };
        first(value.state) || (value.state == PartitionState::Failed && first(value.previous_state))
    }

    /// True if the destination has all records of the source up to the machine's cursor, and must keep them.
    pub(super) fn is_copied(&self) -> bool {
        self.state() == PartitionState::Mirroring && self.machine.is_positioned()
    }

    /// True if fetched batches may be appended. A new leader of the source must first confirm the copied records.
    pub(super) fn may_append(&self) -> bool {
        self.life.copies() && self.source.unconfirmed_since.is_none()
    }

    /// True if the partition is STOPPED, but an ACL still denies writes to its topic. It is shown as STOPPING until this ACL is gone.
    fn is_only_denied(&self) -> bool {
        self.recorded.value.state == PartitionState::Stopped
            && self.wish.is_some_and(|wish| wish.write_denied)
    }

    /// The state that is shown.
    pub(super) fn state(&self) -> PartitionState {
        match self.life.state(self.recorded.value.state) {
            PartitionState::Stopped if self.is_only_denied() => PartitionState::Stopping,
            state => state,
        }
    }

    /// Time since the destination last had everything that the source had; zero if it has everything now. A source that was silent for
    /// longer than `long_poll` may have newer records.
    pub(super) fn lag(&mut self, now: Instant, long_poll: Duration) -> Duration {
        let logs = &self.logs;
        if self.state() == PartitionState::Mirroring
            && let (Some(source), Some(copied)) =
                (logs.source_ends, logs.destination_high_watermark)
        {
            let silent = now.saturating_duration_since(self.source_heard_at);
            let heard_at = if silent <= long_poll {
                now
            } else {
                self.source_heard_at
            };
            self.up_to_date
                .look(heard_at, source.last_stable_offset, copied);
        }
        now.saturating_duration_since(self.up_to_date.at())
    }

    /// The decided offsets of the source that the copy lacks. Offsets behind a difference are no copies.
    pub(super) fn lag_records(&self) -> Option<i64> {
        let mut logs = self.logs;
        if let (Some(end), Some(offset)) = (&mut logs.destination_high_watermark, self.differs_from)
        {
            *end = offset.min(*end);
        }
        logs.lag()
    }

    /// Why the partition is FAILED, or what it waits for.
    pub(super) fn waits_for(&self, now: Instant, source: &str) -> Option<String> {
        if let State::Failed(failure) = &self.life {
            return Some(failure.reason.clone());
        }
        if let Some(progress) = self.progress(now) {
            return Some(progress);
        }
        let waits = match self.state() {
            PartitionState::Unknown => {
                "waits for the state topic: truemirror is loading it or cannot read it"
            }
            PartitionState::Stopping if self.is_only_denied() => LIFTING,
            PartitionState::EpochFencing => {
                "waits for the new leader at the source to confirm that it has the copied records"
            }
            PartitionState::Failed => {
                let words = self.recorded.value.error_message.as_deref();
                return words.map(str::to_owned);
            }
            _ => {
                let incomparable = self.life.incomparable();
                return incomparable
                    .map(|why| why.reason.clone())
                    .or_else(|| self.waits_for_batch())
                    .or_else(|| self.waits_for_transaction(source));
            }
        };
        Some(waits.to_owned())
    }

    /// The status of the partition. `source` has the source's bootstrap servers, for commands that operators can run.
    pub(super) fn status(&self, now: Instant, source: &str) -> PartitionStatus {
        let seconds_to = |at: Instant| at.saturating_duration_since(now).as_secs_f64();
        let (state, failure, logs) = (self.state(), self.life.failure(), &self.logs);
        PartitionStatus {
            state,
            reason: self
                .waits_for(now, source)
                .or_else(|| self.recorded.value.doubts.words())
                .or_else(|| {
                    self.source_ends_at
                        .filter(|_| self.life.copies())
                        .map(behind_stop)
                }),
            retry_attempt: self.attempts,
            next_retry_seconds: failure.and_then(Failure::retry_at).map(seconds_to),
            permanent: match failure {
                Some(failure) => failure.is_permanent(),
                None => self.life == State::Resting && self.recorded.value.has_failed_for_good(),
            },
            source_log_start_offset: logs.source_start,
            source_last_stable_offset: logs.source_ends.map(|ends| ends.last_stable_offset),
            source_high_watermark: logs.source_ends.map(|ends| ends.high_watermark),
            destination_log_end_offset: logs
                .destination_high_watermark
                .map(|replicated| replicated.max(self.machine.acknowledged_end())),
            destination_high_watermark: logs.destination_high_watermark,
            lag_records: self.lag_records(),
            undecided_records: logs.undecided(),
            open_transaction: self.life.held_back_by().cloned(),
            verified: self
                .verification
                .status(self.destination_topic_id, logs, now),
            records_mirrored: self.metrics.records_mirrored.get(),
            lag_seconds: Some(
                now.saturating_duration_since(self.up_to_date.at())
                    .as_secs_f64(),
            ),
            ..PartitionStatus::new(Arc::clone(&self.name.topic), self.name.partition, state)
        }
    }
}

/// The comparisons of one partition.
#[derive(Debug, Default)]
pub(super) struct Verification {
    /// The destination topic that was compared.
    pub(super) topic_id: TopicId,
    pub(super) verified: Verified,
    /// When the last comparison began.
    pub(super) begun_at: Option<Instant>,
    pub(super) running: bool,
    /// Offsets that differed. They are compared once more before the partition is FAILED.
    pub(super) differed: Option<Range<i64>>,
    /// The second read of `differed` has failed, and is not repeated before this time.
    pub(super) not_before: Option<Instant>,
    /// When offsets were last found equal.
    pub(super) equal_at: Option<Instant>,
}

impl Verification {
    /// The last comparison, if it was about this destination topic.
    pub(super) fn status(
        &self,
        destination_topic_id: TopicId,
        logs: &Logs,
        now: Instant,
    ) -> Option<VerifiedStatus> {
        let (offset, at) = (self.verified.end_offset()?, self.equal_at?);
        (self.topic_id == destination_topic_id).then(|| VerifiedStatus {
            offset,
            share: logs.common().map_or(0, |log| self.verified.share(&log)),
            seconds: now.saturating_duration_since(at).as_secs_f64(),
        })
    }
}
