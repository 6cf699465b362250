//! The state machine of a bulk fill, which speeds up the first copy of a compacted partition. The
//! holes that compaction has left are filled with large batches of fillers instead of one control
//! record each. The segment is then rolled, and the destination's log cleaner removes the fillers.
//! `Bulk::next` picks the next task from the [`FillStage`] in the state topic, and the caller runs
//! it. A stop can come at any stage.
//!
//! ```text
//! None ─────► Filling    at the first hole, if a bulk fill is worthwhile
//! Filling ──► Closing    at the horizon, or at a stop
//! Closing ──► Cleaning   after one append; in a stop, its control record is this append
//! Cleaning ─► None       when no replica has a filler; the same write has MIRRORING
//! ```
//!
//! Only batches up to a certain timestamp, the *horizon*, go into segments with fillers. It is
//! chosen so that the source has a later batch, which rolls the last of these segments, and so that
//! `min.compaction.lag.ms` does not delay their cleaning.
//!
//! The stage in the state topic is the source of truth. Everything here is discarded when the
//! partition restarts, and rebuilt from that stage. That topic also has the partition's state,
//! which is LOG_TRUNCATION during a bulk fill and MIRRORING after it.

use std::ops::{Range, Sub};
use std::time::Duration;

use super::bulk_error::BulkRequestError;
use super::scans::Scans;
use super::stop::TimePoint;
use crate::append::Span;
use crate::fill::{FillStage, progress};
use crate::reasons::{Code, Reason};
use crate::types::BrokerId;

/// The pause between two reads of the destination topic's configs. It is shorter than the interval
/// of the caller's periodic timer.
const OBSERVE_PAUSE: Duration = Duration::from_millis(250);

/// The pause before a `BulkTask::Check` that got no response is repeated.
const CHECK_PAUSE: Duration = Duration::from_secs(2);

/// If `BulkTask::Check` gets no response for this long, control records fill the holes instead.
const CHECK_LIMIT: Duration = Duration::from_secs(60);

/// After this many rejected batches, control records fill the remaining holes.
const REFUSALS: u32 = 3;

/// The append that rolls the segment waits this long for a replica that is not in sync, which
/// outlasts a restart of its broker. A replica that misses this append keeps its fillers until the
/// next record.
const REPLICA_LIMIT: Duration = Duration::from_secs(120);
/// Replaces `REPLICA_LIMIT` during a stop. It is shorter, because clients are waiting for the
/// topic.
const REPLICA_LIMIT_OF_STOP: Duration = Duration::from_secs(30);

/// With `segment.ms=1`, a broker rolls a segment for a batch whose timestamp is this much later
/// than that of the segment's first batch.
pub const ROLL_MS: i64 = 2;

/// Why the holes after the horizon are filled with control records.
pub const PAST_HORIZON: &str = "a bulk fill ends at the first record that has the latest \
                                  timestamp of the log, lies in the future, or is younger than \
                                  min.compaction.lag.ms";

/// The result of [`BulkTask::Check`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Checked {
    Horizon(i64),
    Blocker(String),
}

/// The batches that may go into a segment with fillers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    pub horizon: i64,
    /// The end of the source's log. The batch that reaches it is never admitted, so that one is
    /// left to roll the segment.
    pub source_end: i64,
}

impl Bounds {
    pub fn admit(self, end_offset: i64, max_timestamp: i64) -> bool {
        max_timestamp <= self.horizon && end_offset < self.source_end
    }
}

/// Which entries of the partition's queue, batches and holes, may be appended now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gate {
    /// All entries, with control records for holes.
    Open,
    /// No entry.
    Shut,
    /// The batches before the first hole.
    Batches,
    /// Batches within these bounds, with fillers for the holes before them.
    Bulk(Bounds),
    /// Only the batch or the control record at `offset`. It rolls the segment.
    Closing { offset: i64 },
}

/// What a partition is doing, as far as it matters to a bulk fill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartitionWork {
    Other,
    /// It copies records, and its state in the state topic is still LOG_TRUNCATION.
    Copies,
    /// A stop is in progress.
    Stops,
}

/// The facts that decide the next task. `T` is a point in time.
#[derive(Clone, Copy, Debug)]
pub struct BulkInputs<'a, T> {
    pub now: T,
    /// The wall clock.
    pub now_ms: i64,
    pub work: PartitionWork,
    pub stage: FillStage,
    /// This process still owns the partition, and no write of the partition's state is waiting or
    /// in flight.
    pub may_write: bool,
    /// `mirror.fill.method` is `"append"`, the only method with bulk fills.
    pub is_allowed: bool,
    /// The holes ahead are worth a bulk fill.
    pub is_worthwhile: bool,
    /// The destination topic has not been replaced by another topic of the same name.
    pub is_same_topic: bool,
    /// The start of the destination's log, or a lower offset.
    pub start: i64,
    /// The end of the offsets that the destination has acknowledged; `None` until it is known where
    /// its log ends.
    pub copied: Option<i64>,
    /// No response of the destination is awaited.
    pub is_drained: bool,
    /// The destination has replicated everything that was appended.
    pub is_replicated: bool,
    /// The end of the log, once a stop has written its control record or the destination has
    /// rejected it.
    pub stopped_end: Option<i64>,
    /// The source's last stable offset.
    pub source_end: Option<i64>,
    /// The partition's queue has a batch or a hole.
    pub has_entries: bool,
    /// It has a hole.
    pub has_hole: bool,
    /// The first batch in the queue, even if a hole precedes it.
    pub next_batch: Option<Span>,
    /// The source has no more batches to copy beyond those in the queue.
    pub is_exhausted: bool,
    pub replicas: &'a [BrokerId],
    pub isr: &'a [BrokerId],
}

/// The next task of a bulk fill.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BulkTask {
    /// Do nothing until a response arrives or the caller's periodic timer fires.
    Wait,
    /// Find the horizon, or the reason why a bulk fill is impossible.
    Check,
    /// Find out whether the brokers have applied the topic configs that this stage needs.
    Observe(FillStage),
    /// Find the first filler of these replicas.
    Scan(Vec<(BrokerId, Range<i64>)>),
    /// Let the stop write another epoch barrier.
    AnotherBarrier,
    /// Write this stage to the state topic.
    Write(FillStage),
    /// Write MIRRORING to the state topic, and clear the stage.
    Mirror,
}

/// The range of offsets that a bulk fill covers, with its horizon and start time.
#[derive(Clone, Copy, Debug)]
struct FillGoal<T> {
    first_offset: i64,
    /// The source's last stable offset at the first response.
    end_offset: i64,
    horizon: Option<i64>,
    since: T,
}

/// The state of the request for a `BulkTask::Check` or `BulkTask::Observe`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Request<T> {
    Due,
    InFlight,
    Paused { until: T },
}

/// The bulk fill of one partition. `T` is a point in time.
#[derive(Debug)]
pub struct Bulk<T> {
    /// The partition may need a bulk fill, so it copies records while its state is still
    /// LOG_TRUNCATION.
    is_wanted: bool,
    /// Why a bulk fill is impossible or has ended early, so that control records fill the holes.
    blocker: Option<String>,
    /// The progress of the running bulk fill. It is boxed, because most partitions have none.
    run: Option<Box<StageProgress<T>>>,
}

/// What a partition knows about the current stage of its fill.
#[derive(Debug)]
struct StageProgress<T> {
    work: PartitionWork,
    stage: FillStage,
    gate: Gate,
    /// The partition proceeds to MIRRORING without any more bulk filling.
    is_declined: bool,
    has_found_hole: bool,
    /// The number of times that the destination has rejected a batch of fillers.
    refusals: u32,
    goal: Option<FillGoal<T>>,
    copied: i64,
    request: Request<T>,
    /// Why the last request failed.
    error: Option<BulkRequestError>,
    /// The brokers have applied the topic configs that the stage needs.
    is_confirmed: bool,
    /// The topic's `min.compaction.lag.ms` is above 0.
    has_compaction_lag: bool,
    /// A replica that is not in sync, and since when the partition has such a replica.
    absent: Option<(BrokerId, T)>,
    /// A batch with at least this timestamp is certain to roll the segment.
    rolling_time: Option<i64>,
    /// The offset of the append that rolls the segment, or that follows the first control record of
    /// a stop.
    closing_offset: Option<i64>,
    scans: Option<Scans<T>>,
}

impl<T: TimePoint + Sub<Output = Duration>> Default for Bulk<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T: TimePoint + Sub<Output = Duration>> Bulk<T> {
    pub fn new() -> Self {
        Self {
            is_wanted: false,
            blocker: None,
            run: None,
        }
    }

    /// Discards the in-memory state of the bulk fill. The next start restores it from the stage in
    /// the state topic. The blocker is kept, because it explains why control records are used.
    pub fn end(&mut self) {
        self.is_wanted = false;
        self.run = None;
    }

    /// Sets, before the first record, whether the partition may need a bulk fill.
    pub fn set_wanted(&mut self, is_wanted: bool) {
        self.is_wanted = is_wanted;
    }

    pub fn is_wanted(&self) -> bool {
        self.is_wanted
    }

    pub fn is_running(&self) -> bool {
        self.run.is_some()
    }

    pub fn blocker(&self) -> Option<&str> {
        self.blocker.as_deref()
    }

    pub fn gate(&self) -> Gate {
        self.run.as_ref().map_or(Gate::Open, |run| run.gate)
    }

    /// True if a stop may write its next epoch barrier now.
    pub fn may_write_barrier(&self) -> bool {
        self.run.as_ref().is_some_and(|run| {
            run.work == PartitionWork::Stops
                && run.is_confirmed
                && (run.stage == FillStage::Closing || run.lacks_last_record())
        })
    }

    /// True if a stop omits the control record after the last fillers, so that a segment may end
    /// with a batch that the cleaner empties. See `lacks_last_record`.
    pub fn may_end_empty(&self) -> bool {
        self.run.as_ref().is_some_and(|run| {
            (run.work, run.stage) == (PartitionWork::Stops, FillStage::Filling)
                && run.has_compaction_lag
        })
    }

    /// A broker whose replica is not in sync.
    pub fn absent_broker(&self) -> Option<BrokerId> {
        self.run.as_ref()?.absent.map(|(broker, _)| broker)
    }

    pub fn is_stuck(&self) -> bool {
        let scans = self.run.as_ref().and_then(|run| run.scans.as_ref());
        scans.is_some_and(Scans::is_stuck)
    }

    /// Sets the [gate](Self::gate), and returns the next task.
    pub fn next(&mut self, inputs: &BulkInputs<'_, T>) -> BulkTask {
        let has_fillers = inputs.stage.needs_cleaner();
        if inputs.work == PartitionWork::Other
            || (inputs.work == PartitionWork::Stops && !has_fillers)
        {
            self.run = None;
            return BulkTask::Wait;
        }

        self.is_wanted |= has_fillers;
        let run = self
            .run
            .get_or_insert_with(|| Box::new(StageProgress::new(inputs)));
        run.follow(inputs);
        run.gate = Gate::Shut;

        let task = match (inputs.work, inputs.copied) {
            (PartitionWork::Stops, _) => run.stop(inputs),
            // The stage in the state topic was reset while the partition was copying, so it
            // continues without a bulk fill.
            _ if !self.is_wanted => {
                run.gate = Gate::Open;
                BulkTask::Mirror
            }
            (_, Some(copied)) => run.copy(copied, inputs),
            (_, None) => BulkTask::Wait,
        };

        let needs_fillers = inputs.is_worthwhile && inputs.has_hole;
        if needs_fillers && run.work == PartitionWork::Copies && run.is_at_horizon(inputs) {
            self.blocker.get_or_insert_with(|| PAST_HORIZON.to_owned());
        }

        match task {
            BulkTask::Write(_) | BulkTask::Mirror if !inputs.may_write => BulkTask::Wait,
            task => task,
        }
    }

    /// Handles the response to [`BulkTask::Check`]. True if it blocks the bulk fill.
    pub fn checked(&mut self, response: Result<Checked, BulkRequestError>, now: T) -> bool {
        let Some(run) = self.run.as_mut() else {
            return false;
        };
        let Some(goal) = run.goal.as_mut() else {
            return false;
        };

        let is_late = run.stage == FillStage::None && goal.since + CHECK_LIMIT <= now;
        self.blocker = match response {
            Ok(Checked::Horizon(horizon)) => {
                goal.horizon = Some(horizon);
                run.rolling_time = Some(horizon.saturating_add(ROLL_MS));
                None
            }
            Ok(Checked::Blocker(blocker)) => Some(blocker),
            Err(error) if is_late => {
                Some(format!("truemirror cannot check the log cleaner: {error}"))
            }
            Err(error) => {
                run.responded(Err(error), now + CHECK_PAUSE);
                return false;
            }
        };

        run.responded(Ok(false), now);
        run.is_declined = self.blocker.is_some();
        run.is_declined
    }

    /// Handles the response to [`BulkTask::Observe`]. `lag_ms` has the topic's
    /// `min.compaction.lag.ms`, or `None` if the brokers have not applied the configs of the stage
    /// yet.
    pub fn observed(
        &mut self,
        stage: FillStage,
        lag_ms: Result<Option<i64>, BulkRequestError>,
        now: T,
    ) {
        if let Some(run) = self.run.as_mut().filter(|run| run.stage == stage) {
            run.has_compaction_lag |= matches!(lag_ms, Ok(Some(1..)));
            run.responded(lag_ms.map(|lag| lag.is_some()), now + OBSERVE_PAUSE);
        }
    }

    /// Handles the response to a `BulkTask::Scan`. True if the log cleaner of this replica has just
    /// been found to be stuck.
    pub fn scanned(
        &mut self,
        broker: BrokerId,
        clean_below: Result<i64, BulkRequestError>,
        is_cleaning_off: impl FnOnce() -> bool,
        now: T,
    ) -> bool {
        let scans = self.run.as_mut().and_then(|run| run.scans.as_mut());
        scans.is_some_and(|scans| scans.scanned(broker, clean_below, is_cleaning_off, now))
    }

    /// Called when the destination has rejected a batch. Compaction is turned off while fillers are
    /// written, but it may have been turned on again, so the topic's config is reread. True if this
    /// was the last attempt, and control records fill the remaining holes.
    pub fn refused(&mut self, message: &str) -> bool {
        let Some(run) = self.run.as_mut() else {
            return false;
        };
        if run.stage != FillStage::Filling || !std::mem::take(&mut run.is_confirmed) {
            return false;
        }

        run.gate = Gate::Shut;
        run.refusals = run.refusals.saturating_add(1);
        if run.refusals < REFUSALS {
            return false;
        }

        run.is_declined = true;
        self.blocker = Some(format!(
            "the destination rejects the fillers that its log cleaner would remove: {message}"
        ));
        true
    }

    /// The progress of the fill, or what it is waiting for.
    pub fn reason(&self, now: T) -> Option<Reason> {
        if !self.is_wanted {
            return None;
        }

        let run = self.run.as_ref().filter(|run| run.gate != Gate::Batches)?;
        let wait = match (run.stage, run.goal, run.work) {
            (FillStage::Cleaning, _, _) if run.scans.is_some() => {
                let absent = run.absent.map(|(broker, _)| {
                    Reason::new(
                        Code::ReplicaHasFillers,
                        format!(
                            "waiting for broker {broker}, which is not in sync and can have fillers"
                        ),
                    )
                    .with_remedy("start it, or move its replica with kafka-reassign-partitions.sh")
                });
                return run.scans.as_ref()?.reason(now).or(absent);
            }
            (_, Some(FillGoal { horizon: None, .. }), PartitionWork::Copies) => {
                "checking how the destination can fill the holes"
            }
            (FillStage::Filling, Some(goal), PartitionWork::Copies) if run.is_confirmed => {
                let FillGoal {
                    first_offset,
                    end_offset,
                    since,
                    ..
                } = goal;
                let what = "filling holes in bulk";
                let facts = progress(what, first_offset, run.copied, end_offset, now - since);
                return Some(Reason::without_code(facts));
            }
            (FillStage::Filling, _, PartitionWork::Copies) if !run.is_confirmed => {
                "waiting for cleanup.policy=delete on the destination before filling the holes"
            }
            (FillStage::Closing, _, _) if !run.is_confirmed => {
                "empty offsets have been filled; waiting for the topic's other partitions, and for \
                 the replicas to apply segment.ms=1"
            }
            _ => return None,
        };

        let error = run.error.as_ref();
        let error = error.map_or_else(String::new, |error| format!(" ({error})"));
        Some(Reason::without_code(format!("{wait}{error}")))
    }
}

impl<T: TimePoint + Sub<Output = Duration>> StageProgress<T> {
    fn new(inputs: &BulkInputs<'_, T>) -> Self {
        Self {
            work: inputs.work,
            stage: inputs.stage,
            gate: Gate::Shut,
            is_declined: false,
            has_found_hole: false,
            refusals: 0,
            goal: None,
            copied: 0,
            request: Request::Due,
            error: None,
            is_confirmed: false,
            has_compaction_lag: false,
            absent: None,
            rolling_time: None,
            closing_offset: None,
            scans: None,
        }
    }

    /// Updates the progress from the inputs. If the stage or the partition's work has changed,
    /// forgets the facts of the earlier stage. The goal, with its horizon, is kept only for
    /// `Filling`.
    fn follow(&mut self, inputs: &BulkInputs<'_, T>) {
        if (self.work, self.stage) != (inputs.work, inputs.stage) {
            let goal = if inputs.stage == FillStage::Filling {
                self.goal
            } else {
                None
            };
            *self = Self {
                is_declined: self.is_declined,
                goal,
                absent: self.absent,
                rolling_time: self.rolling_time,
                ..Self::new(inputs)
            };
        }

        let since = self.absent.map_or(inputs.now, |(_, since)| since);
        let absent = inputs
            .replicas
            .iter()
            .find(|broker| !inputs.isr.contains(broker));
        self.absent = absent.map(|broker| (*broker, since));
    }

    fn awaits_replica(&self, now: T) -> bool {
        let limit = match self.work {
            PartitionWork::Stops => REPLICA_LIMIT_OF_STOP,
            PartitionWork::Copies | PartitionWork::Other => REPLICA_LIMIT,
        };
        self.absent.is_some_and(|(_, since)| now < since + limit)
    }

    /// True if the next batch may not go into a segment with fillers.
    fn is_at_horizon(&self, inputs: &BulkInputs<'_, T>) -> bool {
        let next = self.bounds(inputs).zip(inputs.next_batch);
        next.is_some_and(|(bounds, next)| !bounds.admit(next.end_offset, next.max_timestamp))
    }

    fn bounds(&self, inputs: &BulkInputs<'_, T>) -> Option<Bounds> {
        Some(Bounds {
            horizon: self.goal?.horizon?,
            source_end: inputs.source_end?,
        })
    }

    /// True if a stop must write an extra control record after the fillers, before the segment is
    /// rolled. A stop can come in the middle of a hole, and the kafka-go client misreads a segment
    /// whose last batch the cleaner has emptied. With `min.compaction.lag.ms` the control record is
    /// omitted, because its recent timestamp would delay the cleaning of the segment.
    fn lacks_last_record(&self) -> bool {
        self.stage == FillStage::Filling
            && !self.has_compaction_lag
            && self.closing_offset.is_none()
    }

    /// Asks whether the brokers have applied `segment.ms=1`, but first waits for out-of-sync
    /// replicas. Each replica rolls its segments independently, and one that misses the config
    /// change rolls only for a batch whose timestamp is a minute later.
    fn observe_closing(&mut self, now: T) -> BulkTask {
        if self.awaits_replica(now) && !self.is_confirmed {
            return BulkTask::Wait;
        }
        self.request(BulkTask::Observe(FillStage::Closing), now)
    }

    fn responded(&mut self, is_confirmed: Result<bool, BulkRequestError>, until: T) {
        self.request = Request::Paused { until };
        self.is_confirmed = is_confirmed == Ok(true);
        self.error = is_confirmed.err();
    }

    /// Returns `task` unless its request is in flight or was sent a moment ago.
    fn request(&mut self, task: BulkTask, now: T) -> BulkTask {
        match self.request {
            Request::InFlight => BulkTask::Wait,
            Request::Paused { until } if now < until => BulkTask::Wait,
            Request::Due | Request::Paused { .. } => {
                self.request = Request::InFlight;
                task
            }
        }
    }

    /// Returns the goal of the bulk fill, which is set at the first response of the source.
    fn goal(&mut self, copied: i64, inputs: &BulkInputs<'_, T>) -> Option<FillGoal<T>> {
        if self.goal.is_none()
            && let Some(end_offset) = inputs.source_end
            && (inputs.has_entries || end_offset <= copied)
        {
            self.goal = Some(FillGoal {
                first_offset: copied,
                end_offset,
                horizon: None,
                since: inputs.now,
            });
        }
        self.goal
    }

    fn copy(&mut self, copied: i64, inputs: &BulkInputs<'_, T>) -> BulkTask {
        self.copied = copied;
        match self.stage {
            FillStage::Gap => BulkTask::Wait,
            FillStage::None => self.decide(inputs),
            FillStage::Filling => self.fill(inputs),
            // An empty log has no filler. The topic was replaced, or the first batch was rejected.
            FillStage::Closing | FillStage::Cleaning
                if copied <= inputs.start && inputs.is_drained =>
            {
                BulkTask::Write(FillStage::None)
            }
            FillStage::Closing => self.close(inputs),
            FillStage::Cleaning => {
                self.gate = Gate::Open;
                self.clean(copied, BulkTask::Mirror, inputs)
            }
        }
    }

    /// Decides at the first hole whether a bulk fill begins. The batches before it are appended as
    /// usual.
    fn decide(&mut self, inputs: &BulkInputs<'_, T>) -> BulkTask {
        let goal = self.goal(self.copied, inputs);
        if let Some(goal) = self.goal.as_mut()
            && !self.has_found_hole
        {
            goal.since = inputs.now;
            self.has_found_hole = inputs.has_hole;
            self.is_declined |= if inputs.has_hole {
                !inputs.is_worthwhile || inputs.next_batch.is_none()
            } else {
                self.copied >= goal.end_offset || (inputs.is_exhausted && !inputs.has_entries)
            };
        }

        self.is_declined |= !inputs.is_allowed;
        if self.is_declined {
            self.goal = None;
            return BulkTask::Mirror;
        }

        match goal.map(|goal| goal.horizon) {
            None => BulkTask::Wait,
            Some(None) if !self.has_found_hole => {
                self.gate = Gate::Batches;
                BulkTask::Wait
            }
            // The check must see the timestamps of all records that were appended.
            Some(None) if !(inputs.is_drained && inputs.is_replicated) => BulkTask::Wait,
            Some(None) => self.request(BulkTask::Check, inputs.now),
            Some(Some(_)) if self.is_at_horizon(inputs) => {
                self.is_declined = true;
                BulkTask::Mirror
            }
            Some(Some(_)) => BulkTask::Write(FillStage::Filling),
        }
    }

    fn fill(&mut self, inputs: &BulkInputs<'_, T>) -> BulkTask {
        let goal = self.goal(self.copied, inputs);
        let has_no_more_batches = inputs.next_batch.is_none() && inputs.is_exhausted;
        let is_over = self.is_declined
            || !inputs.is_allowed
            || self.is_at_horizon(inputs)
            || has_no_more_batches;
        if is_over && inputs.is_drained {
            return BulkTask::Write(FillStage::Closing);
        }
        if is_over {
            return BulkTask::Wait;
        }

        if goal.is_some_and(|goal| goal.horizon.is_none()) {
            return self.request(BulkTask::Check, inputs.now);
        }
        if !self.is_confirmed {
            return self.request(BulkTask::Observe(FillStage::Filling), inputs.now);
        }

        if inputs.may_write {
            // Until the bounds are known, the gate admits no batch, and only lets the partition
            // fetch.
            let nothing = Bounds {
                horizon: i64::MIN,
                source_end: 0,
            };
            self.gate = Gate::Bulk(self.bounds(inputs).unwrap_or(nothing));
        }
        BulkTask::Wait
    }

    /// Runs the `Closing` stage: appends one entry at a time until one has rolled the segment. It
    /// first waits until the fillers are replicated, because a follower rolls only between fetch
    /// responses, and would otherwise put fillers into the new segment.
    fn close(&mut self, inputs: &BulkInputs<'_, T>) -> BulkTask {
        let copied = self.copied;
        if !(inputs.is_drained && inputs.is_replicated) {
            return BulkTask::Wait;
        }

        let has_rolled = self.closing_offset.is_some_and(|offset| offset < copied);
        let is_at_source_end = inputs.source_end.is_some_and(|end| end <= copied);
        if has_rolled || is_at_source_end {
            return BulkTask::Write(FillStage::Cleaning);
        }

        if self.is_confirmed {
            self.closing_offset = self.next_entry_rolls(inputs).then_some(copied);
            self.gate = Gate::Closing { offset: copied };
        }

        // `segment.ms=1` stays in effect for only a few seconds, so the config is checked again and
        // again.
        self.observe_closing(inputs.now)
    }

    /// True if the next append is certain to roll the segment.
    fn next_entry_rolls(&mut self, inputs: &BulkInputs<'_, T>) -> bool {
        let Some(batch) = inputs
            .next_batch
            .filter(|batch| batch.first_offset == self.copied)
        else {
            // A hole gets a control record, which carries the broker's current time.
            return true;
        };

        // A process that took over the partition during `Closing` does not know the horizon. It
        // knows only that its first batch and the current time are past it, and so waits for a
        // batch that is later than one of these.
        let later = batch.max_timestamp.min(inputs.now_ms).saturating_add(1);
        batch.max_timestamp >= *self.rolling_time.get_or_insert(later)
    }

    /// Returns `when_clean` once no replica has a filler. Only a stop gives up on an out-of-sync
    /// replica, because clients are waiting for it.
    fn clean(&mut self, end: i64, when_clean: BulkTask, inputs: &BulkInputs<'_, T>) -> BulkTask {
        let awaits_replica = match self.work {
            PartitionWork::Stops => self.awaits_replica(inputs.now),
            PartitionWork::Copies | PartitionWork::Other => self.absent.is_some(),
        };

        let scans = self
            .scans
            .get_or_insert_with(|| Scans::new(inputs.start..end, inputs.now));
        let due = scans.due(inputs.isr, inputs.now);
        if scans.is_done(inputs.now) && !awaits_replica {
            when_clean
        } else if due.is_empty() {
            BulkTask::Wait
        } else {
            BulkTask::Scan(due)
        }
    }

    /// Returns the next task during a stop. It does not need another batch from the source: the
    /// stop writes a control record, which rolls the segment even if an earlier append failed to.
    fn stop(&mut self, inputs: &BulkInputs<'_, T>) -> BulkTask {
        match (self.stage, inputs.stopped_end) {
            // The fillers were deleted with the replaced topic, so nothing is left to clean.
            _ if !inputs.is_same_topic => BulkTask::Write(FillStage::None),
            (_, None) if self.lacks_last_record() => {
                self.request(BulkTask::Observe(FillStage::Filling), inputs.now)
            }
            (_, Some(end)) if self.lacks_last_record() => {
                self.closing_offset = Some(end);
                BulkTask::AnotherBarrier
            }
            (FillStage::Closing, None) => self.observe_closing(inputs.now),
            (_, None) if inputs.is_drained => BulkTask::Write(FillStage::Closing),
            (_, None) => BulkTask::Wait,
            (FillStage::Cleaning, Some(end)) => {
                self.clean(end, BulkTask::Write(FillStage::None), inputs)
            }
            (_, Some(_)) => BulkTask::Write(FillStage::Cleaning),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::BulkTask::{AnotherBarrier, Check, Mirror, Observe, Scan, Wait, Write};
    use super::*;
    use crate::fill::FillStage::{Cleaning, Closing, Filling};

    type Inputs = BulkInputs<'static, Duration>;

    const BROKER: BrokerId = BrokerId(1);

    fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn batch(first_offset: i64, end_offset: i64) -> Option<Span> {
        Some(Span {
            first_offset,
            end_offset,
            max_timestamp: 7_000 + first_offset,
            size_bytes: 100,
            batches: 1,
        })
    }

    /// The source ends at 1,000, and its first response has a hole and a batch.
    fn inputs(stage: FillStage, copied: i64) -> Inputs {
        BulkInputs {
            now: at(0),
            work: PartitionWork::Copies,
            stage,
            may_write: true,
            is_allowed: true,
            is_worthwhile: true,
            is_same_topic: true,
            start: 0,
            copied: Some(copied),
            is_drained: true,
            is_replicated: true,
            stopped_end: None,
            source_end: Some(1_000),
            has_entries: true,
            has_hole: true,
            next_batch: batch(copied + 10, copied + 12),
            now_ms: 9_000,
            is_exhausted: false,
            replicas: &[BROKER],
            isr: &[BROKER],
        }
    }

    fn wanted() -> Bulk<Duration> {
        let mut bulk = Bulk::new();
        bulk.set_wanted(true);
        bulk
    }

    fn filling(horizon: i64) -> Bulk<Duration> {
        let mut bulk = wanted();
        assert_eq!(bulk.next(&inputs(Filling, 5)), Check);
        bulk.checked(Ok(Checked::Horizon(horizon)), at(0));
        bulk
    }

    fn step(bulk: &mut Bulk<Duration>, inputs: &Inputs) -> (BulkTask, Gate) {
        (bulk.next(inputs), bulk.gate())
    }

    #[test]
    fn batches_are_appended_as_usual_until_the_first_hole_or_the_end_of_the_log() {
        let without_hole = |copied| Inputs {
            has_hole: false,
            ..inputs(FillStage::None, copied)
        };
        let in_flight = Inputs {
            is_drained: false,
            ..inputs(FillStage::None, 500)
        };

        let mut bulk = wanted();
        assert_eq!(step(&mut bulk, &without_hole(0)), (Wait, Gate::Batches));
        assert_eq!(step(&mut bulk, &in_flight), (Wait, Gate::Shut));
        assert_eq!(step(&mut bulk, &without_hole(500)), (Check, Gate::Shut));

        let mut bulk = wanted();
        assert_eq!(bulk.next(&without_hole(0)), Wait);
        assert_eq!(bulk.next(&without_hole(1_000)), Mirror);
    }

    #[test]
    fn the_segment_roll_waits_for_an_out_of_sync_replica_but_less_when_mirroring_stops() {
        for (work, limit) in [(PartitionWork::Copies, 120), (PartitionWork::Stops, 30)] {
            let without_follower = |seconds| Inputs {
                now: at(seconds),
                work,
                replicas: &[BROKER, BrokerId(2)],
                ..inputs(Closing, 990)
            };

            let mut bulk = wanted();
            assert_eq!(bulk.next(&without_follower(0)), Wait);
            assert_eq!(bulk.next(&without_follower(limit - 1)), Wait);
            assert_eq!(bulk.next(&without_follower(limit)), Observe(Closing));
        }
    }

    #[test]
    fn compacted_offsets_are_filled_then_the_segment_is_rolled_and_the_cleaner_is_awaited() {
        let mut bulk = wanted();
        let first = inputs(FillStage::None, 0);

        assert_eq!(step(&mut bulk, &first), (Check, Gate::Shut));
        assert_eq!(step(&mut bulk, &first), (Wait, Gate::Shut));
        assert!(!bulk.checked(Ok(Checked::Horizon(7_988)), at(0)));
        assert_eq!(step(&mut bulk, &first), (Write(Filling), Gate::Shut));

        assert_eq!(
            step(&mut bulk, &inputs(Filling, 0)),
            (Observe(Filling), Gate::Shut)
        );
        bulk.observed(Filling, Ok(Some(0)), at(0));
        for copied in [0, 12] {
            let gate = Gate::Bulk(Bounds {
                horizon: 7_988,
                source_end: 1_000,
            });
            assert_eq!(step(&mut bulk, &inputs(Filling, copied)), (Wait, gate));
        }
        let reason = bulk.reason(at(0)).unwrap().message();
        assert!(
            reason.starts_with("filling holes in bulk, 0 to 999: 988 left"),
            "{reason}"
        );
        let last = BulkInputs {
            next_batch: batch(990, 1_000),
            ..inputs(Filling, 990)
        };
        assert_eq!(step(&mut bulk, &last), (Write(Closing), Gate::Shut));

        let behind = BulkInputs {
            is_replicated: false,
            ..inputs(Closing, 990)
        };
        assert_eq!(step(&mut bulk, &behind), (Wait, Gate::Shut));
        assert_eq!(
            step(&mut bulk, &inputs(Closing, 990)),
            (Observe(Closing), Gate::Shut)
        );
        bulk.observed(Closing, Ok(Some(0)), at(0));
        let gate = Gate::Closing { offset: 990 };
        assert_eq!(step(&mut bulk, &inputs(Closing, 990)), (Wait, gate));
        assert_eq!(
            step(&mut bulk, &inputs(Closing, 995)),
            (Write(Cleaning), Gate::Shut)
        );

        let scan = Scan(vec![(BROKER, 0..995)]);
        assert_eq!(step(&mut bulk, &inputs(Cleaning, 995)), (scan, Gate::Open));
        bulk.scanned(BROKER, Ok(995), || false, at(0));
        assert_eq!(
            step(&mut bulk, &inputs(Cleaning, 1_000)),
            (Wait, Gate::Open)
        );
        let later = BulkInputs {
            now: at(1),
            ..inputs(Cleaning, 1_000)
        };
        assert_eq!(step(&mut bulk, &later), (Mirror, Gate::Open));
    }

    #[test]
    fn another_process_resumes_filling_compacted_offsets_from_the_stage_in_the_state_topic() {
        let with = |stage, copied, change: fn(&mut Inputs)| {
            let mut inputs = inputs(stage, copied);
            change(&mut inputs);
            inputs
        };
        let none = FillStage::None;
        for (inputs, task) in [
            (with(none, 0, |one| one.has_entries = false), Wait),
            (
                with(none, 1_000, |one| {
                    (one.has_entries, one.next_batch) = (false, None)
                }),
                Mirror,
            ),
            (with(none, 0, |one| one.is_worthwhile = false), Mirror),
            (with(none, 0, |one| one.next_batch = None), Mirror),
            (
                with(none, 0, |one| {
                    (one.next_batch, one.may_write) = (None, false)
                }),
                Wait,
            ),
            (with(Filling, 5, |one| one.copied = None), Wait),
            (
                with(Filling, 5, |one| one.is_allowed = false),
                Write(Closing),
            ),
            (inputs(Filling, 5), Check),
            (
                with(Filling, 999, |one| {
                    (one.next_batch, one.is_exhausted) = (None, true)
                }),
                Write(Closing),
            ),
            (
                with(Filling, 999, |one| {
                    (one.is_allowed, one.is_drained) = (false, false)
                }),
                Wait,
            ),
            (inputs(Closing, 1_000), Write(Cleaning)),
            (inputs(Closing, 0), Write(none)),
            (inputs(Cleaning, 0), Write(none)),
            (
                with(Cleaning, 5, |one| one.work = PartitionWork::Other),
                Wait,
            ),
        ] {
            assert_eq!(wanted().next(&inputs), task, "{inputs:?}");
        }
    }

    #[test]
    fn control_records_fill_compacted_offsets_if_the_log_cleaner_cannot_be_relied_on() {
        let first = inputs(FillStage::None, 0);
        for (found, second, is_blocker) in [
            (
                Ok(Checked::Blocker("the cleaner is off".to_owned())),
                0,
                true,
            ),
            (Err(BulkRequestError::failed("no response")), 59, false),
            (Err(BulkRequestError::failed("no response")), 60, true),
        ] {
            let mut bulk = wanted();
            bulk.next(&first);
            assert_eq!(bulk.checked(found, at(second)), is_blocker);
            assert_eq!(bulk.next(&first) == Mirror, is_blocker);
            bulk.end();
            assert_eq!(
                bulk.blocker().is_some_and(|text| text.contains("cleaner")),
                is_blocker
            );
        }
    }

    #[test]
    fn filling_offsets_with_placeholder_batches_ends_at_the_third_rejected_batch() {
        let mut bulk = filling(7_988);
        let at_second = |second| BulkInputs {
            now: at(second),
            ..inputs(Filling, 5)
        };
        for second in 1..=3 {
            assert_eq!(
                step(&mut bulk, &at_second(second)),
                (Observe(Filling), Gate::Shut)
            );
            bulk.observed(Filling, Ok(Some(0)), at(second));
            assert_eq!(bulk.refused("no key"), second == 3);
            assert!(!bulk.refused("no key"), "the batches in flight count once");
        }
        assert_eq!(step(&mut bulk, &at_second(4)), (Write(Closing), Gate::Shut));
    }

    #[test]
    fn stopping_mirroring_rolls_the_segment_and_waits_for_the_cleaner_to_remove_placeholders() {
        let stops = |stage, stopped_end, second| BulkInputs {
            now: at(second),
            work: PartitionWork::Stops,
            copied: None,
            source_end: None,
            stopped_end,
            ..inputs(stage, 0)
        };
        for (stage, lag_ms) in [(Filling, 0), (Filling, 5), (Cleaning, 0)] {
            let mut bulk = Bulk::new();
            if stage == Filling {
                assert_eq!(bulk.next(&stops(stage, None, 0)), Observe(Filling));
                bulk.observed(Filling, Ok(Some(lag_ms)), at(0));
                assert_eq!(bulk.may_write_barrier(), lag_ms == 0);
            }
            if bulk.may_write_barrier() {
                assert_eq!(bulk.next(&stops(stage, Some(5), 0)), AnotherBarrier);
                assert!(!bulk.may_write_barrier());
            }
            assert_eq!(bulk.next(&stops(stage, None, 0)), Write(Closing));
            assert_eq!(bulk.next(&stops(Closing, None, 0)), Observe(Closing));
            assert!(!bulk.may_write_barrier());
            bulk.observed(Closing, Ok(Some(0)), at(0));
            assert!(bulk.may_write_barrier());
            assert_eq!(bulk.next(&stops(Closing, Some(6), 0)), Write(Cleaning));
            assert_eq!(
                bulk.next(&stops(Cleaning, Some(6), 0)),
                Scan(vec![(BROKER, 0..6)])
            );
            bulk.scanned(BROKER, Ok(6), || false, at(0));
            assert_eq!(bulk.next(&stops(Cleaning, Some(6), 0)), Wait);
            assert_eq!(
                bulk.next(&stops(Cleaning, Some(6), 1)),
                Write(FillStage::None)
            );
            assert_eq!(bulk.next(&stops(FillStage::None, Some(6), 1)), Wait);
            assert!(!bulk.is_running());
        }
        let replaced = BulkInputs {
            is_same_topic: false,
            ..stops(Filling, None, 0)
        };
        assert_eq!(Bulk::new().next(&replaced), Write(FillStage::None));
    }

    #[test]
    fn filling_with_placeholder_batches_ends_at_a_timestamp_limit_and_then_rolls_the_segment() {
        let mut bulk = filling(7_100);
        let at_batch = |stage, offset| BulkInputs {
            next_batch: batch(offset, offset + 1),
            ..inputs(stage, offset)
        };
        assert_eq!(bulk.next(&at_batch(Filling, 100)), Observe(Filling));
        assert_eq!(bulk.next(&at_batch(Filling, 101)), Write(Closing));
        assert_eq!(bulk.blocker(), Some(PAST_HORIZON));
        bulk.next(&at_batch(Closing, 101));
        bulk.observed(Closing, Ok(Some(0)), at(0));
        for offset in [101, 102] {
            assert_eq!(
                step(&mut bulk, &at_batch(Closing, offset)),
                (Wait, Gate::Closing { offset })
            );
        }
        assert_eq!(bulk.next(&at_batch(Closing, 103)), Write(Cleaning));
    }

    #[test]
    fn a_broker_that_stays_down_blocks_neither_copying_records_nor_stopping_mirroring() {
        for (work, limit, last, gate) in [
            (PartitionWork::Copies, 120, Wait, Gate::Open),
            (PartitionWork::Stops, 30, Write(FillStage::None), Gate::Shut),
        ] {
            let down = |stage, second| BulkInputs {
                now: at(second),
                work,
                replicas: &[BROKER, BrokerId(2)],
                stopped_end: (stage == Cleaning).then_some(6),
                ..inputs(stage, 6)
            };
            let mut bulk = wanted();
            assert_eq!(bulk.next(&down(Closing, 0)), Wait);
            assert_eq!(bulk.next(&down(Closing, limit)), Observe(Closing));
            assert_eq!(
                bulk.next(&down(Cleaning, limit)),
                Scan(vec![(BROKER, 0..6)])
            );
            bulk.scanned(BROKER, Ok(6), || false, at(limit));
            bulk.next(&down(Cleaning, limit));
            assert_eq!(step(&mut bulk, &down(Cleaning, limit + 1)), (last, gate));
            let reason = bulk.reason(at(limit + 1)).unwrap();
            assert!(reason.is(Code::ReplicaHasFillers));
            assert!(reason.facts.starts_with("waiting for broker 2"));
        }
    }
}
