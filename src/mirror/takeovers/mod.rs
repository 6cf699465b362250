//! Schedules a mirror's takeovers, which let logs skip offsets instead of filling them. A partition
//! either jumps to a new log start offset, or gets records from the source through a feed.
//!
//! This module batches the waiting partitions and runs one [`takeover`](truemirror_takeover) at a
//! time. A *tidy* hands back the partitions that a crashed process was leading.
//! [`choose`](truemirror_domain::fill::choose) decides between a takeover and fillers.

mod chunks;
mod feed;

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;
use tracing::{debug, info, warn};
use truemirror_domain::fill::{FillStage, FillStrategy, Method};
use truemirror_domain::memory::{served_partitions, takeover_bytes};
use truemirror_domain::partition::{CatchUp, Goal, Reading, Stop};
use truemirror_domain::types::{BrokerId, ProducerEpoch, TopicPartition};
use truemirror_host::random::random;
use truemirror_takeover::{Content, Load, TAKEOVER_PARTITIONS, Takeover, TakeoverError};

use self::feed::{Feed, Source};
use super::context::Context;
use super::effects::{Effects, PartitionAction, Timer, spawn};
use super::keys::PartitionKey;
use super::memory::{Memory, Reservation};
use super::partition::{BegunOrder, Partition, Partitions, RecordsOrder, TakeoverOrder};
use super::rate_limit::SharedPace;
use super::response::{Response, TakeoverOutcome};

/// How long the first waiting partition delays its takeover. The partitions of a topic ask at
/// almost the same time, so they can then share one takeover.
const GATHER: Duration = Duration::from_millis(300);

/// The longest deliberate pause between two takeovers, in which clients can use the partitions.
const LONGEST_REST: Duration = Duration::from_secs(5);

/// The shortest pause after a failed takeover. The actual pause is random, up to twice this time,
/// so that two processes do not collide again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The pause between two attempts to give back the partitions of a dead process.
const TIDY_PAUSE: Duration = Duration::from_secs(2);

/// Replaces [`TIDY_PAUSE`] after a rejection.
const REFUSED_TIDY_PAUSE: Duration = Duration::from_secs(60);

/// Returns true if a takeover will skip the partition's next offsets without records, now or soon,
/// so that no filler may be appended. Requests that takeover if the partition is ready.
pub(crate) fn delays_appends(
    partition: &mut Partition,
    cx: &Context,
    effects: &mut Effects,
) -> bool {
    let fill = cx.parts.config.fill;
    let Some(takeover) = &cx.parts.takeover else {
        return false;
    };
    if fill.method != Method::Takeover {
        return false;
    }
    if partition.takeover().is_led() {
        return true;
    }

    let reached = partition.machine().acknowledged_end();
    // A lead-in is never filled by appends if it is longer than `prefix_limit`. The partition waits
    // until a takeover is possible.
    let is_above_limit = partition.state().lead_in().is_some_and(|lead_in| {
        lead_in.end_offset.saturating_sub(reached) > fill.prefix_limit
            && partition.fill_stage() != FillStage::Gap
    });
    if !is_above_limit && partition.fill_strategy(cx) != Some(FillStrategy::Leave) {
        return false;
    }

    // An append in flight or a comparison of both logs must complete first. This function is called
    // again when it has.
    let Some(end) = partition.machine().cursor() else {
        return true;
    };
    let Some(order) = order_for(partition, takeover.broker_id(), end, cx) else {
        return false;
    };
    if is_ready(partition, cx) {
        partition.wait_for_takeover(order);
        effects.schedule(partition.key(), PartitionAction::Takeover);
    }
    true
}

/// What a takeover must do from offset `end` on. `None` if only appends can do it.
fn order_for(
    partition: &Partition,
    broker: BrokerId,
    end: i64,
    cx: &Context,
) -> Option<TakeoverOrder> {
    let jump = |goal: i64| {
        (goal > end).then_some(TakeoverOrder {
            broker,
            end,
            goal,
            records: None,
        })
    };
    if let Some(lead_in) = partition.state().lead_in() {
        return jump(lead_in.end_offset);
    }

    let queue = &partition.queue;
    let logs = &partition.logs;
    // Two cases need ordinary appends. Records beyond the last stable offset, which are copied for
    // a switch or failover, are filtered with their own list of transactions. And a fill that has
    // begun with placeholder data records must be completed the same way.
    if partition.undecided().is_some() || partition.fill_stage() != FillStage::None {
        return None;
    }

    let hole = queue.next_hole().filter(|hole| hole.first_offset == end)?;
    // The source has deleted the records up to `start`. Jump no further than the end of the known
    // hole, because the loss of later records is not yet stored in the state topic.
    if let Some(start) = logs.source_start.filter(|start| *start > end) {
        return jump(start.min(hole.end_offset));
    }

    // An interrupted attempt to stop mirroring may have skipped the first records of a transaction.
    // A feed does not know that, and would copy the rest of the transaction.
    if queue.leaves_out_from(end) {
        return None;
    }

    let source = &partition.source;
    let stable = logs.source_ends.map_or(end, |ends| ends.last_stable_offset);
    Some(TakeoverOrder {
        broker,
        end,
        goal: stable.max(hole.end_offset),
        records: Some(RecordsOrder {
            source_leader: source.broker()?,
            source_epoch: source.epoch(),
            last_epoch: queue.cursor_epoch(),
            after_hole: Reading::at(hole.end_offset, hole.epoch),
            producer_epoch: ProducerEpoch(partition.machine().producer_epoch().0.checked_add(1)?),
            conditions: partition.fill_conditions(cx),
        }),
    })
}

/// True if the partition's takeover can begin: no replica's log is changing, and this process may
/// change it. This is checked on every tick.
fn is_ready(partition: &Partition, cx: &Context) -> bool {
    let name = partition.name();
    // If mirroring is being stopped, the partition must first determine up to which offset it still
    // copies. It needs its append position for that, which a takeover resets.
    let lacks_goal = matches!(
        partition.state().stop(),
        Some(Stop::CatchUp(CatchUp {
            goal: Goal::Unknown,
            ..
        }))
    );

    partition.takeover().may_lead()
        && partition.is_drained()
        && partition.is_replicated()
        && (partition.may_append() || partition.state().lead_in().is_some())
        && !partition.recorded.may_lack_gap()
        && !lacks_goal
        && !cx.is_ending
        && cx.topics.is_held(&name.topic)
        && cx.ownership.owns(name)
}

/// The task that is registered under truemirror's broker id, or is waiting to register.
#[derive(Debug)]
enum Running {
    Leading {
        members: Vec<PartitionKey>,
        begun_at: Instant,
    },
    Tidy,
}

/// The partitions of a takeover that is about to begin.
#[derive(Debug, Default)]
struct NextMembers {
    keys: Vec<PartitionKey>,
    /// The memory for each feed.
    feed_bytes: usize,
}

/// The takeovers of one mirror.
#[derive(Debug)]
pub(super) struct Takeovers {
    source: Source,
    /// The partitions that wait for a takeover, in order of arrival. Some may have withdrawn.
    waiting: VecDeque<PartitionKey>,
    /// No takeover begins before this time.
    begin_at: Instant,
    /// After a short takeover that left no partition waiting, the next one with records is delayed
    /// until this time. Meanwhile clients can use the partitions, and more partitions can queue up.
    rest_until: Instant,
    running: Option<Running>,
    /// The memory reserved for the feeds, and its size in bytes.
    reserved: Option<(Reservation, usize)>,
    /// An earlier process may have left truemirror's broker id registered. The metadata of the
    /// partitions would not reveal that.
    may_be_registered: bool,
    /// A partition may have a replica on truemirror's broker id. Set whenever replicas may have
    /// changed, and cleared when the metadata shows no such replica.
    may_have_leftovers: bool,
    /// A tidy has ended since the last takeover, with or without success.
    is_tidied: bool,
    /// No tidy begins before this time.
    tidy_at: Instant,
    /// The last error of a tidy that was logged.
    tidy_error: Option<TakeoverError>,
}

impl Takeovers {
    /// The feeds count against the same fetch and append rate limits as normal mirroring.
    pub(super) fn new(fetch_pace: SharedPace, append_pace: SharedPace, cx: &Context) -> Self {
        Self {
            source: Source::new(fetch_pace, append_pace, cx),
            waiting: VecDeque::new(),
            begin_at: cx.started_at,
            rest_until: cx.started_at,
            running: None,
            reserved: None,
            may_be_registered: cx.parts.config.fill.method == Method::Takeover,
            may_have_leftovers: false,
            is_tidied: false,
            tidy_at: cx.started_at,
            tidy_error: None,
        }
    }

    /// True if this mirror may be registered as a broker.
    pub(super) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// True if this mirror may lead partitions.
    pub(super) fn leads(&self) -> bool {
        matches!(self.running, Some(Running::Leading { .. }))
    }

    pub(super) fn queue(&mut self, key: PartitionKey, effects: &mut Effects) {
        if self.waiting.is_empty() {
            self.pause(GATHER, effects);
        }
        self.waiting.push_back(key);
    }

    /// Called when the destination has new metadata, or this process has new partitions.
    pub(super) fn replicas_changed(&mut self) {
        self.may_have_leftovers = true;
    }

    fn pause(&mut self, time: Duration, effects: &mut Effects) {
        self.begin_at = self.begin_at.max(Instant::now() + time);
        effects.wake_at(self.begin_at, Timer::Takeover);
    }

    /// Updates the partitions that wait for a takeover or are in one, and begins the next takeover
    /// or tidy if it is due.
    pub(super) fn advance(
        &mut self,
        partitions: &mut Partitions,
        memory: &mut Memory,
        cx: &Context,
        effects: &mut Effects,
    ) {
        let Some(takeover) = &cx.parts.takeover else {
            return;
        };

        partitions.each(self.waiting.make_contiguous(), |partition| {
            partition.watch_takeover(cx, effects)
        });
        self.waiting
            .retain(|key| waiting_order(partitions, *key).is_some());

        match &self.running {
            Some(Running::Leading { members, .. }) => {
                partitions.each(members, |partition| partition.watch_takeover(cx, effects))
            }
            Some(Running::Tidy) => {}
            None => {
                self.tidy(takeover, partitions, cx, effects);
                // A takeover fails for a partition that an earlier one has not handed back, so a
                // tidy runs first. Takeovers wait for only one tidy: if it does not help, they
                // fail, and the partition falls back to appending fillers.
                let awaits_tidy = self.is_running() || self.may_have_leftovers && !self.is_tidied;
                if self.waiting.is_empty() {
                    self.reserved = None;
                } else if !awaits_tidy && self.begin_at <= Instant::now() {
                    let members = self.next_members(partitions, memory, cx);
                    self.begin(takeover, &members, partitions, cx, effects);
                }
            }
        }
    }

    /// Chooses the partitions of the next takeover. Jumps take only a moment, so they get a
    /// takeover of their own instead of waiting for partitions that copy records.
    fn next_members(
        &mut self,
        partitions: &Partitions,
        memory: &mut Memory,
        cx: &Context,
    ) -> NextMembers {
        let is_jump = |key: &PartitionKey| {
            waiting_order(partitions, *key).is_some_and(|order| order.records.is_none())
        };
        let jumps = self.waiting.iter().copied().filter(is_jump);
        let jumps: Vec<_> = jumps.take(TAKEOVER_PARTITIONS).collect();
        if !jumps.is_empty() {
            return NextMembers {
                keys: jumps,
                feed_bytes: 0,
            };
        }

        let mut waiting = self.waiting.iter().filter_map(|key| partitions.get(*key));
        if Instant::now() < self.rest_until && !waiting.any(|partition| partition.is_awaited(cx)) {
            return NextMembers::default();
        }

        let (_, bytes) = self.reserved.get_or_insert_with(|| {
            let bytes = takeover_bytes(cx.parts.memory_bytes.load(Ordering::Relaxed));
            (memory.reserve(bytes), bytes)
        });
        let bytes = *bytes;

        // The reservation has reduced the memory left for normal fetching. Wait until the queues
        // have shrunk accordingly, which takes about a second.
        if !memory.is_within_limit() {
            return NextMembers::default();
        }

        let places = served_partitions(bytes).min(TAKEOVER_PARTITIONS);
        let keys: Vec<_> = self.waiting.iter().copied().take(places).collect();
        let feed_bytes = bytes / keys.len().max(1);
        NextMembers { keys, feed_bytes }
    }

    fn begin(
        &mut self,
        takeover: &Takeover,
        next: &NextMembers,
        partitions: &mut Partitions,
        cx: &Context,
        effects: &mut Effects,
    ) {
        let mut members = Vec::new();
        let mut loads = Vec::new();
        let mut feeds = Vec::new();
        partitions.each(&next.keys, |partition| {
            let Some(BegunOrder {
                order,
                permit,
                reached,
            }) = partition.begin_takeover(cx)
            else {
                return;
            };
            let content = match order.records {
                None => Content::Jump { start: order.goal },
                Some(records) => {
                    let (feed, chunks) =
                        Feed::new(partition, order.end, records, next.feed_bytes, cx);
                    feeds.push(feed);
                    Content::Records(chunks)
                }
            };
            let name = partition.name().clone();
            members.push(partition.key());
            loads.push(Load {
                partition: name.clone(),
                topic_id: partition.destination_topic_id(),
                end: order.end,
                content,
                permit: Arc::new(move || permit.covers(&name)),
                reached,
            });
        });
        if members.is_empty() {
            return;
        }

        info!(
            mirror = %cx.name,
            broker = takeover.broker_id().0,
            partitions = members.len(),
            with_records = feeds.len(),
            "leading partitions as a broker to skip offsets without records; their clients have to \
             wait meanwhile"
        );
        self.running = Some(Running::Leading {
            members,
            begun_at: Instant::now(),
        });

        // The takeover has a task of its own, because the mirror's task must not wait while batches
        // are copied or encoded again.
        let task = spawn(lead(takeover.clone(), loads, self.source.clone(), feeds));
        effects.send(async move { Response::TakeoverEnded(task.await.unwrap_or_default()) });
    }

    /// Called when a takeover has ended. Whatever the outcome, each of its partitions reads its log
    /// end offset again, and compares its log with the source's.
    pub(super) fn ended(
        &mut self,
        mut outcomes: BTreeMap<TopicPartition, TakeoverOutcome>,
        partitions: &mut Partitions,
        cx: &Context,
        effects: &mut Effects,
    ) {
        let Some(Running::Leading { members, begun_at }) = self.running.take() else {
            return;
        };
        self.reserved = None;
        self.may_have_leftovers = true;
        self.is_tidied = false;
        self.tidy_at = self.tidy_at.max(Instant::now() + TIDY_PAUSE);
        cx.parts.destination.request_refresh();

        let rest = (cx.parts.config.fill.threshold / 2).min(LONGEST_REST);
        if self.waiting.is_empty()
            && begun_at.elapsed() < rest
            && outcomes.values().any(|outcome| !outcome.served.is_empty())
        {
            self.rest_until = Instant::now() + rest;
            effects.wake_at(self.rest_until, Timer::Takeover);
        }

        let mut errors = Vec::new();
        let mut paused = Vec::new();
        partitions.each(&members, |partition| {
            let outcome = outcomes.remove(partition.name()).unwrap_or_else(|| {
                let error = "the task of the takeover has ended without a result".to_owned();
                TakeoverOutcome::of(Err(TakeoverError::Retriable(error)))
            });
            errors.extend(outcome.result.clone().err());
            let error = partition.end_takeover(outcome, cx, effects);
            paused.extend(error.map(|error| (partition.name().clone(), error)));
        });

        log_end(members.len(), begun_at.elapsed(), &errors, cx);
        if let Some((name, error)) = paused.first() {
            warn!(
                mirror = %cx.name,
                topic = %name.topic,
                partition = name.partition,
                partitions = paused.len(),
                %error,
                "truemirror cannot lead these partitions as a broker, and tries again in a \
                 minute; meanwhile it appends fillers, which is slow, and a prefix above \
                 mirror.fill.prefix_limit waits"
            );
        }

        let pause = if errors.is_empty() {
            Duration::ZERO
        } else {
            RETRY_PAUSE.mul_f64(1.0 + random::<f64>())
        };
        self.pause(pause, effects);
    }

    /// Starts a tidy if needed, to hand back the partitions that have a replica on truemirror's
    /// broker id. This cannot disturb another process's running takeover: a tidy must register the
    /// broker id first, which fails while that process is alive.
    fn tidy(
        &mut self,
        takeover: &Takeover,
        partitions: &Partitions,
        cx: &Context,
        effects: &mut Effects,
    ) {
        if self.may_have_leftovers {
            let leaders = cx.parts.destination.leaders();
            let broker = takeover.broker_id();
            let mut metadata = partitions
                .iter()
                .filter_map(|partition| leaders.partition(partition.name()));
            self.may_have_leftovers =
                metadata.any(|partition| partition.replicas.contains(&broker));
        }

        let is_needed = self.may_have_leftovers || self.may_be_registered;
        if !is_needed || cx.is_ending || Instant::now() < self.tidy_at {
            return;
        }

        self.running = Some(Running::Tidy);
        let takeover = takeover.clone();
        let task = spawn(async move { takeover.tidy().await });
        effects.send(async move { Response::Tidied(task.await) });
    }

    /// Called when a tidy has ended. `outcome` is `None` if its task panicked.
    pub(super) fn tidied(
        &mut self,
        outcome: Option<Result<(), TakeoverError>>,
        cx: &Context,
        effects: &mut Effects,
    ) {
        self.running = None;

        let pause = match outcome {
            None | Some(Err(TakeoverError::Refused(_))) => REFUSED_TIDY_PAUSE,
            Some(Ok(()) | Err(TakeoverError::Retriable(_) | TakeoverError::Busy(_))) => TIDY_PAUSE,
        };
        self.tidy_at = Instant::now() + pause;
        self.is_tidied = !matches!(&outcome, Some(Err(error)) if error.is_busy());

        match outcome {
            Some(Ok(())) => {
                self.may_be_registered = false;
                self.tidy_error = None;
            }
            Some(Err(error)) if !error.is_busy() && self.tidy_error.as_ref() != Some(&error) => {
                warn!(
                    mirror = %cx.name,
                    %error,
                    "cannot make sure that no partition has a replica on \
                     destination.takeover.broker_id; truemirror retries"
                );
                self.tidy_error = Some(error);
            }
            Some(Err(_)) | None => {}
        }

        cx.parts.destination.request_refresh();
        self.pause(Duration::ZERO, effects);
    }
}

/// Counts and logs the end of a takeover of this many `partitions`.
fn log_end(partitions: usize, took: Duration, errors: &[TakeoverError], cx: &Context) {
    let mirror = &cx.name;
    match errors.first() {
        None => {
            cx.count(&cx.parts.metrics.turns, "done");
            info!(%mirror, partitions, ?took, "takeover ended");
        }
        Some(error) if errors.iter().all(TakeoverError::is_busy) => {
            debug!(%mirror, %error, "another process runs a takeover");
        }
        Some(error) => {
            cx.count(&cx.parts.metrics.turns, "failed");
            info!(
                %mirror, partitions, failed = errors.len(), ?took, %error,
                "takeover ended early; the partitions continue at the ends of their logs"
            );
        }
    }
}

fn waiting_order(partitions: &Partitions, key: PartitionKey) -> Option<&TakeoverOrder> {
    partitions.get(key)?.takeover().waiting()
}

/// Runs one takeover. The feeds run until the real brokers have the partitions back.
async fn lead(
    takeover: Takeover,
    loads: Vec<Load>,
    source: Source,
    mut feeds: Vec<Feed>,
) -> BTreeMap<TopicPartition, TakeoverOutcome> {
    let results = {
        let feeding = Box::pin(async {
            source.read(&mut feeds).await;
            pending::<Infallible>().await
        });
        tokio::select! {
            biased;
            results = Box::pin(takeover.serve(loads)) => results,
            never = feeding => match never {},
        }
    };

    let mut outcomes = BTreeMap::new();
    for (partition, result) in results {
        outcomes.insert(partition, TakeoverOutcome::of(result));
    }
    for feed in feeds {
        if let Some(outcome) = outcomes.get_mut(&feed.partition) {
            outcome.served = feed.served;
            outcome.source_error = feed.error.map(|error| error.to_string());
        }
    }
    outcomes
}
