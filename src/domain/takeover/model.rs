//! Tests the steps of a takeover against a model of a cluster, over many random schedules. No replica may lose a record below the cut, the
//! real brokers must get the partition back, and all logs must end at the cut.
//!
//! The model has a controller with pending reassignments, fencing and elections, metadata that comes late, lost answers, slow followers with
//! Kafka's rule of truncation, a process that is killed at any step and starts again, and a real broker that dies.

#![cfg(test)]
#![expect(clippy::as_conversions, reason = "test code over small numbers")]

use std::collections::VecDeque;

use super::*;
use crate::domain::rng::Rng;
use crate::domain::types::{BrokerId, LeaderEpoch};

const US: BrokerId = BrokerId(9);
const REAL: [BrokerId; 3] = [BrokerId(1), BrokerId(2), BrokerId(3)];
const SCHEDULES: u64 = 3_000;
/// Steps with faults, then steps in which everything ends well.
const STORMY: u32 = 150;
const CALM: u32 = 600;
/// The controller fences a silent broker after so many steps.
const SESSION: u32 = 40;
/// The records of each log carry the epochs in which they were written.
const LOG: [i32; 10] = [0, 0, 0, 1, 1, 1, 1, 4, 4, 4];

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

    fn goes_away(&mut self, id: BrokerId) {
        if !self.away.contains(&id) {
            self.away.push(id);
        }
        if self.view.isr != [id] {
            self.view.isr.retain(|one| *one != id);
        }
        self.elect();
    }

    fn comes_back(&mut self, id: BrokerId) {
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
        // Kafka never ends a change that removes a broker which is still being added (measured).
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

    /// Ends a pending change when all brokers that stay are in sync (`PartitionReassignmentReplicas`).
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

    /// False if nothing was pending.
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

/// A change of replicas that has not ended.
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
    log: Option<CutLog>,
    returns: bool,
}

struct World {
    rng: Rng,
    controller: Controller,
    /// Older views, which brokers may still show.
    shown: VecDeque<View>,
    /// The epochs of the records of each real broker.
    logs: [Vec<i32>; 3],
    process: Option<Process>,
    /// Since when nobody has sent our heartbeats.
    silent: u32,
    cut: usize,
    story: Vec<String>,
}

/// Kafka's `LeaderEpochFileCache.endOffsetFor`.
fn end_of(log: &[i32], epoch: i32) -> Option<(i32, usize)> {
    let (first, last) = (*log.first()?, *log.last()?);
    if epoch >= last {
        return (epoch == last).then_some((epoch, log.len()));
    }
    let end = log.iter().position(|one| *one > epoch)?;
    let floor = if epoch < first { epoch } else { log[end - 1] };
    Some((floor, end))
}

impl World {
    fn new(seed: u64) -> Self {
        let view = View {
            replicas: REAL.to_vec(),
            isr: REAL.to_vec(),
        };
        let mut rng = Rng(seed * 2 + 1);
        let cut = [0, 2, 3, 5, 7, 9][rng.below(6) as usize];
        Self {
            rng,
            shown: VecDeque::from([view.clone()]),
            controller: Controller {
                view,
                pending: None,
                leader: Some(REAL[0]),
                epoch: 5,
                away: vec![US],
            },
            logs: [LOG.to_vec(), LOG.to_vec(), LOG.to_vec()],
            process: None,
            silent: SESSION,
            cut,
            story: Vec::new(),
        }
    }

    fn log(&self, id: BrokerId) -> &[i32] {
        &self.logs[REAL.iter().position(|one| *one == id).unwrap()]
    }

    fn truncate(&mut self, id: BrokerId, end: usize) {
        self.logs[REAL.iter().position(|one| *one == id).unwrap()].truncate(end);
    }

    fn is_cut(&self) -> bool {
        self.logs.iter().all(|log| log.len() == self.cut)
    }

    fn is_settled(&self) -> bool {
        let has_real_leader = self.controller.leader.is_some_and(|id| id != US);
        self.is_cut() && has_real_leader && self.controller.view.replicas == REAL
    }

    /// The process looks at the cluster and takes one step.
    fn work(&mut self, stormy: bool) {
        let is_away = self.silent >= SESSION;
        let process = self.process.get_or_insert(Process {
            is_fenced: true,
            log: None,
            returns: true,
        });
        let late = if stormy { self.rng.below(4) } else { 0 };
        let view = self.shown[(late as usize).min(self.shown.len() - 1)].clone();
        let shown = Shown {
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
            Step::Incomplete(_) => {}
            Step::Done => {
                process.is_fenced = true;
                self.controller.goes_away(US);
                let is_whole = self.controller.view.isr.len() == 3;
                // A new registration has to wait for the end of the old session.
                if !self.logs.iter().all(|log| log.len() == self.cut) && is_away && is_whole {
                    let last = self.cut.checked_sub(1).map(|last| LeaderEpoch(LOG[last]));
                    let followed = LeaderEpoch(self.controller.epoch);
                    process.log = Some(CutLog::new(self.cut as i64, last, followed));
                    process.returns = false;
                }
            }
            Step::GiveUp(_) => process.returns = true,
            Step::Assign(replicas) => {
                assert!(process.is_fenced);
                self.controller.assign(replicas);
            }
            Step::Unfence => {
                process.is_fenced = false;
                self.controller.comes_back(US);
            }
            Step::Fence => {
                process.is_fenced = true;
                self.controller.goes_away(US);
            }
            Step::Follow => {
                let controller = &mut self.controller;
                let follows = controller.leader.is_some_and(|leader| leader != US);
                if follows && !controller.away.contains(&US) {
                    controller.in_sync(US);
                }
            }
            Step::Lead => {
                let controller = &mut self.controller;
                let first = controller.view.replicas.first().copied();
                if first == Some(US) && controller.view.isr.contains(&US) {
                    controller.leads(Some(US));
                }
                let log = process.log.as_ref();
                process.returns = log.is_some_and(|log| log.is_cut_at(&REAL));
            }
            Step::Return(real) => {
                process.log.iter_mut().for_each(CutLog::close);
                self.controller.assign(real);
            }
            Step::Cancel(real) => {
                process.log.iter_mut().for_each(CutLog::close);
                if !self.controller.cancel() {
                    self.controller.assign(real);
                }
            }
            Step::Revive => {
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

    /// A real broker fetches from its leader.
    fn fetch(&mut self, id: BrokerId) {
        if self.controller.away.contains(&id) || self.controller.leader == Some(id) {
            return;
        }
        let log = self.log(id).to_vec();
        let Some(leader) = self.controller.leader else {
            return;
        };
        if leader != US {
            let theirs = self.log(leader).to_vec();
            self.logs[REAL.iter().position(|one| *one == id).unwrap()] = theirs;
            self.controller.in_sync(id);
            return;
        }
        let Some(served) = self
            .process
            .as_mut()
            .and_then(|process| process.log.as_mut())
        else {
            return;
        };
        let requested = FollowerRequest {
            leader_epoch: LeaderEpoch(self.controller.epoch),
            offset: log.len() as i64,
            last_epoch: log
                .last()
                .map_or(LeaderEpoch::NONE, |last| LeaderEpoch(*last)),
        };
        let response = served.answer(id, requested);
        if self.rng.chance(20) {
            return;
        }
        self.story.push(format!("{id} {requested:?}: {response:?}"));
        if let FollowerResponse::Diverges { epoch, end } = response {
            // `AbstractFetcherThread.getOffsetTruncationState`.
            let end = usize::try_from(end).unwrap();
            let end = match end_of(&log, epoch.0) {
                None => end,
                Some((floor, ours)) if floor == epoch.0 => ours.min(end),
                Some((_, ours)) => ours,
            };
            self.truncate(id, end.min(log.len()));
        }
    }

    fn tick(&mut self, stormy: bool) {
        let beats = self
            .process
            .as_ref()
            .is_some_and(|process| !process.is_fenced);
        self.silent = if beats {
            0
        } else {
            self.silent.saturating_add(1)
        };
        if self.silent == SESSION {
            self.controller.goes_away(US);
        }
        match self.rng.below(10) {
            0..4 => self.work(stormy),
            4..9 => {
                let id = REAL[self.rng.below(3) as usize];
                self.fetch(id);
            }
            _ if stormy => {
                let id = REAL[self.rng.below(3) as usize];
                let dead = self.controller.away.iter().find(|id| **id != US).copied();
                let isr = &self.controller.view.isr;
                let is_whole = REAL.iter().all(|id| isr.contains(id));
                match dead {
                    Some(dead) => self.controller.comes_back(dead),
                    // The next one dies when all others are well.
                    None if is_whole && self.rng.chance(30) => {
                        self.story.push(format!("{id} dies"));
                        self.controller.goes_away(id);
                    }
                    None if self.rng.chance(40) => {
                        self.story.push("truemirror is killed".to_owned());
                        self.process = None;
                    }
                    None => {}
                }
            }
            _ => {
                let dead = self.controller.away.iter().find(|id| **id != US).copied();
                if let Some(dead) = dead {
                    self.controller.comes_back(dead);
                }
            }
        }
        self.shown.push_front(self.controller.view.clone());
        self.shown.truncate(4);
        for log in &self.logs {
            assert!(log.len() >= self.cut, "{}", self.story.join("\n"));
        }
        let isr = &self.controller.view.isr;
        assert!(isr != &[US], "{}", self.story.join("\n"));
    }
}

#[test]
fn every_takeover_ends_with_the_real_brokers_and_nothing_else_is_lost() {
    for seed in 0..SCHEDULES {
        let mut world = World::new(seed);
        for _ in 0..STORMY {
            world.tick(true);
        }
        let settles = (0..CALM).any(|_| {
            world.tick(false);
            world.is_settled()
        });
        assert!(
            settles,
            "seed {seed}, cut at {}: {:?} {:?}\n{}",
            world.cut,
            world.controller,
            world.logs,
            world.story.join("\n")
        );
    }
}
