//! Runs a mirror against in-memory clusters through many random sequences of events, called
//! *schedules*. Brokers fail or freeze, leaders move, responses are lost, late or empty, and
//! retention runs. Processes freeze, die, restart and overlap, and an operator pauses, resumes and
//! stops. The copy must never differ from what consumers of the source see, and once the faults
//! end, the partition must reach the state that the operator wants.
//!
//! The mirror is the real code, including its Kafka client. Only three things are models: the
//! brokers, the Kafka group that assigns each partition to its owner, and the state topic. The
//! clock stands still while there is work to do, so a schedule of minutes takes milliseconds.
//!
//! This file has the events. `schedule`, `gaps` and `overlap` put them in order, and `promises` has
//! the invariants.

mod clusters;
mod gaps;
mod overlap;
mod process;
mod promises;
mod schedule;
mod warnings;
mod witness;

use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::time::{Instant, sleep, timeout};
use truemirror_coordinator::{Handle, RequestScript};
use truemirror_domain::shard::{PartitionWrite, TopicChange};
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::values::{DataLoss, PartitionValue, TopicValue};
use truemirror_domain::types::ProducerId;
use truemirror_metrics::Metrics;

use self::clusters::{BROKERS, cluster};
use self::process::{Process, States, key};
use self::promises::Exceptions;
use crate::kafka::{Faults, Kafka};

struct World {
    rng: StdRng,
    source: Kafka,
    destination: Kafka,
    states: Arc<States>,
    operator: Handle,
    processes: Vec<Process>,
    /// The index of the process to which the group has assigned the partition.
    owner: usize,
    /// The value of `mirror.fill.threshold`; `None` for its default.
    threshold: Option<Duration>,
    /// The ways in which the copy is allowed to differ from the source.
    exceptions: Exceptions,
    begun: Instant,
    /// The events so far, which are printed if a check fails.
    story: String,
}

impl World {
    async fn new(seed: u64, threshold: Option<Duration>) -> Self {
        warnings::take();
        truemirror_host::simulated::start();

        let mut rng = StdRng::seed_from_u64(seed);
        let neighbours = [0, 0, 1, 2][rng.random_range(0..4)];
        let source = cluster(Side::Source, neighbours);
        let destination = cluster(Side::Destination, neighbours);

        let states = Arc::new(States::default());
        let mut processes = Vec::new();
        for _ in 0..2 {
            let rng = StdRng::seed_from_u64(rng.random());
            let process = Process::start(&source, &destination, &states, threshold, rng);
            processes.push(process);
        }

        let operator = states
            .topic
            .handle(Metrics::new("0").unwrap(), || RequestScript {
                delay: Duration::ZERO,
                is_carried_out: true,
                is_answered: true,
            });
        let mirror = key().mirror;
        let remembered = operator.decide(&mirror, |draft, mirror| {
            draft.remember_mirror(mirror, &"source".into(), false, 1);
        });
        remembered.await.unwrap();

        // Sometimes the partition counts as added later, to a topic that consumers already read on
        // the destination.
        let is_added = rng.random_ratio(1, 4);
        let topic = TopicValue {
            first_partitions: Some(i32::from(!is_added)),
            restored_configs: vec![("retention.ms".into(), None)],
            source_topic_id: source.topic_id(),
            destination_topic_id: destination.topic_id(),
            ..TopicValue::default()
        };
        let name = key().partition.topic;
        let remembered = operator.decide(&mirror, move |draft, mirror| {
            draft.remember_topic(mirror, &name, topic);
        });
        remembered.await.unwrap();

        let mut world = Self {
            rng,
            source,
            destination,
            states,
            operator,
            processes,
            owner: 0,
            threshold,
            exceptions: Exceptions::default(),
            begun: Instant::now(),
            story: format!("seed {seed}\n"),
        };

        for _ in 0..world.rng.random_range(0..8) {
            world.write();
        }
        if world.chance(30) {
            sleep(Duration::from_millis(100)).await;
            world.retain();
        }
        if !is_added {
            world.exceptions.lead_in_end = world.source.state().log().start();
        }

        world.processes[0].assign(true);
        world
    }

    fn chance(&mut self, percent: u32) -> bool {
        self.rng.random_range(0..100) < percent
    }

    /// Lets a random time of less than `most` milliseconds pass.
    async fn pause(&mut self, most: u64) {
        sleep(Duration::from_millis(self.rng.random_range(0..most))).await;
    }

    fn note(&mut self, words: impl AsRef<str>) {
        let at = self.begun.elapsed().as_millis();
        let words = words.as_ref();
        writeln!(self.story, "{at:>7} ms  {words}").unwrap();
    }

    /// Lets an application write to the source, or end a transaction.
    fn write(&mut self) {
        let producer = self
            .chance(40)
            .then(|| ProducerId(self.rng.random_range(1..4)));
        let ends = self.chance(50);
        let commits = self.chance(60);
        let count = self.rng.random_range(1..6);
        let hole = if self.chance(30) { count / 2 } else { count };
        let is_shared = self.chance(60);

        let end = self.source.change(|state| {
            let partitions = &mut state.topics.get_mut("t").unwrap().partitions;
            if is_shared {
                for other in &mut partitions[1..] {
                    other.log.write(count, |delta| delta != hole, None);
                }
            }
            match producer {
                Some(producer) if ends && state.log().open().contains(&producer) => {
                    state.log_mut().decide(producer, commits);
                }
                _ => state
                    .log_mut()
                    .write(count, |delta| delta != hole, producer),
            }
            state.log().end()
        });
        self.note(format!("the source ends at {end}"));
    }

    /// Writes to the source outside of transactions. The followers have the records at once.
    fn write_plain(&mut self) {
        let count = self.rng.random_range(1..6);
        let end = self.source.change(|state| {
            state.log_mut().write(count, |_| true, None);
            state.log_mut().replicate();
            state.log().end()
        });
        self.note(format!("the source ends at {end}"));
    }

    /// Lets retention remove a random share of the source's records.
    fn retain(&mut self) {
        let most = self.rng.random_range(0..=100);
        self.remove(most);
    }

    fn remove(&mut self, share: i64) {
        let start = self.source.change(|state| {
            let log = state.log_mut();
            let left = log.last_stable() - log.start();
            log.raise_start(log.start() + left * share / 100);
            log.start()
        });
        self.note(format!("the source starts at {start}"));
    }

    /// Lets retention remove records before they are mirrored. The owner is frozen meanwhile.
    async fn overtake(&mut self, write: fn(&mut Self)) {
        let owner = self.owner;
        self.note(format!("process {owner} is frozen"));
        self.processes[owner].freeze();
        // Write several times, because a fetch that is already in flight still gets the first
        // records.
        for _ in 0..3 {
            write(self);
            sleep(Duration::from_millis(70)).await;
        }
        self.remove(100);
        self.thaw(owner);
    }

    fn faults(&mut self) -> Faults {
        let [lost_requests, lost_responses] = [0; 2].map(|_| self.rng.random_range(0.0..6.0));
        let mut percent = |most| self.rng.random_range(0..=most);
        Faults {
            failing_api: None,
            spared_requests: 0,
            fetch_time: Duration::ZERO,
            lost_requests,
            lost_responses,
            late_responses: percent(4),
            empty_fetches: percent(30),
            slow_followers: percent(40),
            denied_batches: 0,
            unconfirmed_markers: percent(10),
            deposed_leaders: 0,
        }
    }

    /// Injects a random fault into a cluster, or brings its brokers back.
    fn disturb(&mut self, cluster: &Kafka, side: Side) {
        match self.rng.random_range(0..7) {
            0 => {
                self.note(format!("another broker leads at the {side}"));
                cluster.elect();
            }
            1 => {
                let broker = BROKERS[self.rng.random_range(0..2)];
                self.note(format!("broker {broker} of the {side} dies"));
                cluster.change(|state| state.stop_broker(broker));
            }
            2 | 3 => {
                self.note(format!("all brokers of the {side} are back"));
                cluster.revive();
            }
            4 if side == Side::Destination => {
                let frozen = cluster.state().topics["t"].partitions[0].leader;
                let is_replaced = self.chance(50);
                self.note(format!(
                    "broker {frozen:?} of the {side} is frozen; another broker leads: \
                     {is_replaced}"
                ));
                cluster.change(|state| state.frozen = Some(frozen));
                if is_replaced {
                    cluster.elect();
                }
            }
            // The disk is never replaced, so only truemirror can move the high watermark.
            5 if side == Side::Destination => {
                let broker = BROKERS[self.rng.random_range(0..2)];
                let replica_lag_time = Duration::from_millis(self.rng.random_range(0..30_000));
                self.note(format!("the disk of broker {broker} of the {side} fails"));
                cluster.change(|state| state.fail_disk(broker, replica_lag_time));
            }
            _ => {
                let mut faults = self.faults();
                if side == Side::Destination && self.chance(50) {
                    faults.deposed_leaders = self.rng.random_range(0..30);
                }
                self.note(format!("{side}: {faults:?}"));
                cluster.change(|state| state.faults = faults);
            }
        }
    }

    /// Applies a random event to a process: a restart, a freeze or thaw, lost heartbeats, or a
    /// rebalance.
    async fn disturb_process(&mut self) {
        let process = self.rng.random_range(0..2);
        match self.rng.random_range(0..7) {
            0 => self.restart(process),
            1 => {
                self.note(format!("process {process} is frozen"));
                self.processes[process].freeze();
            }
            2 => self.thaw(process),
            3 => {
                self.note("the group changes its mind");
                let pause = Duration::from_millis(self.rng.random_range(0..60));
                self.processes[self.owner].revoke_and_return(pause).await;
            }
            4 => self.lose_lease(),
            _ => self.hand_over().await,
        }
    }

    fn restart(&mut self, process: usize) {
        self.note(format!("process {process} is killed and started again"));
        let rng = StdRng::seed_from_u64(self.rng.random());
        let source = &self.source;
        let destination = &self.destination;
        let new = Process::start(source, destination, &self.states, self.threshold, rng);
        self.only_owners_wrote();
        drop(std::mem::replace(&mut self.processes[process], new));
        self.processes[process].assign(process == self.owner);
    }

    fn lose_lease(&mut self) {
        self.note("the owner's heartbeats get no answer");
        self.processes[self.owner].lose_lease();
    }

    fn slow_down_states(&mut self, is_slow: bool) {
        self.note(format!("the state topic is troubled: {is_slow}"));
        self.states.is_slow.store(is_slow, Ordering::Relaxed);
    }

    /// Makes the destination deny batches for a while, so that the partition fails and is retried.
    async fn deny(&mut self) {
        self.note("the destination refuses batches");
        self.destination
            .change(|state| state.faults.denied_batches = 100);
        self.write();
        self.pause(1_000).await;
        self.destination
            .change(|state| state.faults.denied_batches = 0);
    }

    fn thaw(&mut self, process: usize) {
        if self.processes[process].thaw() {
            self.note(format!("process {process} goes on"));
        }
        self.processes[process].assign(process == self.owner);
    }

    /// Reassigns the partition to the other process, once the owner has released it or its session
    /// has expired.
    async fn hand_over(&mut self) {
        let from = self.owner;
        let to = 1 - self.owner;
        if self.processes[to].is_frozen() {
            return;
        }
        let released = self.processes[from].release().await;
        self.note(format!(
            "process {from} has released the partition: {released}"
        ));
        self.rebalance(to);
    }

    /// Starts the next generation of the group, in which `owner` has the partition.
    fn rebalance(&mut self, owner: usize) {
        self.states.topic.rebalance();
        self.owner = owner;
        self.processes[owner].assign(true);
    }

    /// Deposes the destination's leader again and again while small transactions are mirrored.
    async fn depose(&mut self) {
        self.note("the destination's leader is deposed and returns");
        self.destination
            .change(|state| state.faults.deposed_leaders = 40);
        for _ in 0..6 {
            self.source.change(|state| {
                let producer = ProducerId(9);
                state.log_mut().write(1, |_| true, Some(producer));
                state.log_mut().decide(producer, true);
            });
            self.pause(1_500).await;
        }
        self.destination
            .change(|state| state.faults.deposed_leaders = 0);
    }

    /// Freezes the owner for longer than its session. The other process mirrors and deletes records
    /// meanwhile. The former owner then wakes up, and needs some time to rejoin the group.
    async fn freeze_beyond_session(&mut self) {
        let from = self.owner;
        let to = 1 - self.owner;
        self.note(format!("process {from} is frozen beyond its session"));
        self.processes[from].freeze();
        self.processes[from].expire();
        sleep(Duration::from_secs(10)).await;

        self.rebalance(to);
        self.thaw(to);
        self.write_plain();
        sleep(Duration::from_secs(10)).await;
        self.retain();
        self.pause(40_000).await;

        self.note(format!("process {from} wakes up"));
        self.processes[from].thaw();
        self.pause(3_000).await;
        if self.chance(30) {
            self.processes[to].release().await;
            self.rebalance(from);
        }
        self.thaw(from);
    }

    /// Lets the operator pause, resume or stop the mirroring of the topic.
    async fn order(&mut self, change: TopicChange) {
        self.note(format!("the operator says {change:?}"));
        let mirror = key().mirror;
        let topic = key().partition.topic;
        let respond =
            self.operator
                .change_topics(mirror, vec![topic], |_| false, change, None, false);
        for refusal in respond.await.unwrap() {
            refusal.unwrap();
        }
    }

    /// Does what an operator's `recover` command does: acknowledges missing records, and retries a
    /// FAILED partition.
    async fn recover(&mut self) {
        self.note("the operator says recover");
        let recorded = self.recorded();
        self.exceptions.noted_gaps.extend(recorded.data_loss.gap);
        let failed = recorded.state == PartitionState::Failed;
        let write = PartitionWrite {
            state: failed.then_some(recorded.previous_state.retried_as()),
            expected_state_epoch: Some(recorded.state_epoch),
            retry_attempt: failed.then_some(0),
            data_loss: Some(DataLoss::default()),
            ..PartitionWrite::default()
        };
        let _refused = self
            .operator
            .write(&key().mirror, vec![(key(), write)])
            .await;
    }

    /// Runs `recover` while some of the owner's next writes of the partition state are in flight.
    /// If `recover` clears a reported range of expired records, the owner's write is based on an
    /// outdated state, and is rejected.
    async fn recover_during_writes(&mut self) {
        for _ in 0..4 {
            let request = timeout(Duration::from_secs(2), self.states.request.notified());
            if request.await.is_err() {
                return;
            }
            if self.chance(50) {
                self.recover().await;
            }
        }
    }

    /// Lets retention remove unmirrored records again and again, while the state topic is slow to
    /// store those losses.
    async fn outrun(&mut self) {
        self.slow_down_states(true);
        for _ in 0..3 {
            // Write without transactions, because an open one would hold retention back.
            self.overtake(Self::write_plain).await;
            self.pause(800).await;
        }
    }

    async fn inject_faults(&mut self, steps: u32, with_source: bool) {
        for _ in 0..steps {
            let pause = if self.chance(20) { 6_000 } else { 300 };
            self.pause(pause).await;

            match self.rng.random_range(0..10) {
                0..3 => self.write(),
                3 if with_source && self.chance(30) => self.overtake(Self::write).await,
                3 if with_source => self.retain(),
                4 if with_source => {
                    let source = self.source.clone();
                    self.disturb(&source, Side::Source);
                }
                5 | 6 => {
                    let destination = self.destination.clone();
                    self.disturb(&destination, Side::Destination);
                }
                8 if self.chance(20) => self.recover().await,
                8 if with_source && self.chance(15) => self.freeze_beyond_session().await,
                8 if with_source && self.chance(15) => self.depose().await,
                9 if with_source && self.chance(20) => self.deny().await,
                9 if with_source && self.chance(20) => self.outrun().await,
                7 if with_source => {
                    let change = if self.chance(50) {
                        TopicChange::Pause
                    } else {
                        TopicChange::Resume
                    };
                    self.order(change).await;
                }
                _ => self.disturb_process().await,
            }
        }
    }

    /// Ends all faults of the destination and the processes.
    fn calm_here(&mut self) {
        self.slow_down_states(false);
        self.destination.revive();
        self.destination
            .change(|state| state.faults = Faults::default());
        for process in 0..2 {
            self.thaw(process);
        }
        self.note("nothing disturbs the destination any more");
    }

    /// Ends all faults, and commits every open transaction.
    fn calm(&mut self) {
        self.source.revive();
        self.source.change(|state| state.faults = Faults::default());
        self.source.change(|state| {
            for producer in state.log().open() {
                state.log_mut().decide(producer, true);
            }
        });
        self.calm_here();
    }

    /// Returns a fingerprint of the run: of the requests to both clusters, and of the partition's
    /// last state epoch.
    fn digest(&self) -> u64 {
        let state_epoch = self.recorded().state_epoch.unsigned_abs();
        crate::digest::of_requests() ^ u64::from(state_epoch)
    }

    /// Returns the partition's state as it is stored in the state topic.
    fn recorded(&self) -> PartitionValue {
        self.operator.model().partition(&key()).unwrap_or_default()
    }
}
