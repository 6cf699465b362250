//! Tests a takeover against a model of a cluster over many random schedules. The real brokers must
//! always get the partition back. After a truncation, all logs must end at the target, and none may
//! lose a record below it. When truemirror jumps over offsets or serves records, each replica must
//! always match the source's log as far as it reaches, and have all of that log in the end.
//!
//! The model has a controller with pending reassignments, fencing and elections, delayed metadata,
//! lost responses, slow followers with Kafka's truncation rules, a process that is killed at any
//! step and restarts, and a real broker that dies.

#![cfg(test)]
#![expect(clippy::as_conversions, reason = "test code over small numbers")]

use std::collections::VecDeque;
use std::fmt::Debug;
use std::ops::Range;

use super::*;
use crate::rng::Rng;
use crate::types::{BrokerId, LeaderEpoch};

const US: BrokerId = BrokerId(9);
const REAL: [BrokerId; 3] = [BrokerId(1), BrokerId(2), BrokerId(3)];
/// The number of steps with faults. No faults are injected after them.
const FAULTY_STEPS: u32 = 150;
/// The controller fences a broker after this many steps without a heartbeat.
const SESSION: u32 = 40;
/// The initial log of each broker. Each record is represented by the leader epoch in which it was
/// written.
const LOG: [i32; 10] = [0, 0, 0, 1, 1, 1, 1, 4, 4, 4];
/// The offset ranges of the batches of a source, with unused offsets between them. Its retention
/// has removed those below `START`.
const BATCHES: [Range<i64>; 6] = [
    0..5,
    5..10,
    1_000..1_010,
    1_500..1_501,
    4_000..4_003,
    9_000..9_001,
];
const START: i64 = 1_000;
const END: i64 = 9_001;

#[derive(Clone, Debug, PartialEq, Eq)]
struct View {
    replicas: Vec<BrokerId>,
    isr: Vec<BrokerId>,
}

/// The partition as the controller has it.
#[derive(Clone, Debug)]
struct Controller {
    view: View,
    pending: Option<Pending>,
    leader: Option<BrokerId>,
    epoch: i32,
    /// Brokers that are fenced or dead.
    away: Vec<BrokerId>,
}

impl Controller {
    fn leads(&mut self, leader: Option<BrokerId>) {
        if self.leader != leader {
            self.leader = leader;
            self.epoch += 1;
        }
    }

    /// Elects the first replica that is in sync, unless the leader may stay.
    fn elect(&mut self) {
        let fits = |id: &BrokerId| {
            let in_sync = self.view.isr.contains(id) && self.view.replicas.contains(id);
            in_sync && !self.away.contains(id)
        };
        if !self.leader.is_some_and(|leader| fits(&leader)) {
            let next = self.view.replicas.iter().copied().find(fits);
            self.leads(next);
        }
    }

    fn fence(&mut self, id: BrokerId) {
        if !self.away.contains(&id) {
            self.away.push(id);
        }
        if self.view.isr != [id] {
            self.view.isr.retain(|one| *one != id);
        }
        self.elect();
    }

    fn unfence(&mut self, id: BrokerId) {
        self.away.retain(|one| *one != id);
        self.elect();
    }

    fn in_sync(&mut self, id: BrokerId) {
        if self.view.replicas.contains(&id) && !self.view.isr.contains(&id) {
            self.view.isr.push(id);
        }
        self.finish();
    }

    fn assign(&mut self, target: Vec<BrokerId>) {
        let pending = self.pending.take();
        // Kafka never completes a reassignment that removes a broker which is still being added.
        // This was observed on real brokers.
        let is_stuck = pending
            .as_ref()
            .is_some_and(|pending| !pending.before.contains(&US) && !target.contains(&US));
        let before = pending.map_or_else(|| self.view.replicas.clone(), |pending| pending.before);
        let mut replicas = target.clone();
        let old = self.view.replicas.iter().copied();
        replicas.extend(old.filter(|id| !target.contains(id)));
        self.view.replicas = replicas;
        self.pending = Some(Pending {
            before,
            target,
            is_stuck,
        });
        self.finish();
    }

    /// Completes a pending reassignment when all brokers that stay are in sync
    /// (`PartitionReassignmentReplicas`).
    fn finish(&mut self) {
        let isr = &self.view.isr;
        let is_done = |pending: &mut Pending| {
            !pending.is_stuck && pending.target.iter().all(|id| isr.contains(id))
        };
        if let Some(pending) = self.pending.take_if(is_done) {
            self.view.isr.retain(|id| pending.target.contains(id));
            self.view.replicas = pending.target;
            self.elect();
        }
    }

    /// Cancels the pending reassignment. Returns false if there was none.
    fn cancel(&mut self) -> bool {
        let Some(pending) = self.pending.take() else {
            return false;
        };
        self.view.isr.retain(|id| pending.before.contains(id));
        self.view.replicas = pending.before;
        self.elect();
        true
    }
}

/// A reassignment that has not completed.
#[derive(Clone, Debug)]
struct Pending {
    before: Vec<BrokerId>,
    target: Vec<BrokerId>,
    is_stuck: bool,
}

/// A process of truemirror.
#[derive(Debug)]
struct Process {
    is_fenced: bool,
    /// The process is giving the partition back to the real brokers.
    returns: bool,
}

/// The change that a takeover makes. Holds the logs of the real brokers, and the log that the
/// truemirror process serves.
trait Change: Debug {
    fn new(rng: &mut Rng) -> Self;
    /// Opens the log of the process. False if a takeover cannot begin yet.
    fn begin(&mut self, followed: LeaderEpoch) -> bool;
    /// True if the process can give the partition back.
    fn has_ended(&self) -> bool;
    fn close(&mut self);
    /// Drops the log of the process, because the process was killed.
    fn forget(&mut self);
    /// Lets a broker catch up with a real leader.
    fn copy(&mut self, id: BrokerId, leader: BrokerId);
    /// Lets a broker fetch from the process. Returns a description of the response, unless it is
    /// lost.
    fn fetch(&mut self, id: BrokerId, leader_epoch: LeaderEpoch, rng: &mut Rng) -> Option<String>;
    /// Must be true at every moment.
    fn is_safe(&self) -> bool;
    /// Must be true in the end.
    fn is_complete(&self) -> bool;
}

fn index(id: BrokerId) -> usize {
    REAL.iter().position(|one| *one == id).unwrap()
}

/// Kafka's `LeaderEpochFileCache.endOffsetFor`.
fn end_of(log: &[i32], epoch: i32) -> Option<(i32, usize)> {
    let first = *log.first()?;
    let last = *log.last()?;
    if epoch >= last {
        return (epoch == last).then_some((epoch, log.len()));
    }
    let end = log.iter().position(|one| *one > epoch)?;
    let floor = if epoch < first { epoch } else { log[end - 1] };
    Some((floor, end))
}

#[derive(Debug)]
struct Truncating {
    /// The epochs of the records of each real broker.
    logs: [Vec<i32>; 3],
    /// The offset to which the logs are truncated.
    cut: usize,
    ours: Option<CutLog>,
}

impl Change for Truncating {
    fn new(rng: &mut Rng) -> Self {
        Self {
            logs: [LOG.to_vec(), LOG.to_vec(), LOG.to_vec()],
            cut: [0, 2, 3, 5, 7, 9][rng.index(6)],
            ours: None,
        }
    }

    fn begin(&mut self, followed: LeaderEpoch) -> bool {
        let last = self.cut.checked_sub(1).map(|last| LeaderEpoch(LOG[last]));
        let cut = self.cut as i64..LOG.len() as i64;
        self.ours = Some(CutLog::new(cut, last, &REAL, followed));
        true
    }

    fn has_ended(&self) -> bool {
        self.ours.as_ref().is_some_and(|log| log.is_cut_at(&REAL))
    }

    fn close(&mut self) {
        self.ours.iter_mut().for_each(CutLog::close);
    }

    fn forget(&mut self) {
        self.ours = None;
    }

    fn copy(&mut self, id: BrokerId, leader: BrokerId) {
        self.logs[index(id)] = self.logs[index(leader)].to_vec();
    }

    fn fetch(&mut self, id: BrokerId, leader_epoch: LeaderEpoch, rng: &mut Rng) -> Option<String> {
        let log = &mut self.logs[index(id)];
        let requested = FollowerRequest {
            leader_epoch,
            offset: log.len() as i64,
            last_epoch: log
                .last()
                .map_or(LeaderEpoch::NONE, |last| LeaderEpoch(*last)),
        };
        let response = self.ours.as_mut()?.answer(id, requested);
        if rng.chance(20) {
            return None;
        }
        if let FollowerResponse::Diverges { epoch, end } = response {
            // `AbstractFetcherThread.getOffsetTruncationState`.
            let end = usize::try_from(end).unwrap();
            let end = match end_of(log, epoch.0) {
                None => end,
                Some((floor, ours)) if floor == epoch.0 => ours.min(end),
                Some((_, ours)) => ours,
            };
            log.truncate(end);
        }
        Some(format!("{id} {requested:?}: {response:?}"))
    }

    fn is_safe(&self) -> bool {
        self.logs.iter().all(|log| log.len() >= self.cut)
    }

    fn is_complete(&self) -> bool {
        self.logs.iter().all(|log| log.len() == self.cut)
    }
}

/// The log of a real broker. Like a Kafka follower, it accepts a batch at any later offset, and
/// skips the offsets in between.
#[derive(Clone, Debug)]
struct Replica {
    start: i64,
    batches: Vec<Range<i64>>,
}

impl Replica {
    const fn empty_at(start: i64) -> Self {
        let batches = Vec::new();
        Self { start, batches }
    }

    fn end(&self) -> i64 {
        self.batches.last().map_or(self.start, |last| last.end)
    }

    /// `AbstractFetcherThread.fetchOffsetAndTruncate`, with the offsets of the leader.
    fn move_into(&mut self, start: i64, end: i64) {
        if end < self.end() {
            self.batches.retain(|batch| batch.end <= end);
            self.start = self.start.min(end);
        } else if start > self.end() {
            *self = Self::empty_at(start);
        }
    }

    /// True if the log matches the source's as far as it reaches. It may have records that the
    /// source's retention has removed only if it has no later ones.
    fn is_prefix(&self) -> bool {
        let start = self.start;
        let end = self.end();
        let is_inside = |batch: &&Range<i64>| batch.start >= start && batch.end <= end;
        (end < START || start == START) && self.batches.iter().eq(BATCHES.iter().filter(is_inside))
    }
}

/// A takeover that extends the logs: it jumps to `START` if that is needed, and then serves the
/// batches after it, one per Fetch response.
#[derive(Debug)]
struct Serving {
    replicas: [Replica; 3],
    ours: Option<ServedLog<Range<i64>>>,
    /// The end offset of the last batch that was added to the served log.
    fed: i64,
    /// How many kills have left the replicas with unequal logs: during a jump, and while records
    /// were served.
    kills: [u32; 2],
}

impl Serving {
    fn ends(&self) -> [i64; 3] {
        self.replicas.each_ref().map(Replica::end)
    }
}

impl Change for Serving {
    fn new(rng: &mut Rng) -> Self {
        let old = Replica {
            start: 0,
            batches: BATCHES[..2].to_vec(),
        };
        let first = [old, Replica::empty_at(0), Replica::empty_at(START)][rng.index(3)].clone();
        Self {
            replicas: REAL.map(|_| first.clone()),
            ours: None,
            fed: 0,
            kills: [0; 2],
        }
    }

    fn begin(&mut self, followed: LeaderEpoch) -> bool {
        let ends = self.ends();
        if ends != [ends[0]; 3] {
            return false;
        }
        let mut log = ServedLog::new(ends[0], &REAL, followed);
        if ends[0] < START {
            log.jump(START);
        }
        self.ours = Some(log);
        self.fed = ends[0];
        true
    }

    fn has_ended(&self) -> bool {
        let outcome = self.ours.as_ref().and_then(ServedLog::outcome);
        outcome.is_some()
    }

    fn close(&mut self) {
        if let Some(log) = &mut self.ours {
            log.fail(Unserved::Withdrawn);
        }
    }

    fn forget(&mut self) {
        let ends = self.ends();
        if self.ours.take().is_some() && ends != [ends[0]; 3] {
            self.kills[usize::from(ends.iter().all(|end| *end >= START))] += 1;
        }
    }

    fn copy(&mut self, id: BrokerId, leader: BrokerId) {
        let theirs = self.replicas[index(leader)].clone();
        let replica = &mut self.replicas[index(id)];
        replica.move_into(theirs.start, theirs.end());
        let end = replica.end();
        let later = theirs.batches.into_iter().filter(|batch| batch.end > end);
        replica.batches.extend(later);
    }

    fn fetch(&mut self, id: BrokerId, leader_epoch: LeaderEpoch, rng: &mut Rng) -> Option<String> {
        let ends = self.ends();
        let log = self.ours.as_mut()?;
        let replica = &mut self.replicas[index(id)];
        if log.demand() == Demand::Now(leader_epoch) {
            match BATCHES.into_iter().find(|batch| batch.start >= self.fed) {
                Some(batch) => {
                    self.fed = batch.end;
                    log.push(batch.clone(), batch);
                }
                None => log.end_feed(),
            }
        }
        if rng.chance(1) {
            log.finish(Unserved::Late);
        }
        let requested = FollowerRequest {
            leader_epoch,
            offset: replica.end(),
            last_epoch: LeaderEpoch::NONE,
        };
        log.fetched(id, requested);
        let response = log.answer(id, requested, rng.chance(90));
        if response != Served::NotLeader {
            let high_watermark = log.high_watermark();
            assert!(ends.iter().all(|end| *end >= high_watermark), "{ends:?}");
        }
        if log.outcome() == Some(Ok(())) {
            assert_eq!(ends, [log.high_watermark(); 3]);
        }
        if rng.chance(20) {
            return None;
        }
        match (&response, log.start_for(id, leader_epoch)) {
            (Served::Chunk(batch), _) => replica.batches.push(batch.clone()),
            (Served::OutOfRange, Some(start)) => replica.move_into(start, start),
            _ => {}
        }
        Some(format!("{id} {requested:?}: {response:?}"))
    }

    fn is_safe(&self) -> bool {
        self.replicas.iter().all(Replica::is_prefix)
    }

    fn is_complete(&self) -> bool {
        self.ends() == [END; 3]
    }
}

struct World<C> {
    rng: Rng,
    controller: Controller,
    /// Recent versions of the partition's metadata. Brokers may still report an older one.
    shown: VecDeque<View>,
    change: C,
    process: Option<Process>,
    /// The number of steps since our last heartbeat.
    steps_without_heartbeat: u32,
    /// The events so far, for the message of a failed assertion.
    story: Vec<String>,
}

impl<C: Change> World<C> {
    fn new(seed: u64) -> Self {
        let view = View {
            replicas: REAL.to_vec(),
            isr: REAL.to_vec(),
        };
        let mut rng = Rng(seed * 2 + 1);
        Self {
            change: C::new(&mut rng),
            rng,
            shown: VecDeque::from([view.clone()]),
            controller: Controller {
                view,
                pending: None,
                leader: Some(REAL[0]),
                epoch: 5,
                away: vec![US],
            },
            process: None,
            steps_without_heartbeat: SESSION,
            story: Vec::new(),
        }
    }

    /// Runs one schedule. It must settle within `calm` steps after the last fault.
    fn run(seed: u64, calm: u32) -> C {
        let mut world = Self::new(seed);
        for _ in 0..FAULTY_STEPS {
            world.tick(true);
        }
        let settles = (0..calm).any(|_| {
            world.tick(false);
            world.is_settled()
        });
        assert!(
            settles,
            "seed {seed}: {:?} {:?}\n{}",
            world.controller,
            world.change,
            world.story.join("\n")
        );
        world.change
    }

    fn is_settled(&self) -> bool {
        let has_real_leader = self.controller.leader.is_some_and(|id| id != US);
        self.change.is_complete() && has_real_leader && self.controller.view.replicas == REAL
    }

    /// Lets the process read the partition's metadata, and take one step.
    fn work(&mut self, with_faults: bool) {
        let is_away = self.steps_without_heartbeat >= SESSION;
        let process = self.process.get_or_insert(Process {
            is_fenced: true,
            returns: true,
        });
        let late = if with_faults { self.rng.below(4) } else { 0 };
        let view = self.shown[(late as usize).min(self.shown.len() - 1)].clone();
        let shown = ShownReplicas {
            replicas: &view.replicas,
            isr: &view.isr,
        };
        let aim = if process.returns {
            Aim::Return
        } else {
            Aim::Cut
        };
        let step = next(US, process.is_fenced, shown, aim);
        self.story.push(format!("{aim:?} {view:?}: {step:?}"));
        match step {
            TakeoverStep::Incomplete(_) => {}
            TakeoverStep::Done => {
                process.is_fenced = true;
                self.controller.fence(US);
                let is_whole = self.controller.view.isr.len() == 3;
                // truemirror can register as a broker again only after its old session has expired.
                if !self.change.is_complete() && is_away && is_whole {
                    process.returns = !self.change.begin(LeaderEpoch(self.controller.epoch));
                }
            }
            TakeoverStep::GiveUp(_) => process.returns = true,
            TakeoverStep::Assign(replicas) => {
                assert!(process.is_fenced);
                self.controller.assign(replicas);
            }
            TakeoverStep::Unfence => {
                process.is_fenced = false;
                self.controller.unfence(US);
            }
            TakeoverStep::Fence => {
                process.is_fenced = true;
                self.controller.fence(US);
            }
            TakeoverStep::Follow => {
                let controller = &mut self.controller;
                let follows = controller.leader.is_some_and(|leader| leader != US);
                if follows && !controller.away.contains(&US) {
                    controller.in_sync(US);
                }
            }
            TakeoverStep::Lead => {
                let controller = &mut self.controller;
                let first = controller.view.replicas.first().copied();
                if first == Some(US) && controller.view.isr.contains(&US) {
                    controller.leads(Some(US));
                }
                process.returns = self.change.has_ended();
            }
            TakeoverStep::Return(real) => {
                self.change.close();
                self.controller.assign(real);
            }
            TakeoverStep::Cancel(real) => {
                self.change.close();
                if !self.controller.cancel() {
                    self.controller.assign(real);
                }
            }
            TakeoverStep::Revive => {
                let controller = &mut self.controller;
                if controller.leader.is_none() {
                    let alive = REAL.into_iter().find(|id| !controller.away.contains(id));
                    if let Some(alive) = alive {
                        controller.view.isr = vec![alive];
                        controller.leads(Some(alive));
                    }
                }
            }
        }
    }

    /// Lets a real broker fetch from its leader.
    fn fetch(&mut self, id: BrokerId) {
        if self.controller.away.contains(&id) || self.controller.leader == Some(id) {
            return;
        }
        match self.controller.leader {
            None => {}
            Some(US) => {
                let epoch = LeaderEpoch(self.controller.epoch);
                self.story
                    .extend(self.change.fetch(id, epoch, &mut self.rng));
            }
            Some(leader) => {
                self.change.copy(id, leader);
                self.controller.in_sync(id);
            }
        }
    }

    fn tick(&mut self, with_faults: bool) {
        let beats = self
            .process
            .as_ref()
            .is_some_and(|process| !process.is_fenced);
        self.steps_without_heartbeat = if beats {
            0
        } else {
            self.steps_without_heartbeat.saturating_add(1)
        };
        if self.steps_without_heartbeat == SESSION {
            self.controller.fence(US);
        }
        match self.rng.below(10) {
            0..4 => self.work(with_faults),
            4..9 => {
                let id = REAL[self.rng.below(3) as usize];
                self.fetch(id);
            }
            _ if with_faults => {
                let id = REAL[self.rng.below(3) as usize];
                let dead = self.controller.away.iter().find(|id| **id != US).copied();
                let isr = &self.controller.view.isr;
                let is_whole = REAL.iter().all(|id| isr.contains(id));
                match dead {
                    Some(dead) => self.controller.unfence(dead),
                    // A broker dies only while all others are healthy.
                    None if is_whole && self.rng.chance(30) => {
                        self.story.push(format!("{id} dies"));
                        self.controller.fence(id);
                    }
                    None if self.rng.chance(40) => {
                        self.story.push("truemirror is killed".to_owned());
                        self.process = None;
                        self.change.forget();
                    }
                    None => {}
                }
            }
            _ => {
                let dead = self.controller.away.iter().find(|id| **id != US).copied();
                if let Some(dead) = dead {
                    self.controller.unfence(dead);
                }
            }
        }
        self.shown.push_front(self.controller.view.clone());
        self.shown.truncate(4);
        assert!(
            self.change.is_safe(),
            "{:?}\n{}",
            self.change,
            self.story.join("\n")
        );
        let isr = &self.controller.view.isr;
        assert!(isr != &[US], "{}", self.story.join("\n"));
    }
}

#[test]
fn truncating_as_a_temporary_leader_always_returns_leadership_and_loses_no_earlier_record() {
    for seed in 0..3_000 {
        World::<Truncating>::run(seed, 600);
    }
}

#[test]
fn replicas_match_the_source_when_truemirror_is_killed_while_acting_as_leader() {
    let mut in_jumps = 0;
    let mut with_records = 0;
    for seed in 0..1_500 {
        let Serving { kills, .. } = World::<Serving>::run(seed, 5_000);
        in_jumps += kills[0];
        with_records += kills[1];
    }
    assert!(
        in_jumps > 0 && with_records > 0,
        "{in_jumps} {with_records}"
    );
}
