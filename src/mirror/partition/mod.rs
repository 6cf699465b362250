//! [`Partition`] holds everything that this process knows about one mirrored partition: its
//! lifecycle, its queue of fetched batches, both leaders, and the append machine. The submodules
//! add one concern each, and the other components of the mirror send the requests.

mod audience;
mod bulk;
mod data_loss;
mod destination_leader;
mod fill;
mod gap;
mod history;
mod lifecycle;
mod missing_records;
mod overlap;
mod queue;
mod samples;
mod source_leader;
mod table;
mod tail;
mod takeover;
mod trim;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use truemirror_domain::append::unconfirmed::UnconfirmedOffsets;
use truemirror_domain::append::{
    AppendConfig, AppendMachine, Effect, PRODUCER_EXPIRATION, Send, Span, producer_id,
};
use truemirror_domain::failback::history::OwnTurn;
use truemirror_domain::failover::observation::{Observation, Stall};
use truemirror_domain::fill::FillStage;
use truemirror_domain::partition::{
    Bulk, Gate, LateRequests, Lifecycle, Logs, Progress, ProgressChange, Recorded, SourceStarts,
    State, Trim, Undecided,
};
use truemirror_domain::reasons::Reason;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_domain::throughput::hole_pace::HolePace;
use truemirror_domain::throughput::lag::UpToDate;
use truemirror_domain::topics::desired::{TopicGate, TopicIdentity, compare_topic_ids};
use truemirror_domain::types::{LeaderEpoch, TopicId, TopicPartition};
use truemirror_host::random::random;
use truemirror_kafka::records::log::Log;
use truemirror_metrics::PartitionMetrics;

pub(crate) use self::audience::{Audience, AudienceWatch};
use self::destination_leader::DestinationLeader;
use self::gap::Gap;
pub(crate) use self::gap::{OwnEnd, Reader};
use self::missing_records::StopAccount;
pub(crate) use self::missing_records::UNKNOWN;
use self::overlap::Overlap;
pub(crate) use self::queue::{Entry, Hole, Queue, Queued};
pub(crate) use self::samples::Samples;
use self::source_leader::SourceLeader;
pub(crate) use self::table::Partitions;
use self::tail::Tail;
pub(crate) use self::takeover::{BegunOrder, RecordsOrder, TakeoverOrder, TakeoverState};
use super::context::Context;
use super::effects::Effects;
use super::keys::{LaneKey, PartitionKey, Tag};
use super::offsets::READ_TIMEOUT;
use super::ownership::{AppendPermission, WritePermit, WritePermits};

/// One mirrored partition.
///
/// Memory: about 1,200 bytes with its metric handles, and its queued batches, which are bounded by
/// `limits.memory`.
#[derive(Debug)]
pub(crate) struct Partition {
    tag: Tag,
    name: TopicPartition,
    topic_ids: BySide<TopicId>,
    lifecycle: Lifecycle<Instant>,
    /// The partition's state in the state topic, and the pending writes to it.
    pub(crate) recorded: Recorded,
    machine: AppendMachine,
    /// Issues the permits that pending writes check before they are sent. It is replaced together
    /// with the append machine, which revokes them.
    permits: WritePermits,
    /// Increases each time the append machine finds out where to continue, or is replaced.
    /// Responses to Produce requests that were sent before that are dropped.
    position_id: u64,
    pub(crate) source: SourceLeader,
    pub(crate) destination: DestinationLeader,
    pub(crate) queue: Queue,
    pub(crate) logs: Logs,
    source_starts: SourceStarts<Instant>,
    /// What this process has copied since the mirror last started on this topic.
    own_turn: OwnTurn,
    /// The requests that may still reach the destination, against which a stop needs an epoch
    /// barrier.
    pub(crate) late_requests: LateRequests<Instant>,
    /// Decides whether appends may be sent while control batches are still replicating.
    overlap: Overlap,
    /// The offsets at the end of the destination's log where an append may have landed wrongly.
    pub(crate) tail: Tail,
    /// Measures how fast holes are filled.
    hole_pace: HolePace,
    /// The end of the source's log, while the destination's log is longer only because it has the
    /// control records of a stop. The partition then waits until the source receives another batch.
    source_ends_at: Option<i64>,
    /// The end of the source's log, as last read for a comparison of both logs or after an
    /// out-of-range fetch. It stands in for `logs.source_ends`, which only a successful fetch
    /// provides.
    listed_source_end: i64,
    /// The offset at which the initial sync ends.
    initial_end: i64,
    /// A fetch has returned a batch of a transaction.
    pub(crate) has_transactions: bool,
    /// The first mirrored offset, if `mirror.topics.start` skipped older records.
    first_offset: i64,
    /// The destination keeps its records below this offset, although the source lacks them. For
    /// example, the mirror in the opposite direction may have skipped old records.
    kept_below: i64,
    /// The source's log start offset, while the destination must not delete up to it because the
    /// source has a shorter retention than intended.
    ignored_source_start: Option<i64>,
    /// When the partition was assigned to this process, or was mirrored again after a stop.
    due_since: Instant,
    /// When the destination last had everything up to the source's last stable offset. `None` until
    /// this process has seen such a moment.
    up_to_date: UpToDate<Instant>,
    /// When the destination was last seen to have every offset of the source.
    completeness: UpToDate<Instant>,
    /// The source has acknowledged records above its high watermark, which no fetch shows.
    has_unreplicated_source: bool,
    progress: Progress<Instant>,
    /// Why the partition last failed in this process. It is kept while the partition is retried.
    pub(crate) last_failure: Option<Arc<Reason>>,
    /// Tracks what a stop leaves behind on the source. Set from the stop until the next start.
    stop_account: Option<Box<StopAccount>>,
    pub(crate) gap: Gap,
    /// Boxed, because only a partition with a fill in its initial sync has one.
    pub(crate) audience: Option<Box<AudienceWatch>>,
    pub(crate) bulk: Bulk<Instant>,
    pub(crate) samples: Samples,
    takeover: TakeoverState,
    metrics: PartitionMetrics,
}

/// Builds the settings of an append machine. The producer ID is derived from `generation`, a
/// counter in the partition's stored state.
fn append_config(name: &TopicPartition, generation: i32, cx: &Context) -> AppendConfig {
    let max_batch_bytes = match cx.gate(&name.topic) {
        Some(TopicGate::Held(hold)) => hold.max_message_bytes,
        Some(TopicGate::Unheld | TopicGate::Failed { .. }) | None => usize::MAX,
    };

    AppendConfig {
        max_in_flight: cx.parts.config.append.max_in_flight,
        producer_expiration: cx.producer_expiration.unwrap_or(PRODUCER_EXPIRATION),
        max_batch_bytes,
        ..AppendConfig::new(producer_id(&cx.name, name, generation))
    }
}

impl Partition {
    fn new(
        key: PartitionKey,
        name: TopicPartition,
        topic_ids: BySide<TopicId>,
        config: AppendConfig,
        metrics: PartitionMetrics,
    ) -> Self {
        metrics.set_state(PartitionState::Unknown);

        Self {
            tag: Tag { key, generation: 0 },
            name,
            topic_ids,
            lifecycle: Lifecycle::new(random()),
            recorded: Recorded::default(),
            machine: AppendMachine::new(config),
            permits: WritePermits::default(),
            position_id: 0,
            source: SourceLeader::new(),
            destination: DestinationLeader::default(),
            queue: Queue::new(LeaderEpoch::NONE),
            logs: Logs::default(),
            source_starts: SourceStarts::default(),
            own_turn: OwnTurn::default(),
            late_requests: LateRequests::for_next_owner(Instant::now()),
            overlap: Overlap::default(),
            tail: Tail::default(),
            hole_pace: HolePace::default(),
            source_ends_at: None,
            listed_source_end: 0,
            initial_end: 0,
            has_transactions: false,
            first_offset: 0,
            kept_below: 0,
            ignored_source_start: None,
            due_since: Instant::now(),
            up_to_date: UpToDate::UNKNOWN,
            completeness: UpToDate::UNKNOWN,
            has_unreplicated_source: false,
            progress: Progress::new(Instant::now()),
            last_failure: None,
            stop_account: None,
            gap: Gap::default(),
            audience: None,
            bulk: Bulk::new(),
            samples: Samples::default(),
            takeover: TakeoverState::default(),
            metrics,
        }
    }

    // ---- accessors

    pub(crate) fn key(&self) -> PartitionKey {
        self.tag.key
    }

    pub(crate) fn tag(&self) -> Tag {
        self.tag
    }

    pub(crate) fn name(&self) -> &TopicPartition {
        &self.name
    }

    /// The tag and the name, with which a request identifies the partition and its response finds
    /// it again.
    pub(crate) fn target(&self) -> (Tag, TopicPartition) {
        (self.tag, self.name.clone())
    }

    pub(crate) fn state_key(&self, cx: &Context) -> MirrorPartition {
        MirrorPartition {
            mirror: Arc::clone(&cx.name),
            partition: self.name.clone(),
        }
    }

    pub(crate) fn source_topic_id(&self) -> TopicId {
        self.topic_ids.source
    }

    pub(crate) fn destination_topic_id(&self) -> TopicId {
        self.topic_ids.destination
    }

    pub(crate) fn lifecycle(&self) -> &Lifecycle<Instant> {
        &self.lifecycle
    }

    /// The partition's log on one side, for reads outside the fetchers.
    pub(crate) fn log(&self, side: Side, cx: &Context) -> Log {
        let cluster = cx.cluster(side).cluster;
        Log::new(&cluster, &self.name, self.topic_ids[side]).with_retry_timeout(READ_TIMEOUT)
    }

    pub(crate) fn state(&self) -> &State<Instant> {
        self.lifecycle.state()
    }

    pub(crate) fn machine(&self) -> &AppendMachine {
        &self.machine
    }

    pub(crate) fn permit(&self, cx: &Context) -> WritePermit {
        self.permits.issue(&cx.ownership)
    }

    pub(crate) fn position_id(&self) -> u64 {
        self.position_id
    }

    pub(crate) fn lane(&self, cx: &Context) -> Option<LaneKey> {
        if self.machine.is_overlapping() {
            return self.destination.broker().map(LaneKey::for_overlap);
        }

        let stage = self.recorded.value().fill_stage;
        if self.state().lead_in().is_some()
            || matches!(stage, FillStage::Filling | FillStage::Closing)
        {
            return self.destination.broker().map(LaneKey::for_fills);
        }

        self.destination
            .lane(cx.parts.config.append.acks, self.name.partition)
    }

    /// The offsets of both logs, with the newest known end offsets of the source. Only for display
    /// to operators: these may come from ListOffsets, so no fetch has confirmed that they belong to
    /// the log that was copied.
    pub(crate) fn shown_logs(&self) -> Logs {
        let newest = |fetched| self.source.listed_ends().unwrap_or(fetched);
        Logs {
            source_ends: self.logs.source_ends.map(newest),
            ..self.logs
        }
    }

    pub(crate) fn source_ends_at(&self) -> Option<i64> {
        self.source_ends_at
    }

    pub(crate) fn source_end_listed(&mut self, end: i64) {
        self.listed_source_end = end;
    }

    pub(crate) fn takeover(&self) -> &TakeoverState {
        &self.takeover
    }

    pub(crate) fn metrics(&self) -> &PartitionMetrics {
        &self.metrics
    }

    // ---- the append machine and the queue

    /// Passes an event to the append machine, and queues its effect.
    pub(crate) fn drive(
        &mut self,
        effects: &mut Effects,
        event: impl FnOnce(&mut AppendMachine) -> Effect,
    ) {
        effects.machine(self.tag, event(&mut self.machine));
    }

    /// Passes an event to the append machine, and leaves its effect to the caller.
    pub(crate) fn drive_now(&mut self, event: impl FnOnce(&mut AppendMachine) -> Effect) -> Effect {
        event(&mut self.machine)
    }

    /// Registers a batch as sent. `replicated` forces acks=all.
    pub(crate) fn append(
        &mut self,
        span: &Span,
        replicated: bool,
        now_ms: i64,
    ) -> Result<Send, Effect> {
        let send = if replicated {
            self.machine.append_replicated(span, now_ms)?
        } else {
            self.machine.append(span, now_ms)?
        };
        self.late_requests.sent(span.end_offset, Instant::now());
        Ok(send)
    }

    /// Advances the expected log start offset of the destination, at most to `target`. Returns the
    /// offset for DeleteRecords, if it may advance.
    pub(crate) fn raise_start(&mut self, target: i64) -> Option<i64> {
        let high_watermark = self.logs.destination_high_watermark?;
        let start = self.machine.raise_start(target, high_watermark);
        self.logs.expect_start(start);
        (start > self.logs.destination_start.unwrap_or(0)).then_some(start)
    }

    /// Replaces the machine, and forgets everything that belonged to the old machine.
    fn renew(&mut self, config: AppendConfig) {
        self.machine = AppendMachine::new(config);
        self.tag.generation = self.tag.generation.saturating_add(1);
        self.permits = WritePermits::default();
        self.takeover.withdraw();

        self.position_id = self.position_id.saturating_add(1);
        self.destination.take_refusal();
        self.logs.removed_below = None;
        self.source.is_delayed = false;
        self.queue = Queue::new(self.queue.cursor_epoch());
        self.bulk.end();
    }

    /// Drops the queue to free its memory. The batches are fetched again from the next offset that
    /// the destination needs, or from the end of the hole that is being filled.
    pub(crate) fn drop_queue(&mut self) {
        self.queue
            .clear(self.machine.position(), self.machine.is_filling());
    }

    /// Queues a hole from the next offset to fetch up to `end_offset`.
    pub(crate) fn push_hole(&mut self, end_offset: i64, epoch: LeaderEpoch) {
        self.queue
            .push_hole(end_offset, epoch, self.machine.is_filling());
    }

    /// Drops the queued batches of a partition that has been unable to append for some time, to
    /// free their memory. A hole at the front of the queue stays queued, because this process may
    /// just not be allowed to fill it yet.
    pub(crate) fn free_stalled_queue(&mut self, now: Instant) {
        let is_held_back = match self.bulk.gate() {
            Gate::Shut => true,
            // Holes are being filled with placeholder records. A hole is then sent together with
            // the batches after it, so those must stay queued.
            Gate::Bulk(_) => false,
            Gate::Open | Gate::Batches | Gate::Closing { .. } => self.queue.next_hole().is_some(),
        };

        let comes_first =
            self.machine.cursor().is_none() || self.machine.in_flight() > 0 || is_held_back;
        let is_stalled = comes_first || self.source.unconfirmed_since().is_some();
        self.queue
            .check_stall(is_stalled, comes_first, self.machine.position(), now);
    }

    // ---- facts

    /// True if the partition awaits no response from the destination, and is not in a takeover.
    pub(crate) fn is_drained(&self) -> bool {
        self.machine.in_flight() == 0
            && !self.machine.is_filling()
            && self.state().trim() != Trim::InFlight
            && !self.takeover.is_led()
    }

    /// True if the partition is caught up and waits for nothing, so that the periodic checks can
    /// skip it. Most partitions of a cluster are idle.
    pub(crate) fn is_idle(&self) -> bool {
        let state = self.state();
        let recorded = self.recorded.value().state;
        let is_copying = matches!(
            state,
            State::Copying {
                held_back: None,
                ..
            }
        );

        is_copying
            && recorded == PartitionState::Mirroring
            && self.source.unconfirmed_since().is_none()
            && self.queue.is_idle()
            && self.is_settled_on_destination()
            && self.logs.undecided() == Some(0)
            && state.wanted_start(&self.logs, recorded).is_none()
    }

    /// True if the destination's followers are known to have all acknowledged records.
    pub(crate) fn is_replicated(&self) -> bool {
        self.logs.destination_high_watermark >= Some(self.machine.acknowledged_end())
    }

    /// True if the partition knows where the destination's log ends, awaits no response from the
    /// destination, and all of its appends are replicated.
    pub(crate) fn is_settled_on_destination(&self) -> bool {
        self.machine.is_positioned() && self.is_drained() && self.is_replicated()
    }

    /// True if the partition is MIRRORING and knows where to append next. The destination then has
    /// all records of the source up to that offset, and must keep them.
    pub(crate) fn is_copied(&self) -> bool {
        self.shown_state() == PartitionState::Mirroring && self.machine.is_positioned()
    }

    /// True if the partition copies the source's records, so that it has a lag.
    pub(crate) fn follows_source(&self) -> bool {
        self.shown_state() == PartitionState::Mirroring
            || self.bulk.is_running() && self.state().copies()
    }

    /// True if fetched batches may be appended. After a leader change on the source, a fetch must
    /// first confirm that the new leader has the copied records.
    pub(crate) fn may_append(&self) -> bool {
        self.state().copies() && self.source.unconfirmed_since().is_none()
    }

    /// True if the next batch may be sent with this permission. During a stop, `Continue` is not
    /// enough: the process has lost contact with its group, and another one may be completing the
    /// stop at a lower offset.
    pub(crate) fn may_send(&self, permission: AppendPermission, now_ms: i64) -> bool {
        match permission {
            AppendPermission::All => true,
            AppendPermission::Continue => {
                self.state().stop().is_none() && self.machine.continues_own_append(now_ms)
            }
            AppendPermission::Nothing => false,
        }
    }

    /// True in the last steps of a stop, which copy nothing more and may write an epoch barrier.
    /// Only the end of the destination's log matters then.
    pub(crate) fn is_in_last_stop_steps(&self) -> bool {
        self.state().stop().is_some_and(|stop| stop.is_last())
    }

    /// During a stop: the source's transactions after its last stable offset.
    pub(crate) fn undecided(&self) -> Option<&Undecided> {
        self.state().stop()?.undecided()
    }

    /// The number of offsets below the source's last stable offset that are not fetched yet.
    pub(crate) fn unfetched(&self) -> i64 {
        let end = self.logs.source_ends.map(|ends| ends.last_stable_offset);
        end.map_or(0, |end| end.saturating_sub(self.queue.reading().offset))
    }

    /// False if a cluster has deleted or replaced the topic. The offsets of both logs then have
    /// nothing to do with each other.
    pub(crate) fn has_same_topics(&self, cx: &Context) -> bool {
        let gate = cx.gate(&self.name.topic);
        let has_failed_for_good = matches!(
            gate,
            Some(TopicGate::Failed {
                permanent: true,
                ..
            })
        );
        let current_id = cx.parts.source.leaders().topic_id(&self.name.topic);

        !has_failed_for_good
            && compare_topic_ids(self.topic_ids.source, Some(current_id), 0) == TopicIdentity::Same
    }

    /// True if the partition is STOPPED, but an ACL still denies writes to its topic.
    pub(crate) fn is_stopped_but_write_denied(&self) -> bool {
        self.recorded.value().state == PartitionState::Stopped
            && self
                .lifecycle
                .desired()
                .is_some_and(|desired| desired.write_denied)
    }

    /// The state that operators see.
    pub(crate) fn shown_state(&self) -> PartitionState {
        match self.state().state(self.recorded.value().state) {
            PartitionState::Mirroring | PartitionState::EpochFencing
                if self.recorded.value().fill_stage == FillStage::Gap =>
            {
                PartitionState::LogTruncation
            }
            PartitionState::Stopped if self.is_stopped_but_write_denied() => {
                PartitionState::Stopping
            }
            state => state,
        }
    }

    // ---- lag

    /// Updates the destination's high watermark. Offsets where an append may have landed wrongly do
    /// not count, except in the last steps of a stop, which need the end of the log.
    pub(crate) fn high_watermark_read(&mut self, high_watermark: i64) {
        let end = match self.machine.unconfirmed() {
            Some(offsets) => {
                high_watermark.min(offsets.first_offset.max(self.tail.confirmed_end()))
            }
            None if self.is_in_last_stop_steps() => high_watermark,
            None => self.tail.limit(high_watermark),
        };

        self.logs.destination_high_watermark = Some(end);
        if self.machine.is_positioned() {
            self.tail.confirm(end.min(self.machine.acknowledged_end()));
        }
    }

    /// Returns the offsets at which an append may have landed wrongly, and which must still be
    /// compared with the source. The append machine knows a rough range. Reading the end of the log
    /// (`tail`) narrows it, usually to nothing.
    fn unconfirmed(&self) -> Option<UnconfirmedOffsets> {
        if self.tail.is_judged() || self.machine.is_positioned() {
            self.tail.unconfirmed()
        } else {
            self.machine.unconfirmed()
        }
    }

    /// The number of offsets below the source's last stable offset that the destination lacks.
    /// Offsets after a divergence do not count as mirrored.
    pub(crate) fn lag_records(&self) -> Option<i64> {
        let mut logs = self.shown_logs();
        if let Some(end) = &mut logs.destination_high_watermark
            && let Some(offset) = self.lifecycle.differs_from()
        {
            *end = offset.min(*end);
        }
        logs.lag()
    }

    /// The time since the destination last had everything that the source had. `None` until this
    /// process has seen such a moment, because records may have been waiting since before it was
    /// assigned the partition.
    pub(crate) fn known_lag(&self, now: Instant) -> Option<Duration> {
        let since = self
            .up_to_date
            .at()
            .filter(|_| !self.has_unreplicated_source)?;
        Some(now.saturating_duration_since(since))
    }

    /// Updates `has_unreplicated_source`. `is_noted` tells whether the state topic says that the
    /// source has unreplicated records. A failover also removes that entry, so its absence proves
    /// that they were replicated only while the source is reachable.
    pub(crate) const fn follow_unreplicated(&mut self, is_noted: bool, is_source_reachable: bool) {
        if is_noted || is_source_reachable {
            self.has_unreplicated_source = is_noted;
        }
    }

    /// Like `known_lag`, but if this process has never seen the partition caught up, counts from
    /// `due_since`.
    pub(crate) fn lag(&self, now: Instant) -> Duration {
        let since = self.up_to_date.at().unwrap_or(self.due_since);
        now.saturating_duration_since(since)
    }

    /// Updates the time at which the destination was last caught up. A source that has not
    /// responded for longer than `long_poll` may have newer records, so its end offsets count only
    /// as of its last response.
    pub(crate) fn update_lag(&mut self, now: Instant, long_poll: Duration) {
        if self.follows_source()
            && let Some(source) = self.logs.source_ends
            && let Some(copied) = self.logs.destination_high_watermark
        {
            let known_at = if self.source.is_silent(now, long_poll) {
                self.source.responded_at()
            } else {
                now
            };
            self.up_to_date
                .look(known_at, source.last_stable_offset, copied);
        }
        self.update_completeness();
    }

    fn update_completeness(&mut self) {
        // A new leader of the source may lack copied records, so its end offsets prove nothing
        // until a fetch has confirmed them.
        if self.follows_source()
            && self.source.unconfirmed_since().is_none()
            && let Some(source) = self.logs.source_ends
            && let Some(copied) = self.logs.destination_high_watermark
        {
            self.completeness
                .look(self.source.ends_at(), source.high_watermark, copied);
        }
    }

    /// The time since the destination was last seen to have every offset of the source.
    fn age(&mut self, now: Instant) -> Option<Duration> {
        // After a permanent failure the age is unknown, because a repair can delete all mirrored
        // records before this partition restarts.
        if self.recorded.value().has_failed_for_good() || self.has_unreplicated_source {
            return None;
        }

        self.update_completeness();
        let complete_at = self.completeness.at()?;
        Some(now.saturating_duration_since(complete_at))
    }

    /// Like `age`, for bounding the loss of a failover while the source is unreachable. `None` if
    /// the destination's log starts later than it should: without the source, it is impossible to
    /// tell whether those oldest records have expired there too.
    fn age_without_source(&mut self, now: Instant) -> Option<Duration> {
        let starts = self.logs.destination_start.zip(self.logs.source_start);
        let starts_late = starts.is_some_and(|(copy, source)| copy > source.max(self.first_offset));
        self.age(now).filter(|_| !starts_late)
    }

    pub(crate) fn observe(
        &mut self,
        now: Instant,
        is_source_reachable: bool,
        stall: Option<Stall>,
    ) -> Observation {
        Observation {
            age: if is_source_reachable {
                self.age(now)
            } else {
                self.age_without_source(now)
            },
            stop: self.stop_account.as_deref().and_then(StopAccount::result),
            unconfirmed: self.unconfirmed(),
            stall,
        }
    }

    /// True once a stop has fixed the end of the copied records.
    pub(crate) fn has_ended_copy(&self) -> bool {
        self.stop_account
            .as_deref()
            .and_then(StopAccount::result)
            .is_some()
    }

    /// True if the source has responded since this process began the stop. `since_last_answer` is
    /// the time since any broker of the cluster last responded.
    pub(crate) fn has_source_responded_during_stop(
        &self,
        since_last_answer: Option<Duration>,
    ) -> bool {
        let account = self.stop_account.as_ref();
        account.is_some_and(|account| account.has_source_responded(since_last_answer))
    }

    pub(crate) fn note_open_transactions(&mut self, count: usize) {
        if let Some(account) = &mut self.stop_account {
            account.set_open_transactions(count);
        }
    }

    pub(crate) fn stands_still(&self) -> bool {
        self.progress.stands_still()
    }

    /// Returns a change in the partition's progress, such as a stall, that is worth logging.
    pub(crate) fn update_progress(
        &mut self,
        now: Instant,
        waits: bool,
    ) -> Option<ProgressChange<Instant>> {
        self.progress
            .update(now, self.logs.destination_high_watermark, waits)
    }
}

#[cfg(test)]
impl Partition {
    pub(crate) fn set_state(&mut self, state: State<Instant>) {
        self.lifecycle.set_state(state);
    }

    pub(crate) fn machine_mut(&mut self) -> &mut AppendMachine {
        &mut self.machine
    }
}
