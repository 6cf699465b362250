//! A long-running simulation of everyday operation with a pair. Between switches, administrators,
//! deployment tools and forgotten jobs make random changes on both clusters. The operator follows
//! only the remedies of `status`. A `side` is the index of a cluster.
//!
//! [`Life::check`] asserts the invariant. No action or remedy of truemirror makes an acknowledged
//! record disappear, unless truemirror has saved it to a rescue topic, or the active cluster's own
//! retention has removed it. And no record is ever removed from the cluster that the applications
//! use.

mod disasters;
mod retention;
mod waiting_repairs;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::sleep;
use tracing::info;
use truemirror_domain::access::acls::{AclRule, Operation, Permission};
use truemirror_domain::topics::write_fence::denial;
use truemirror_domain::types::{TopicId, TopicPartition};

use super::Operator;
use super::remedies::{Attempts, READER_ACLS, Usage};
use crate::chance::{below, chance, millis_below, one_of};
use crate::journey::applications::{Numbers, numbers};
use crate::journey::judge::Judge;
use crate::journey::world::{Events, World};
use crate::kafka::{APPLICATIONS, Commit, Configs, Kafka};
use crate::network;

/// A topic that applications use.
struct Used {
    side: usize,
    id: TopicId,
    /// The records that the first partition had when the applications moved to its cluster, and the
    /// records that they have written since.
    records: RefCell<Numbers>,
    /// The Read ACLs of consumers, and whether each is currently granted.
    read_acls: BTreeMap<AclRule, bool>,
    /// The records of the first partition that the retention of a standby has removed, with their
    /// offsets. The other cluster must keep them.
    dropped: BTreeMap<u64, i64>,
    /// The retention that the applications rely on. A switch must not shorten it.
    retention_ms: u64,
    last_commit: Cell<Option<LastCommit>>,
}

/// The last offset that the consumer group of a topic has committed itself, as opposed to an offset
/// that truemirror has synced.
#[derive(Clone, Copy)]
struct LastCommit {
    side: usize,
    offset: i64,
}

impl Used {
    /// Notes that the applications now use the topic on this cluster.
    fn take(&mut self, cluster: &Kafka, name: &str, side: usize) {
        let state = cluster.state();
        let topic = &state.topics[name];
        self.side = side;
        self.id = topic.id;
        self.records = numbers(&topic.partitions[0].log).into();
    }
}

/// The state of one run of the simulation.
struct Life<'w> {
    operator: Operator<'w>,
    world: &'w World,
    used: BTreeMap<&'static str, Used>,
    /// Topics that were created just before their cluster died and were never mirrored. The
    /// applications still need their records.
    stranded: BTreeSet<String>,
    /// For each cluster, the deny ACLs that truemirror created there and has forgotten because its
    /// state topic was deleted.
    forgotten_fences: RefCell<[Vec<AclRule>; 2]>,
    /// truemirror can then no longer tell which cluster has the newer offsets of a group.
    has_lost_state_topic: Cell<bool>,
    /// The cluster on which new topics are created. It is the one where all topics are active. If
    /// they are split between the clusters, it is the target of the last command that moved all
    /// topics.
    main: usize,
    steps: usize,
    /// The network paths of the processes can fail.
    has_network: bool,
    /// The remedies that the operator has followed in this step.
    attempts: Attempts,
}

/// Starts both mirrors, and waits until they mirror the first topic.
async fn begin(world: &World) -> Life<'_> {
    let has_network = chance(30);
    if has_network {
        network::start();
    }
    // If each cluster's processes have their own configuration file, neither file says which
    // cluster is active at the first start. truemirror then decides by which cluster has records,
    // so the first record is written before the processes start.
    let has_one_file = chance(50);
    let keep_deleted = chance(50).then_some(Duration::from_secs(20));
    for mirror in &world.mirrors {
        let mut mirror = mirror.borrow_mut();

        mirror.acls.get_or_insert(READER_ACLS);
        mirror.keep_deleted = keep_deleted;
        mirror.is_installed = has_one_file;
        mirror.first_active = has_one_file.then(|| world.clusters[0].bootstrap_servers().remove(0));
        let policy = one_of(&["recreate", "recreate", "truncate", "truncate", "fail"]);
        mirror.configure(|settings| settings.on_divergence = policy);
    }

    let mut life = Life {
        operator: Operator::new(world),
        world,
        used: BTreeMap::new(),
        stranded: BTreeSet::new(),
        forgotten_fences: RefCell::default(),
        has_lost_state_topic: Cell::new(false),
        main: 0,
        steps: 0,
        has_network,
        attempts: Attempts::default(),
    };

    life.create("t0").await;
    life.write("t0", 0);
    for mirror in &world.mirrors {
        mirror.borrow_mut().is_installed = true;
    }
    life.settle().await;
    life
}

pub(in crate::journey) async fn live(world: &World) {
    let mut life = begin(world).await;
    world
        .events
        .set(one_of(&[Events::None, Events::None, Events::Kills]));
    for _ in 0..12 {
        Box::pin(life.step()).await;
        pause().await;
        life.check();
        // The checks take time, in which the mirrors can catch up. They are skipped at random,
        // because the next step must also work without that time.
        if chance(60) {
            life.judge_sites("after a step").await;
        }
    }

    life.switch(None, 1 - life.main).await;
    life.settle().await;
}

/// A cluster loses its state topic and later fails. Its retention deletes records while the other
/// cluster is active, and then it becomes active again. The other cluster must keep those records.
pub(in crate::journey) async fn expire_without_state(world: &World) {
    let mut life = begin(world).await;
    for side in [1, 0] {
        life.switch(None, side).await;
        life.settle().await;
    }

    life.kill(0).await;
    life.fail_over(1).await;
    life.lose_state_topic(1);
    life.revive(0).await;
    pause().await;

    life.kill(1).await;
    life.fail_over(0).await;
    life.apply_retention_up_to("t0", 1, |_, end| end);
    life.revive(1).await;
    pause().await;

    life.kill(0).await;
    life.fail_over(1).await;
    life.revive(0).await;
    life.settle().await;
    life.check();
}

async fn pause() {
    sleep(millis_below(one_of(&[10, 1_000, 8_000]))).await;
}

/// Picks the clusters on which an administrator makes a change: only the active cluster, or both in
/// any order.
fn sides(active: usize) -> Vec<usize> {
    one_of(&[vec![active], vec![0, 1], vec![1, 0]])
}

impl<'w> Life<'w> {
    /// Returns a `Judge`, which checks that the commands tell the truth about the mirror whose
    /// source is `side`.
    fn judge(&self, side: usize, step: &'static str) -> Judge<'w> {
        let mirror = &self.world.mirrors[side];
        let include = mirror.borrow().settings().include;
        let is_selected = |name: &str| include == "t.*" || include == name;
        let in_use = self
            .used
            .iter()
            .filter(|(name, used)| used.side == side && is_selected(name));

        let mut judge = self.operator.judge(mirror, step);
        judge.duty.topics = Some(in_use.map(|(name, _)| (*name).into()).collect());
        judge
    }

    fn has_applications_at(&self, side: usize) -> bool {
        self.used.values().any(|used| used.side == side)
    }

    /// Checks what the commands print about each mirror whose source is in use.
    async fn judge_sites(&self, step: &'static str) {
        for side in [0, 1] {
            if self.has_applications_at(side) {
                Box::pin(self.judge(side, step).hear()).await;
            }
        }
    }

    /// Narrows the topic selection of one mirror for a while, so that the two directions select
    /// different topics. No remedy may need a topic that its mirror does not select.
    async fn narrow_selection(&self) {
        let mirror = &self.world.mirrors[below(2)];
        mirror
            .borrow_mut()
            .configure(|settings| settings.include = "t0");
        pause().await;
        self.judge_sites("with different selections").await;
        mirror
            .borrow_mut()
            .configure(|settings| settings.include = "t.*");
        sleep(super::POLL_PAUSE).await;
    }

    async fn step(&mut self) {
        self.steps += 1;
        self.attempts = Attempts::default();
        if chance(5) {
            Box::pin(self.narrow_selection()).await;
        }

        let name = one_of(&["t0", "t1", "t1", "t2"]);
        let Some(side) = self.used.get(name).map(|used| used.side) else {
            return self.create(name).await;
        };

        let cluster = &self.world.clusters[side];
        let has_one_side = self.has_one_side();
        match below(24) {
            0..3 if name != "t0" => {
                self.used.remove(name);
                self.give_up_records_of(name);
                self.follow_applications();
                for side in sides(side) {
                    info!(side, name, "an administrator deletes a topic");
                    self.world.delete_topic(&self.world.clusters[side], name);
                    pause().await;
                }
            }
            3 => {
                let count = cluster.state().topics[name].partitions.len() + 1;
                for side in sides(side) {
                    info!(side, name, count, "an administrator adds a partition");
                    self.world.clusters[side].change(|state| {
                        state
                            .topics
                            .contains_key(name)
                            .then(|| state.add_partitions_up_to(name, count))
                    });
                    pause().await;
                }
            }
            4 | 5 => self.toggle_read_acl(name),
            6 => {
                info!(side, name, "an administrator deletes a group");
                cluster.state().groups.remove(name);
            }
            7 | 16 => self.switch(Some(name), 1 - side).await,
            8 | 9 => self.switch(None, 1 - self.main).await,
            10 => {
                for _ in 0..=below(3) {
                    self.write(name, 1 - side);
                    pause().await;
                }
            }
            11 if chance(40) && has_one_side => self.rebuild(1 - self.main).await,
            12 => self.settle().await,
            13 => Box::pin(self.lose_main_cluster()).await,
            14 if self.has_network => Box::pin(self.split_sites()).await,
            15 if chance(40) && has_one_side => Box::pin(self.release_by_hand()).await,
            17 | 18 => self.apply_retention(name, one_of(&[0, 1])),
            19 if chance(50) && has_one_side => {
                self.settle().await;
                self.lose_state_topic(self.main);
            }
            20 => Box::pin(self.outlive_retention_of_active_cluster(name)).await,
            21 if has_one_side => Box::pin(self.outlive_retention_of_standby(name)).await,
            _ => self.write_when_allowed(name, side).await,
        }
    }

    /// True if all topics are active on the main cluster.
    fn has_one_side(&self) -> bool {
        self.used.values().all(|used| used.side == self.main)
    }

    /// Makes the other cluster `main` if no application is left on this one, so that new topics are
    /// created where the applications are.
    fn follow_applications(&mut self) {
        if !self.has_applications_at(self.main) {
            self.main = 1 - self.main;
        }
    }

    /// Marks the records of a topic as no longer needed on either cluster, because an administrator
    /// deletes the topic on purpose.
    fn give_up_records_of(&self, name: &str) {
        for cluster in &self.world.clusters {
            let state = cluster.state();
            let partitions = state
                .topics
                .get(name)
                .into_iter()
                .flat_map(|topic| &topic.partitions);
            let records = partitions.flat_map(|partition| numbers(&partition.log));
            self.world.applications.borrow_mut().expire(records);
        }
    }

    async fn create(&mut self, name: &'static str) {
        let side = self.main;
        let clusters = &self.world.clusters;
        if clusters[side].state().topics.contains_key(name) {
            return;
        }

        for side in sides(side) {
            pause().await;
            info!(side, name, "an administrator creates a topic");
            clusters[side].change(|state| state.create_topic(name, 1, Configs::new()));
        }

        let id = clusters[side].state().topics[name].id;
        self.used.insert(
            name,
            Used {
                side,
                id,
                records: RefCell::default(),
                read_acls: BTreeMap::new(),
                dropped: BTreeMap::new(),
                retention_ms: retention::retention_ms(&clusters[side], name),
                last_commit: Cell::default(),
            },
        );

        if chance(60) {
            self.await_writable(name, side).await;
            if chance(25) {
                info!(side, name, "the topic is old");
                clusters[side].change(|state| {
                    let stored = state.partition(name, 0).unwrap();
                    stored.log.truncate_fully_and_start_at(one_of(&[3, 700]));
                    // A leader keeps its current epoch, even if it deletes all records.
                    stored.log.begin_epoch(stored.epoch);
                });
            }
            self.write(name, side);
        }
    }

    /// Waits until a new topic is writable, without any help from the operator. The deny ACLs of a
    /// deleted topic of the same name stay until truemirror has seen the deletion.
    async fn await_writable(&self, name: &str, side: usize) {
        let is_denied = || {
            self.world.clusters[side]
                .state()
                .denies_write(name, APPLICATIONS)
        };
        self.operator
            .repeat_until_ok(async || {
                if is_denied() {
                    return Err(format!("a new topic is not writable: {name}"));
                }
                Ok(())
            })
            .await;
    }

    async fn write_when_allowed(&self, name: &str, side: usize) {
        if self.used[name].records.borrow().is_empty() {
            self.await_writable(name, side).await;
        }
        self.write(name, side);
    }

    /// Writes a record. Only the standby may deny the write. On the active cluster, the group named
    /// after the topic reads the record.
    fn write(&self, name: &str, side: usize) {
        let cluster = &self.world.clusters[side];
        let partition = TopicPartition::new(name, 0);
        let is_active = self.used[name].side == side;
        if cluster.state().denies_write(name, APPLICATIONS) {
            assert!(!is_active, "a fence locks the applications of {name} out");
            return;
        }

        let written = self.produce(&partition, side);
        if is_active {
            let offset = cluster.state().partition(name, 0).unwrap().log.end();
            let used = &self.used[name];
            used.records.borrow_mut().extend(written);
            used.last_commit.set(Some(LastCommit { side, offset }));
            cluster.state().group(name).offsets.insert(
                partition,
                Commit {
                    offset,
                    ..Commit::default()
                },
            );
        }
    }

    /// Appends a record, and returns its number. It must survive only if the mirror has
    /// `rescue = true`. Otherwise, truemirror may discard it when it repairs a diverged topic.
    fn produce(&self, partition: &TopicPartition, side: usize) -> Option<u64> {
        info!(side, %partition, "a producer writes");
        let mut applications = self.world.applications.borrow_mut();
        let written = applications.write_as_forgotten(&self.world.clusters[side], partition, false);
        if self.world.mirrors[side].borrow().settings().rescue {
            applications.acknowledge(written);
        }
        written
    }

    fn toggle_read_acl(&mut self, name: &str) {
        let used = self.used.get_mut(name).unwrap();
        let acls = &mut self.world.clusters[used.side].state().acls;
        let granted = used
            .read_acls
            .iter()
            .find(|(_, has)| **has)
            .map(|(rule, _)| rule.clone());

        let rule = granted.unwrap_or_else(|| AclRule {
            operation: Operation::Read,
            permission: Permission::Allow,
            ..denial(&name.into(), &format!("User:reader{}", self.steps).into())
        });

        let has = !acls.remove(&rule) && acls.insert(rule.clone());
        info!(used.side, %rule, has, "an administrator changes a right");
        used.read_acls.insert(rule, has);
    }

    async fn rebuild(&mut self, side: usize) {
        let cluster = &self.world.clusters[side];
        cluster.kill().await;
        let cluster_id = format!("{}{}", cluster.state().name, self.steps);
        self.world.rebuild(cluster, cluster_id);
        self.world.mirrors[1 - side].borrow_mut().kill_all();
        cluster.start();
    }

    async fn follow_remedies(&self) -> Result<(), String> {
        let usage = |name: &str| match self.used.get(name) {
            Some(used) => Usage::At(used.side),
            None if self.stranded.contains(name) => Usage::Stranded,
            None => Usage::Deleted,
        };
        let outcome = self.operator.follow_remedies(&self.attempts, usage).await;
        self.check();
        if let Err(findings) = &outcome {
            if findings.contains("remove any deny ACL, and ") {
                self.remove_forgotten_fences();
            }
            if self.has_lost_state_topic.get() {
                self.operator.run_printed_rewind(findings);
            }
            sleep(super::POLL_PAUSE * 3).await;
        }
        outcome
    }

    /// Follows the remedies until `status` reports that no action is needed.
    async fn settle(&self) {
        self.operator
            .repeat_until_ok(async || self.follow_remedies().await)
            .await;
    }

    /// Switches one topic or all topics to cluster `to`. Exit code 0 must mean that their
    /// applications can continue there.
    async fn switch(&mut self, only: Option<&str>, to: usize) {
        let is_moved =
            |name: &str, used: &Used| used.side != to && only.is_none_or(|only| only == name);
        let words = format!(
            "switch --yes --timeout 20s {}{}",
            only.map_or_else(|| "--all".to_owned(), |name| format!("--topics {name}")),
            one_of(&["", "", " --fence", " --fence=false"])
        );

        let judge = self.judge(1 - to, "at a switch");
        let mut readiness = None;
        if self.has_applications_at(1 - to) && chance(50) {
            readiness = Some(Box::pin(judge.hear_before(&words)).await);
        }

        self.operator
            .repeat_until_ok(async || {
                let running = self.world.mirrors[1 - to].borrow().command(&words);
                let outcome = running.await;
                if let Some(readiness) = readiness.take() {
                    judge.judge_switch(&readiness, &outcome);
                }
                match outcome {
                    outcome if outcome.is_done() => Ok(()),
                    outcome => {
                        let followed = self.follow_remedies().await;
                        Err(format!("a switch fails: {followed:?} {outcome:?}"))
                    }
                }
            })
            .await;

        let moved = self
            .used
            .iter_mut()
            .filter(|(name, used)| is_moved(name, used));
        for (name, used) in moved {
            let [mut old, mut new] = [1 - to, to].map(|side| self.world.clusters[side].state());
            let dropped: Numbers = used.dropped.keys().copied().collect();
            let [before, after] = [&old, &new].map(|state| {
                let partitions = state.topics.get(*name)?.partitions.iter();
                let records = partitions.map(|partition| &numbers(&partition.log) - &dropped);
                Some(Vec::from_iter(records))
            });
            assert_eq!(before, after, "a switch leaves records of {name} behind");

            // A committed offset below the log start offset counts as the log start offset.
            let start = new.topics[*name].partitions[0].log.start();
            let [before, after] = [&mut old, &mut new].map(|state| {
                state
                    .group(name)
                    .offsets
                    .get(&TopicPartition::new(name, 0))
                    .map(|commit| commit.offset.max(start))
            });

            // A group that has last worked on the new cluster keeps the progress that it made there.
            let own_progress = used.last_commit.get().filter(|last| last.side == to);
            let highest = before.max(own_progress.map(|last| last.offset));
            assert!(
                before.is_none() || (before..=highest).contains(&after),
                "a switch leaves the commit of {name} behind: {before:?} has become {after:?}"
            );
            assert!(
                !new.denies_write(name, APPLICATIONS),
                "{name} is not writable after a switch"
            );

            drop((old, new));
            used.take(&self.world.clusters[to], name, to);
        }

        if only.is_none() {
            self.main = to;
        }
        self.follow_applications();
        self.check();
    }

    fn check(&self) {
        self.operator.assert_nothing_is_lost();
        for (name, used) in &self.used {
            let state = self.world.clusters[used.side].state();
            assert_eq!(
                state.topics.get(*name).map(|topic| topic.id),
                Some(used.id),
                "{name} is in use, and was deleted"
            );

            let removed =
                &*used.records.borrow() - &numbers(&state.topics[*name].partitions[0].log);
            assert!(
                removed.is_empty(),
                "{name} is in use, and has lost records: {removed:?}"
            );

            for (rule, has) in &used.read_acls {
                assert_eq!(
                    state.acls.contains(rule),
                    *has,
                    "a right has changed by itself: {rule}"
                );
            }
        }
    }
}
