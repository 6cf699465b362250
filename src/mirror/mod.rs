//! The data path of one mirror: fetch from the source, append to the destination. It carries out what `domain` decides. Must not decide
//! itself, and must not know HTTP or the command line.
//!
//! ```text
//! source leader --Fetch--> fetcher --batches--> plan --> queue --> append machine --> lane --Produce--> destination leader
//! ```
//!
//! One task for each mirror owns all of its partitions. It never waits for a single broker: each question to a broker is a future in
//! `Mirror::asked`, and its answer is an `Event`. So a slow broker delays only its own partitions, and no partition needs a lock. The tasks
//! of the connections move the bytes. For each batch, this task reads a header, computes two checksums and moves a few pointers.

mod appender;
mod appending;
mod backlog;
mod batches;
mod budget;
mod comparing;
mod events;
mod fetching;
mod filling;
mod history;
mod joining;
mod leaving;
mod lifecycle;
mod markers;
mod pacing;
mod partition;
mod permit;
mod probing;
mod queue;
mod reads;
mod recorded;
pub(crate) mod report;
mod resting;
#[cfg(test)]
mod rig;
mod seat;
mod shortfall;
#[cfg(test)]
mod simulation;
mod source_leader;
mod standstill;
mod stopping;
mod topics;
mod transactions;
mod undecided;
mod verifying;
mod watching;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use indexmap::IndexMap;
use rustc_hash::{FxBuildHasher, FxHashMap};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use self::appender::{LaneKey, ProduceLane};
use self::budget::Budget;
use self::events::Event;
use self::markers::Markers;
use self::pacing::Paced;
use self::partition::{Partition, PartitionKey};
use self::permit::Ownership;
use self::reads::Reads;
use self::seat::FetcherSeat;
use self::source_leader::FetcherKey;
use self::verifying::Verifying;
use crate::config;
use crate::coordinator::{Deletion, Handle};
use crate::domain::append::{AppendMachine, Effect, ResumeCause};
use crate::domain::partition::Failure;
use crate::domain::state_topic::state::DesiredState;
use crate::domain::status::MirrorStatus;
use crate::domain::topics::desired::TopicSet;
use crate::domain::types::{BrokerId, TopicPartition};
use crate::kafka::cluster::{Cluster, Leaders, Side};
use crate::kafka::contact::Contact;
use crate::kafka::group::GroupHandle;
use crate::kafka::group::Membership;
use crate::metrics::Metrics;
use crate::wire::empties::Empties;

/// The interval of the checks for stalls, holes and watermarks.
const TICK: Duration = Duration::from_millis(500);

/// The interval of status and gauges. They are half of the work of an idle process. A changed state is shown at the next tick already.
const REPORT_EVERY: Duration = Duration::from_secs(1);

/// The minimum pause between two looks at the state topic.
const STATES_PAUSE: Duration = Duration::from_millis(20);

/// A partition that cannot append for this time frees the memory of its queue.
const STALL: Duration = Duration::from_secs(1);

/// An alarm that is later than this shows that the process has stood still.
const FROZEN: Duration = Duration::from_secs(5);

/// After a change of leaders, the old leader's answers are awaited for this time.
const OLD_LEADER_GRACE: Duration = Duration::from_secs(2);

/// The maximum number of comparisons at the same time for one pair of leaders. Each comparison reads up to 1 MiB from both sides. The limit
/// is for each pair, so that a slow broker does not delay the comparisons of others.
const COMPARED_AT_ONCE: usize = 4;

/// When the mirror ends, it awaits the answers in flight for this time. If one is missing, the next start asks the destination's log.
const STOP_GRACE: Duration = Duration::from_millis(2_500);

/// The minimum interval of the summary in the log.
const SUMMARY_EVERY: Duration = Duration::from_secs(60);

/// The configuration of one mirror, and its connections to other parts of the process.
pub struct MirrorParts {
    /// The mirror's table in the configuration.
    pub config: config::Mirror,
    /// The maximum size of the records that the mirror holds. It shrinks when there are more mirrors.
    pub memory_bytes: Arc<AtomicUsize>,
    /// How copies are compared with the source.
    pub verify: config::Verify,
    /// Time limit of one request to either side.
    pub request_timeout: Duration,
    /// The cluster that records are copied from.
    pub source: Cluster,
    /// The cluster that records are copied to.
    pub destination: Cluster,
    /// The source's health.
    pub source_contact: Arc<Contact>,
    /// The topics to mirror, as `sync` prepares them.
    pub topics: watch::Receiver<Arc<TopicSet>>,
    /// Asks `sync` to hold the configs of a topic.
    pub hold: mpsc::Sender<Arc<str>>,
    /// Takes the status of the partitions.
    pub status: watch::Sender<Arc<MirrorStatus>>,
    /// Metrics of the process.
    pub metrics: Metrics,
    /// The wall clock, in milliseconds since 1970.
    pub wall_clock_ms: fn() -> i64,
    /// The states of the partitions in the state topic.
    pub states: Handle,
    /// Tells which partitions this process owns.
    pub group: GroupHandle,
    /// How long a stop waits if the destination refuses the fence. After this time, a former owner that has not heard of the stop no longer
    /// appends.
    pub unfenced_wait: Duration,
    /// Ends the mirror.
    pub stop: CancellationToken,
}

impl std::fmt::Debug for MirrorParts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MirrorParts")
            .field("name", &self.config.name)
            .finish_non_exhaustive()
    }
}

/// Runs the data path of one mirror until it is stopped. Then it awaits the answers in flight.
pub async fn run(parts: MirrorParts) {
    let stop = parts.stop.clone();
    let mut mirror = Mirror::new(parts);
    mirror.run(&stop).await;
}

/// The reason why a timer wakes the task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Alarm {
    Tick,
    Report,
    Waited(PartitionKey, u64, u64),
    Retry(PartitionKey),
    Undelay(PartitionKey),
    GiveUpAnswers(PartitionKey, u64),
    Fetch(FetcherKey),
    Append(LaneKey),
    Expiration,
    Topics,
    States,
    Save(PartitionKey),
    Starts,
    RestingEnds,
    Paced(Side),
}

struct Mirror {
    name: String,
    mirror: Arc<str>,
    parts: MirrorParts,
    /// In one piece of memory, because each tick and each long poll reads them all.
    partitions: IndexMap<PartitionKey, Partition, FxBuildHasher>,
    keys: BTreeMap<TopicPartition, PartitionKey>,
    next_key: PartitionKey,
    topics: Arc<TopicSet>,
    hold_asked: HashSet<Arc<str>>,
    asked: FuturesUnordered<BoxFuture<'static, Event>>,
    effects: VecDeque<(PartitionKey, u64, Effect)>,
    reads: Reads,
    markers: Markers,
    /// Partitions that are being stopped, by source leader. These leaders are asked next where the logs end.
    stop_asks: BTreeMap<Option<BrokerId>, Vec<(PartitionKey, u64, TopicPartition)>>,
    to_compare: BTreeMap<FetcherKey, Comparisons>,
    fetchers: BTreeMap<FetcherKey, FetcherSeat>,
    next_fetch_lane: u16,
    eager_fetchers: BTreeSet<FetcherKey>,
    lanes: FxHashMap<LaneKey, ProduceLane>,
    eager_lanes: BTreeSet<LaneKey>,
    budget: Budget,
    fetch_pace: Paced,
    append_pace: Paced,
    held_bytes: HeldBytes,
    empties: Empties,
    /// Topics whose first records the destination refuses to delete. The refusal is logged once for each topic.
    trim_denied: HashSet<Arc<str>>,
    /// Partitions whose open transaction has a series in the metrics.
    shown_held_back: BTreeSet<TopicPartition>,
    asking_watermarks: HashSet<BrokerId>,
    verifying: Verifying,
    alarms: BinaryHeap<Reverse<(Instant, Alarm)>>,
    expiration: Option<Duration>,
    /// Partitions with a state to be written.
    unsaved: BTreeSet<PartitionKey>,
    states_version: watch::Receiver<u64>,
    membership: watch::Receiver<Arc<Membership>>,
    ownership: Ownership,
    /// An alarm for the next look at the state topic is set.
    states_alarm: bool,
    states_pause: Duration,
    /// Whether an operator has deleted the mirror.
    deletion: Deletion,
    source_leaders: watch::Receiver<Arc<Leaders>>,
    destination_leaders: watch::Receiver<Arc<Leaders>>,
    begun: Instant,
    summary_at: Instant,
    stopping: bool,
}

impl Mirror {
    fn new(parts: MirrorParts) -> Self {
        let now = Instant::now();
        Self {
            name: parts.config.name.clone(),
            mirror: parts.config.name.as_str().into(),
            unsaved: BTreeSet::new(),
            states_version: parts.states.model().watch(),
            membership: parts.group.membership(),
            ownership: Ownership::new(parts.group.clone()),
            states_alarm: false,
            states_pause: STATES_PAUSE,
            deletion: Deletion::default(),
            budget: Budget::new(Arc::clone(&parts.memory_bytes)),
            fetch_pace: Paced::new(parts.config.fetch.max_bytes_per_second, now),
            append_pace: Paced::new(parts.config.append.max_bytes_per_second, now),
            source_leaders: parts.source.watch(),
            destination_leaders: parts.destination.watch(),
            partitions: IndexMap::default(),
            keys: BTreeMap::new(),
            next_key: 0,
            topics: Arc::default(),
            hold_asked: HashSet::new(),
            asked: FuturesUnordered::new(),
            effects: VecDeque::new(),
            reads: Reads::default(),
            markers: Markers::default(),
            stop_asks: BTreeMap::new(),
            to_compare: BTreeMap::new(),
            fetchers: BTreeMap::new(),
            next_fetch_lane: 0,
            eager_fetchers: BTreeSet::new(),
            lanes: FxHashMap::default(),
            eager_lanes: BTreeSet::new(),
            held_bytes: HeldBytes::default(),
            empties: Empties::default(),
            trim_denied: HashSet::new(),
            shown_held_back: BTreeSet::new(),
            asking_watermarks: HashSet::new(),
            verifying: Verifying::default(),
            alarms: BinaryHeap::from([
                Reverse((now, Alarm::Tick)),
                Reverse((now, Alarm::Report)),
                Reverse((now, Alarm::Expiration)),
                Reverse((now, Alarm::Starts)),
                Reverse((now, Alarm::RestingEnds)),
            ]),
            expiration: None,
            begun: now,
            summary_at: now,
            stopping: false,
            parts,
        }
    }

    async fn run(&mut self, stop: &CancellationToken) {
        let (mut give_up, mut topics_at) = (None, Instant::now());
        loop {
            self.work();
            if self.stopping {
                let give_up = *give_up.get_or_insert_with(|| Instant::now() + STOP_GRACE);
                if self.in_flight() == 0 || give_up <= Instant::now() {
                    break;
                }
            }
            let wake_at = self
                .alarms
                .peek()
                .map_or_else(|| Instant::now() + TICK, |Reverse((at, _))| *at);
            tokio::select! {
                biased;
                () = stop.cancelled(), if !self.stopping => self.stopping = true,
                Some(event) = self.asked.next(), if !self.asked.is_empty() => {
                    self.hear(event);
                    // More answers may be there already. One round of sending then serves them all.
                    while let Some(Some(event)) = self.asked.next().now_or_never() {
                        self.hear(event);
                    }
                }
                changed = self.parts.topics.changed(), if !self.stopping && topics_at <= Instant::now() => match changed {
                    Ok(()) => {
                        let begun = Instant::now();
                        self.take_topics();
                        // A look reads all partitions. Topics that come in a burst share a look.
                        topics_at = Instant::now() + begun.elapsed() * 10;
                        self.wake_at(topics_at, Alarm::Topics);
                    }
                    Err(_) => self.stopping = true,
                },
                Ok(()) = self.destination_leaders.changed() => self.follow_destination_leaders(),
                Ok(()) = self.source_leaders.changed() => self.follow_source_leaders(),
                Ok(()) = self.membership.changed() => self.take_topics(),
                Ok(()) = self.states_version.changed(), if !self.states_alarm => {
                    self.states_alarm = true;
                    self.wake_in(self.states_pause, Alarm::States);
                }
                () = sleep_until(wake_at) => self.ring(),
            }
        }
        self.held_bytes.report(&self.parts.metrics, 0);
        let unanswered = self.in_flight();
        if unanswered > 0 {
            warn!(mirror = %self.name, unanswered, "mirror ended with unanswered appends; the next start continues at the end of the copy");
        }
    }

    /// Does everything that needs no waiting.
    fn work(&mut self) {
        loop {
            while let Some((key, generation, effect)) = self.effects.pop_front() {
                let machine = self.partitions.get(&key).map(|p| p.generation);
                if machine == Some(generation) {
                    self.carry_out(key, effect);
                }
            }
            self.save_all();
            self.send_reads();
            self.ask_stop_ends();
            self.send_markers();
            self.compare_next();
            self.append_all();
            self.fetch_all();
            // An append can find a lost connection, which leads to more work.
            if self.effects.is_empty() {
                return;
            }
        }
    }

    fn in_flight(&self) -> usize {
        self.lanes.values().map(|lane| lane.in_flight).sum()
    }

    /// Passes an event to a partition's machine and queues the effect. Does nothing if the machine has been replaced.
    fn tell(
        &mut self,
        key: PartitionKey,
        generation: u64,
        event: impl FnOnce(&mut AppendMachine) -> Effect,
    ) {
        if let Some(partition) = self
            .partitions
            .get_mut(&key)
            .filter(|p| p.generation == generation)
        {
            let effect = event(&mut partition.machine);
            if effect != Effect::None {
                self.effects.push_back((key, generation, effect));
            }
        }
    }

    fn wake_in(&mut self, pause: Duration, alarm: Alarm) {
        self.wake_at(Instant::now() + pause, alarm);
    }

    fn wake_at(&mut self, at: Instant, alarm: Alarm) {
        self.alarms.push(Reverse((at, alarm)));
    }

    /// True right after the process has stood still: an alarm is long overdue.
    fn was_frozen(&self) -> bool {
        let next = self.alarms.peek();
        next.is_some_and(|Reverse((at, _))| at.elapsed() > FROZEN)
    }

    fn ring(&mut self) {
        let now = Instant::now();
        while let Some(Reverse((at, alarm))) = self.alarms.peek().copied() {
            if at > now {
                break;
            }
            self.alarms.pop();
            match alarm {
                Alarm::Tick => {
                    self.wake_in(TICK, Alarm::Tick);
                    self.tick(now);
                }
                Alarm::Report => {
                    self.wake_in(REPORT_EVERY, Alarm::Report);
                    self.report(now);
                }
                Alarm::Waited(key, generation, id) => {
                    self.tell(key, generation, |machine| machine.waited(id));
                }
                Alarm::Retry(key) => {
                    let still = self.partitions.get(&key).is_some_and(|partition| {
                        let retry_at = partition.life.failure().and_then(Failure::retry_at);
                        retry_at.is_some_and(|at| at <= now)
                            && partition.wish.unwrap_or_default().desired == DesiredState::Mirroring
                    });
                    if still {
                        self.start(key);
                    }
                }
                Alarm::Undelay(key) => {
                    if let Some(partition) = self.partitions.get_mut(&key) {
                        partition.source.is_delayed = false;
                    }
                    self.want_fetch(key);
                }
                Alarm::GiveUpAnswers(key, round) => self.give_up_answers(key, round),
                Alarm::Fetch(key) => {
                    self.eager_fetchers.insert(key);
                }
                Alarm::Append(lane) => {
                    self.eager_lanes.insert(lane);
                }
                Alarm::RestingEnds => self.ask_resting_ends(),
                Alarm::Expiration => self.ask_expiration(),
                Alarm::Paced(side) => self.go_on_paced(side),
                // The next turn of the loop looks at the topics.
                Alarm::Topics => {}
                Alarm::States => {
                    self.states_alarm = false;
                    let begun = Instant::now();
                    self.look_at_states();
                    // With very many partitions a look takes long. The pause leaves time for other work.
                    self.states_pause = STATES_PAUSE.max(begun.elapsed() * 10);
                }
                Alarm::Save(key) => {
                    self.unsaved.insert(key);
                }
                Alarm::Starts => {
                    self.wake_in(self.parts.config.metadata_refresh_interval, Alarm::Starts);
                    self.ask_starts();
                }
            }
        }
    }

    /// Asks the destination how long it remembers producers, until a broker answers.
    fn ask_expiration(&mut self) {
        if self.expiration.is_some() {
            return;
        }
        let cluster = self.parts.destination.clone();
        let timeout = self.parts.request_timeout;
        self.asked.push(
            async move { Event::Expiration(reads::producer_expiration(&cluster, timeout).await) }
                .boxed(),
        );
    }
}

/// Comparisons between one pair of leaders.
#[derive(Debug, Default)]
struct Comparisons {
    waiting: VecDeque<(PartitionKey, u64, i64)>,
    running: usize,
}

/// The mirror's part of a gauge that all mirrors of the process share.
#[derive(Debug, Default)]
struct HeldBytes(i64);

impl HeldBytes {
    fn report(&mut self, metrics: &Metrics, bytes: usize) {
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        metrics.memory_held_bytes.add(bytes.saturating_sub(self.0));
        self.0 = bytes;
    }
}

/// The cause of a resume as a metric's label.
fn cause_label(cause: ResumeCause) -> &'static str {
    match cause {
        ResumeCause::Started => "started",
        ResumeCause::Repeated => "repeated",
        ResumeCause::Transient(_) => "error_code",
        ResumeCause::Lost => "lost",
        ResumeCause::LeaderMoved => "leader_moved",
        ResumeCause::FillDoubt => "fill",
    }
}

/// The brokers that lead any of these partitions.
fn leaders_of<'a>(
    cluster: &Cluster,
    names: impl Iterator<Item = &'a TopicPartition>,
) -> BTreeSet<BrokerId> {
    let leaders = cluster.leaders();
    names
        .filter_map(|name| leaders.leader(name))
        .map(|(broker, _)| broker)
        .collect()
}
