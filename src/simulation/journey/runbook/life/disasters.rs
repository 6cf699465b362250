//! The disasters in the long-running simulation of two clusters that mirror to each other: a
//! cluster fails, the network between the sites is partitioned, truemirror's state topic is lost,
//! or an operator makes the standby writable without truemirror. The next disaster can strike
//! before the mirrors have recovered.
//!
//! The *main* cluster is the one on which new topics are created.

use std::collections::BTreeMap;

use tokio::time::sleep;
use tracing::info;
use truemirror_cli::operate::OperateError;
use truemirror_domain::types::TopicPartition;

use super::retention::retention_ms;
use super::{Life, pause};
use crate::chance::{below, chance, millis_below, one_of};
use crate::journey::deployment::Outcome;
use crate::journey::runbook::{fence_acls, is_fence, restart};
use crate::journey::statements::{WAITING_STOP, has_stopped, left_read_only};
use crate::kafka::{APPLICATIONS, Configs};
use crate::network::{self, Cut};

impl Life<'_> {
    /// Kills the main cluster and fails over. The other cluster may fail too before the first one
    /// returns.
    pub(super) async fn lose_main_cluster(&mut self) {
        let mut dead = self.main;
        if chance(40) {
            self.grow_at_last_moment();
        }
        self.kill(dead).await;
        self.fail_over(1 - dead).await;

        if chance(40) {
            self.kill(1 - dead).await;
            self.revive(dead).await;
            self.fail_over(dead).await;
            dead = 1 - dead;
        }

        if chance(15) && self.has_one_side() {
            self.lose_state_topic(self.main);
        }
        // The brokers apply their retention before truemirror runs at that site again.
        if chance(50) {
            for name in Vec::from_iter(self.used.keys().copied()) {
                self.apply_retention(name, dead);
            }
        }
        self.revive(dead).await;
    }

    /// Adds a partition or a topic with a record to the main cluster just before it fails, so that
    /// no mirror sees them.
    fn grow_at_last_moment(&mut self) {
        let side = self.main;
        let cluster = &self.world.clusters[side];

        let partition = if chance(50) && self.used["t0"].side == side {
            let count = cluster.state().topics["t0"].partitions.len();
            cluster.change(|state| state.add_partitions_up_to("t0", count + 1));
            TopicPartition::new("t0", count.try_into().unwrap())
        } else {
            let name = format!("t-late{}", self.steps);
            cluster.change(|state| state.create_topic(&name, 1, Configs::new()));
            let partition = TopicPartition::new(&name, 0);
            self.stranded.insert(name);
            partition
        };
        self.produce(&partition, side);
    }

    /// Deletes the state topic of a cluster while no process runs at its site. truemirror thereby
    /// forgets which deny ACLs it has created there to keep producers off the standby.
    pub(super) fn lose_state_topic(&self, side: usize) {
        info!(side, "a cluster loses its state topic");
        self.world.mirrors[1 - side].borrow_mut().kill_all();
        self.world
            .delete_topic(&self.world.clusters[side], "__mirror_state");
        self.has_lost_state_topic.set(true);

        self.forgotten_fences.borrow_mut()[side].extend(fence_acls(&self.world.clusters[side]));
    }

    /// Removes the deny ACLs that truemirror has forgotten along with its state topic. It cannot
    /// tell them from those of an administrator, so `status` asks the operator to remove them.
    pub(super) fn remove_forgotten_fences(&self) {
        for (cluster, fences) in self.world.clusters.iter().zip(self.forgotten_fences.take()) {
            cluster.state().acls.retain(|rule| !fences.contains(rule));
        }
    }

    /// Partitions the network so that neither site reaches the other cluster. Meanwhile, operators
    /// fail over at either site.
    pub(super) async fn split_sites(&mut self) {
        let cut = one_of(&[Cut::Silent, Cut::Refused]);
        info!(?cut, "the sites are split");
        for mirror in &self.world.mirrors {
            let mirror = mirror.borrow();
            for host in mirror.hosts() {
                let paths = mirror
                    .source
                    .ports()
                    .into_iter()
                    .map(|port| ((host, port), cut));
                network::change(|cuts| cuts.extend(paths));
            }
        }

        for _ in 0..=below(2) {
            pause().await;
            self.fail_over(below(2)).await;
        }

        if chance(50) {
            self.judge_sites("with split sites").await;
        }

        info!("the sites reach each other again");
        network::change(BTreeMap::clear);
    }

    /// Simulates the runbook's last resort: the active cluster is down, and no process runs at the
    /// standby's site. The operator makes the standby usable with Kafka's own tools, by removing
    /// truemirror's deny ACLs and topic config overrides.
    pub(super) async fn release_by_hand(&mut self) {
        let dead = self.main;
        let to = 1 - self.main;
        self.settle().await;
        // Give the processes time to read from the state topic that the last config overrides were
        // applied.
        sleep(millis_below(1_000) + super::super::POLL_PAUSE * 4).await;
        self.settle().await;

        self.kill(dead).await;
        let beside = &self.world.mirrors[dead];
        beside.borrow_mut().is_installed = false;
        beside.borrow_mut().kill_all();
        pause().await;

        info!(to, "an operator releases the copies by hand");
        self.world.clusters[to].change(|state| {
            state.acls.retain(|rule| !is_fence(rule));
            for name in self.used.keys() {
                state.topics.get_mut(*name).unwrap().configs = Configs::new();
            }
        });
        self.main = to;
        self.move_applications(to);

        beside.borrow_mut().is_installed = true;
        pause().await;
        self.revive(dead).await;
        self.settle().await;
    }

    pub(super) async fn kill(&self, side: usize) {
        info!(side, "a cluster goes down");
        self.world.clusters[side].kill().await;
        pause().await;
    }

    /// Restarts a cluster. The processes at its site may have kept running, in which case they
    /// still have their old view of the other site.
    pub(super) async fn revive(&self, side: usize) {
        if chance(60) {
            self.world.mirrors[1 - side].borrow_mut().kill_all();
        }
        restart(&self.world.clusters[side]).await;
        pause().await;
    }

    /// Fails over to cluster `to` and moves the applications there. The command must succeed,
    /// whatever that site knows about the other one.
    pub(super) async fn fail_over(&mut self, to: usize) {
        let judge = self.judge(1 - to, "at a failover");
        let before = judge.before();
        let words = format!("failover {WAITING_STOP}");
        let has_ended = |outcome: &Outcome| {
            has_stopped(outcome) || matches!(outcome.result, Err(OperateError::NoTopic { .. }))
        };
        let outcome = self
            .operator
            .repeat_command(&self.world.mirrors[1 - to], &words, has_ended)
            .await;

        // A rebuilt cluster may have no topic yet. The applications then stay where they are.
        if !has_stopped(&outcome) {
            let state = self.world.clusters[to].state();
            let has_topic = self
                .used
                .keys()
                .any(|name| state.topics.contains_key(*name));
            return assert!(!has_topic, "a failover finds no topic");
        }

        // A repeated `failover` only repeats the report of the first one, so the report is checked
        // only if applications are really moving.
        if self.has_applications_at(1 - to) {
            Box::pin(judge.judge_stop(before, &outcome)).await;
        }

        for topic in left_read_only(&outcome) {
            if self.used.contains_key(topic) {
                let words = format!("failover --topics {topic} --yes --json");
                self.operator
                    .repeat_command(&self.world.mirrors[1 - to], &words, has_stopped)
                    .await;
            }
        }

        self.main = to;
        self.move_applications(to);
        pause().await;
        self.check();
    }

    /// Moves all applications to cluster `to`. They create the topics that it lacks, and may write
    /// at once.
    fn move_applications(&mut self, to: usize) {
        let cluster = &self.world.clusters[to];
        for (name, used) in &mut self.used {
            let is_copy = cluster.state().topics.contains_key(*name);
            assert!(
                !is_copy || !cluster.state().denies_write(name, APPLICATIONS),
                "{name} is not writable after a failover"
            );

            cluster.change(|state| state.create_topic(name, 1, Configs::new()));
            used.take(cluster, name, to);
            // The mirror may not have seen the topic's configs before the disaster.
            used.retention_ms = retention_ms(cluster, name);
            // The last ACL changes may not have been synced.
            used.read_acls.clear();
        }

        for name in self.used.keys() {
            if chance(70) && !cluster.state().denies_write(name, APPLICATIONS) {
                self.write(name, to);
            }
        }
    }
}
