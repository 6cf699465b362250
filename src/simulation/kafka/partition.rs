//! The replicas, ISR and leader of a partition in the in-memory Kafka cluster, following the rules
//! of Kafka's controller.
//!
//! The replicas on real brokers are always identical to their leader's, so a partition stores only
//! one log. The exception is while the guest leads the partition: then each follower has its own
//! log.

use std::collections::BTreeMap;

use tokio::time::Instant;
use truemirror_domain::types::LeaderEpoch;

use super::log::Log;

pub(super) const NO_LEADER: i32 = -1;

/// The facts of the cluster that an election needs.
#[derive(Clone, Debug)]
pub(super) struct Electorate {
    /// The brokers that are not fenced, the guest included.
    pub(super) live: Vec<i32>,
    pub(super) loses_unreplicated: bool,
}

#[derive(Debug)]
pub(crate) struct Partition {
    /// The log of the last real leader.
    pub(crate) log: Log,
    /// The logs of the other real brokers since the election of the guest.
    other_logs: BTreeMap<i32, Log>,
    pub(crate) leader: i32,
    pub(crate) epoch: LeaderEpoch,
    /// The replicas on real brokers.
    pub(super) real: Vec<i32>,
    pub(crate) replicas: Vec<i32>,
    pub(super) isr: Vec<i32>,
    /// The broker whose replica is offline, although the broker itself may be alive.
    failed_disk: Option<i32>,
    /// The replicas before and after a pending reassignment.
    pub(super) reassignment: Option<(Vec<i32>, Vec<i32>)>,
    /// The number of Fetch responses for which the partition was read.
    pub(crate) fetches: u64,
}

impl Partition {
    pub(super) fn new(replicas: Vec<i32>, electorate: &Electorate) -> Self {
        let mut partition = Self {
            log: Log::default(),
            fetches: 0,
            other_logs: BTreeMap::new(),
            leader: NO_LEADER,
            epoch: LeaderEpoch::NONE,
            real: replicas.clone(),
            isr: replicas.clone(),
            replicas,
            failed_disk: None,
            reassignment: None,
        };
        partition.settle(electorate);
        partition
    }

    pub(super) fn log_at(&mut self, broker: i32) -> &mut Log {
        self.other_logs.get_mut(&broker).unwrap_or(&mut self.log)
    }

    pub(super) fn has_real_leader(&self) -> bool {
        self.real.contains(&self.leader)
    }

    pub(crate) fn is_led_by_guest(&self) -> bool {
        self.leader != NO_LEADER && !self.has_real_leader()
    }

    pub(super) fn elect(&mut self, leader: i32, electorate: &Electorate) {
        let former = std::mem::replace(&mut self.leader, leader);
        self.epoch.0 += 1;
        self.log.change_leader(electorate.loses_unreplicated);

        if self.has_real_leader() {
            if let Some(own) = std::mem::take(&mut self.other_logs).remove(&leader) {
                self.log = own;
            }
            self.log.begin_epoch(self.epoch);
        } else if self.is_led_by_guest() && self.real.contains(&former) {
            let others = self.real.iter().filter(|id| **id != former);
            self.other_logs = others.map(|id| (*id, self.log.clone())).collect();
        }
    }

    /// Elects the next real broker in the ISR. If there is no other, the same broker leads in a new
    /// epoch.
    pub(super) fn elect_other(&mut self, electorate: &Electorate) {
        if self.has_real_leader() {
            let ring = self
                .real
                .iter()
                .cycle()
                .skip_while(|id| **id != self.leader);
            let next = ring.skip(1).find(|id| self.isr.contains(id));
            let next = *next.unwrap();

            // A broker never truncates while it leads. So to lose its unreplicated records, it is
            // deposed first, in an epoch of its own.
            if next == self.leader && electorate.loses_unreplicated {
                self.lose_leader();
            }
            self.elect(next, electorate);
        }
    }

    /// Runs an unclean election: if the partition has no leader, the first live replica becomes it.
    pub(super) fn elect_unclean(&mut self, electorate: &Electorate) {
        let first_live = self.replicas.iter().find(|id| electorate.live.contains(id));
        if let Some(id) = first_live
            && self.leader == NO_LEADER
        {
            assert!(
                !self.isr.iter().any(|id| self.real.contains(id)),
                "an unclean election passes over a broker that was in sync"
            );
            self.isr = vec![*id];
            self.settle(electorate);
        }
    }

    /// Takes the partition offline. It stays so until a broker starts or stops.
    pub(crate) fn lose_leader(&mut self) {
        self.leader = NO_LEADER;
        self.epoch.0 += 1;
    }

    /// Takes the replica of `broker` offline, unless no other real broker could lead. The high
    /// watermark stays where it is until something recomputes it after `held_until`.
    pub(super) fn fail_disk(&mut self, broker: i32, held_until: Instant, electorate: &Electorate) {
        let is_ordinary = self.has_real_leader() && self.replicas.len() == self.real.len();
        let has_successor = self.isr.len() > 1 && self.isr.contains(&broker);
        if !is_ordinary || !has_successor || self.failed_disk.is_some() {
            return;
        }

        // A new leader has fetched the whole log, but has not learned that it is replicated.
        let high_watermark = self.log.high_watermark();
        self.failed_disk = Some(broker);
        self.settle(&Electorate {
            loses_unreplicated: false,
            ..electorate.clone()
        });
        self.log.hold_watermark(high_watermark, held_until);
    }

    pub(super) fn replace_disk(&mut self) {
        self.failed_disk = None;
        self.log.release_watermark();
    }

    /// Lowers the replication factor by one, as an administrator would.
    pub(crate) fn lose_follower(&mut self) {
        let follower = *self.real.iter().find(|id| **id != self.leader).unwrap();
        for brokers in [&mut self.real, &mut self.replicas, &mut self.isr] {
            brokers.retain(|id| *id != follower);
        }
    }

    pub(crate) fn serving_replicas(&self) -> usize {
        if self.has_real_leader() {
            self.isr.len()
        } else {
            0
        }
    }

    /// Simulates an unclean election in which the new leader lacks the offsets from `end` on.
    pub(crate) fn lose_tail(&mut self, end: i64) {
        for log in self.other_logs.values_mut().chain([&mut self.log]) {
            log.truncate(log.batch_end(end));
        }
        self.epoch.0 += 1;
        if self.has_real_leader() {
            self.log.begin_epoch(self.epoch);
        }
    }

    /// Starts a reassignment. Replicas that are being removed stay at the end of the list until it
    /// completes.
    pub(crate) fn reassign(&mut self, target: Vec<i32>) {
        let before = std::mem::replace(&mut self.replicas, target.clone());
        self.replicas
            .extend(before.iter().filter(|id| !target.contains(id)));
        if self.replicas != before {
            self.log.recompute_watermark();
        }
        self.reassignment = Some((before, target));
    }

    /// Shrinks and grows the ISR, completes a reassignment, and elects a leader if the partition
    /// needs it.
    pub(super) fn settle(&mut self, electorate: &Electorate) {
        let failed_disk = self.failed_disk;
        let is_live = |id: &i32| electorate.live.contains(id) && failed_disk != Some(*id);

        // As in Kafka's `PartitionReassignmentReplicas`, a reassignment completes once the new
        // replicas are in sync. If it lowers the replication factor, all remaining replicas must be
        // in sync.
        let complete = self.reassignment.take_if(|(before, target)| {
            let may_lag = |id| before.contains(id) && target.len() >= before.len();
            target.iter().all(|id| self.isr.contains(id) || may_lag(id))
        });
        if let Some((_, target)) = complete {
            self.replicas = target;
        }

        self.isr.retain(|id| self.replicas.contains(id));
        // The last replica in sync stays in the ISR.
        if self.isr.iter().any(is_live) {
            self.isr.retain(is_live);
        }

        let mut candidates = [self.leader].into_iter().chain(self.replicas.clone());
        let leader = candidates
            .find(|id| is_live(id) && self.isr.contains(id))
            .unwrap_or(NO_LEADER);
        if leader != self.leader {
            self.elect(leader, electorate);
        }

        // Brokers that have returned rejoin the ISR only under a real leader, not under the guest.
        let returned = self
            .real
            .iter()
            .find(|id| is_live(id) && !self.isr.contains(id));
        if let Some(id) = returned
            && self.has_real_leader()
        {
            self.isr.push(*id);
            self.settle(electorate);
        }
    }
}
