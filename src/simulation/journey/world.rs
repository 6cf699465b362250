//! The environment of a journey: its clusters, mirrors and applications, and the random events that
//! can hit them at any moment, such as kills, retention and compaction. `runbook` has the
//! operator's actions.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::sleep;
use tracing::info;
use truemirror_domain::state_topic::route::of_mirror;
use truemirror_domain::topics::rescue::is_rescue_topic;
use truemirror_domain::types::{ProducerEpoch, TopicPartition};
use truemirror_wire::records::Record;

use super::Kind;
use super::applications::{Applications, Numbers, number, numbers};
use super::deployment::{Deployment, STATE_PARTITIONS, Settings};
use super::shared_clusters::SharedClusters;
use super::story::Story;
use crate::chance::{below, chance, millis_below, offset_between, one_of};
use crate::kafka::log::Log;
use crate::kafka::{Cleaner, Configs, Kafka, State};

/// Each cluster picks its number of brokers at random from these.
const BROKERS: [i32; 5] = [1, 1, 1, 2, 3];

/// Phrases in the story that mark events which can make a command fail.
const DISTURBANCES: [&str; 6] = [
    "a process is killed",
    "goes down",
    "a disk fails",
    "other brokers lead",
    "a path is cut",
    // A process notices a broken network path a few seconds later.
    "this process cannot reach",
];

/// The events that may happen now, besides the work of the applications.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Events {
    /// No events happen, and the applications pause too.
    None,
    /// Kills of truemirror and of single brokers, and elections. No records are removed.
    Kills,
    /// Like `Kills`, plus retention, compaction, new topics and partitions, and resets of groups.
    All,
}

/// A record that a cluster has lost with the end of its log, while a mirrored copy may still have
/// it.
#[derive(Debug)]
struct DroppedRecord {
    partition: TopicPartition,
    offset: i64,
    number: u64,
}

#[derive(Debug)]
pub(super) struct World {
    pub(super) clusters: Vec<Kafka>,
    /// A ring: each mirror copies the cluster with its index to the next cluster.
    pub(super) mirrors: Vec<RefCell<Deployment>>,
    /// Another team's mirror into the second cluster. Its processes join the same Kafka group as
    /// those of the first mirror, and store their state in the same topic.
    pub(super) neighbour: Option<RefCell<Deployment>>,
    pub(super) applications: RefCell<Applications>,
    shared: RefCell<SharedClusters>,
    pub(super) events: Cell<Events>,
    /// The applications may add topics and partitions.
    pub(super) may_grow: Cell<bool>,
    pub(super) story: Story,
    /// The percentage of events that kill a process.
    kills: usize,
    /// The percentage of events that remove records.
    removals: usize,
    dropped: RefCell<Vec<DroppedRecord>>,
}

impl World {
    /// True if a mirror outside the pair under test may use up producer IDs on its clusters.
    pub(super) fn has_further_mirrors(&self) -> bool {
        self.clusters.len() > 2 || self.neighbour.is_some() || self.shared.borrow().has_pair()
    }

    /// Creates a world with random settings. Except for `WaysBack`, there are exactly two clusters,
    /// and their two mirrors are configured as each other's opposite direction.
    pub(super) fn new(story: Story, kind: Kind, seed: u64) -> Self {
        let has_pair = kind != Kind::WaysBack;
        let has_third_cluster = !has_pair && chance(20);
        let names = &["a", "b", "c"][..if has_third_cluster { 3 } else { 2 }];
        let clusters: Vec<Kafka> = (9_092..)
            .zip(names)
            .map(|(port, name)| Kafka::new(name, port, one_of(&BROKERS)))
            .collect();

        let clock_behind_ms = if chance(5) { 7_200_000 } else { 0 };
        let loss_percent = if chance(20) { 0.5 } else { 0.0 };
        let has_authorizer = if has_pair {
            chance(85) || [Kind::Life, Kind::LostState, Kind::Churn].contains(&kind)
        } else {
            seed % 3 == 1
        };
        for cluster in &clusters {
            let mut state = cluster.state();
            if has_authorizer {
                state.add_authorizer();
            }
            state.clock_behind_ms = clock_behind_ms;
            state.faults.lost_requests = loss_percent;
            state.faults.lost_responses = loss_percent;
            state.choose_random_defaults();
        }

        let mut settings = Settings {
            include: "t.*",
            on_divergence: one_of(&[
                "fail", "recreate", "recreate", "truncate", "truncate", "truncate",
            ]),
            rescue: chance(90),
            has_pair,
        };

        let ring = clusters.iter().zip(clusters.iter().cycle().skip(1));
        let mirrors = ring
            .zip((7_000..).step_by(10))
            .map(|((source, destination), port)| {
                RefCell::new(Deployment::new(source, destination, settings, port))
            });

        let neighbour = (!has_pair && chance(5)).then(|| {
            clusters[0].state().create_topic("u0", 2, Configs::new());
            let settings = Settings {
                include: "u.*",
                ..settings
            };
            let mut neighbour = Deployment::new(&clusters[0], &clusters[1], settings, 7_100);
            // Each mirror stores its state in one partition of the state topic, chosen by its name.
            // Mirrors of two deployments cannot share that partition, so find a name that maps to
            // another one.
            let mut names = (0..).map(|number| format!("team-{number}"));
            let is_apart = |name: &String| {
                of_mirror(name, STATE_PARTITIONS) != of_mirror(&neighbour.name, STATE_PARTITIONS)
            };
            neighbour.name = names.find(is_apart).unwrap();
            neighbour.is_installed = true;
            RefCell::new(neighbour)
        });

        let mirrors = Vec::from_iter(mirrors);
        let world = Self {
            neighbour,
            shared: RefCell::new(SharedClusters::new(&clusters, &mirrors, seed)),
            mirrors,
            applications: RefCell::new(Applications::new(clusters[0].clone())),
            clusters,
            // Events stay off until the operator has started the applications, because no topic
            // exists yet.
            events: Cell::new(Events::None),
            may_grow: Cell::new(true),
            story,
            kills: one_of(&[0, 1, 3]),
            removals: one_of(&[0, 4, 12]),
            dropped: RefCell::default(),
        };

        // A mirror reads the stored mirroring history of its own two clusters only. If records have
        // passed through a third cluster, and retention has made the logs begin at different
        // offsets, nothing proves that the logs belong together. The topic then counts as diverged,
        // so the runbook asks for an `on_divergence` policy that repairs it instead of failing.
        if names.len() > 2 && world.has_retention() && settings.on_divergence == "fail" {
            settings.on_divergence = "recreate";
            for mirror in &world.mirrors {
                mirror.borrow_mut().configure(|own| *own = settings);
            }
        }

        info!(
            clusters = names.len(),
            ?settings,
            clock_behind_ms,
            failing = loss_percent,
            world.kills,
            world.removals,
            "the journey begins"
        );
        world
    }

    /// Creates two clusters whose mirrors use `method` to fill offsets that have no record.
    /// `cleaner` is the state of the second cluster's log cleaner.
    pub(super) fn with_fills(
        story: Story,
        seed: u64,
        method: &'static str,
        cleaner: Cleaner,
    ) -> Self {
        let clusters = vec![
            Kafka::new("a", 9_092, one_of(&BROKERS)),
            Kafka::new("b", 9_093, one_of(&BROKERS)),
        ];

        let loss_percent = if chance(20) { 0.5 } else { 0.0 };
        for (cluster, cleaner) in clusters.iter().zip([Cleaner::On, cleaner]) {
            let mut state = cluster.state();
            state.add_cleaner(cleaner);
            state.choose_random_defaults();
            state.faults.lost_requests = loss_percent;
            state.faults.lost_responses = loss_percent;
        }

        let settings = Settings {
            include: "t.*",
            on_divergence: "fail",
            rescue: true,
            has_pair: false,
        };
        let mirrors = [(0, 1, 7_000), (1, 0, 7_010)].map(|(from, to, port)| {
            let mut mirror = Deployment::new(&clusters[from], &clusters[to], settings, port);
            mirror.fill_method = Some(method);
            RefCell::new(mirror)
        });

        let kills = one_of(&[0, 1, 3]);
        let removals = one_of(&[0, 0, 4]);
        info!(
            method,
            ?cleaner,
            failing = loss_percent,
            kills,
            removals,
            "the journey begins"
        );
        Self {
            neighbour: None,
            shared: RefCell::new(SharedClusters::new(&clusters, &mirrors, seed)),
            mirrors: mirrors.into(),
            applications: RefCell::new(Applications::new(clusters[0].clone())),
            clusters,
            events: Cell::new(Events::None),
            may_grow: Cell::new(true),
            story,
            kills,
            removals,
            dropped: RefCell::default(),
        }
    }

    pub(super) fn mirror_named(&self, name: &str) -> &RefCell<Deployment> {
        let mut mirrors = self.mirrors.iter().chain(&self.neighbour);
        let mirror = mirrors.find(|mirror| mirror.borrow().name == name);
        mirror.unwrap_or_else(|| panic!("a command names the unknown mirror {name}"))
    }

    /// True if a fault can have hit a command since the story had this length.
    pub(super) fn is_disturbed_since(&self, story_length: usize) -> bool {
        let story = self.story.since(story_length);
        let loses_requests = self.clusters[0].state().faults.lost_requests > 0.0;
        loses_requests || DISTURBANCES.iter().any(|event| story.contains(event))
    }

    pub(super) fn has_retention(&self) -> bool {
        self.removals > 0
    }

    /// True if a topic of any cluster has tiered storage.
    pub(super) fn has_uploads(&self) -> bool {
        self.clusters.iter().any(|cluster| {
            let state = cluster.state();
            let mut topics = state.topics.values();
            topics.any(|topic| topic.configs.contains_key("remote.storage.enable"))
        })
    }

    /// Generates random events forever.
    pub(super) async fn run_events(&self) {
        loop {
            for mirror in self.mirrors.iter().chain(&self.neighbour) {
                mirror.borrow_mut().supervise();
            }
            self.assert_bystander_is_unharmed();
            self.shared.borrow_mut().work();
            sleep(millis_below(300)).await;

            for cluster in &self.clusters {
                let topic = cluster.state().copied_into_use.clone();
                assert_eq!(topic, None, "a mirror copies into the active cluster");
            }

            let events = self.events.get();
            if events >= Events::Kills && chance(self.kills) {
                self.kill_in_the_middle().await;
            } else if events == Events::All && chance(self.removals) {
                self.remove_records();
            } else if events >= Events::Kills {
                self.let_applications_work(events);
            }
        }
    }

    /// Checks the bystander's law on the clusters, and for all that was printed or logged.
    fn assert_bystander_is_unharmed(&self) {
        let mut shared = self.shared.borrow_mut();
        for mirror in &self.mirrors {
            shared.check_printed(&mirror.borrow().printed.take());
        }
        shared.assert_unharmed(&self.story);
    }

    /// Ends a journey with a last check of the bystander's law, which includes the grants that
    /// `check` prints.
    pub(super) async fn end(&self) {
        self.assert_bystander_is_unharmed();
        if !self.clusters[0].state().has_authorizer {
            return;
        }

        // With several processes, `check` would try to reach their listeners on the real network.
        let mut deployments = self.mirrors.iter().chain(&self.neighbour);
        let can_check = deployments.all(|mirror| mirror.borrow().hosts().len() == 1);

        for mirror in &self.mirrors {
            let printing = mirror.borrow().grants();
            let script = Box::pin(printing).await;
            self.shared.borrow_mut().check_printed(&script);

            if can_check {
                let checking = mirror.borrow().check();
                let report = Box::pin(checking).await;
                self.shared.borrow_mut().check_printed(&report);
            }
        }
        self.assert_bystander_is_unharmed();
    }

    /// Runs the cleaners forever on the logs whose configs call for it.
    pub(super) async fn clean_logs(&self) {
        loop {
            sleep(millis_below(3_000)).await;
            let partitions = self.applications.borrow().partitions();
            for cluster in &self.clusters {
                for partition in &partitions {
                    if cluster.state().is_to_be_cleaned(partition) {
                        info!(cluster = cluster.state().name, %partition, "the cleaner works");
                        let young = cluster.state().young(&partition.topic);
                        self.shrink(cluster, partition, |log| log.clean(young));
                    }
                }
            }
        }
    }

    /// Applies `shrink`, a run of retention or of the log cleaner, to a log. The removed records do
    /// not count as lost, unless the topic's `min.compaction.lag.ms` guarantees them.
    pub(super) fn shrink(
        &self,
        cluster: &Kafka,
        partition: &TopicPartition,
        shrink: impl FnOnce(&mut Log),
    ) {
        let removed = cluster.change(|state| {
            let now_ms = state.now_ms();
            let stored = state.partition(&partition.topic, partition.partition);
            let log = &mut stored.unwrap().log;
            let before = numbers(log);
            let records = log.committed();
            shrink(log);
            self.applications
                .borrow()
                .assert_cleanable(partition, &records, log, now_ms);
            &before - &numbers(log)
        });
        self.applications.borrow_mut().expire(removed);
    }

    pub(super) fn let_applications_work(&self, events: Events) {
        let mut applications = self.applications.borrow_mut();
        let may_grow =
            events == Events::All && self.may_grow.get() && applications.partitions().len() < 6;
        match below(100) {
            _ if !applications.is_running() => {}
            0 if may_grow => applications.add_topic(),
            1 if may_grow => applications.add_partition(),
            2..6 => applications.reset_group(),
            6..35 => applications.consume(),
            _ => applications.write(),
        }
    }

    /// Kills a process between the effect of a request and its response, or after a second without
    /// such a request.
    async fn kill_in_the_middle(&self) {
        let mirror = &self.mirrors[below(self.mirrors.len())];
        let destination = mirror.borrow().destination.clone();
        let changes_at_kill = destination.state().changes + one_of(&[1, 2, 4, 8, 16]);
        let is_reached = |state: &mut State| (state.changes >= changes_at_kill).then_some(());
        destination
            .wait_for(Duration::from_secs(1), is_reached)
            .await;

        if self.events.get() >= Events::Kills {
            mirror
                .borrow_mut()
                .kill(millis_below(one_of(&[200, 4_000])));
        }
    }

    /// Lets retention, the log cleaner or the applications remove records of a random cluster, as
    /// far as the effective topic configs allow it.
    fn remove_records(&self) {
        let partition = one_of(&self.applications.borrow().partitions());
        let copies: Vec<Vec<Record>> = self
            .clusters
            .iter()
            .filter_map(|cluster| {
                let mut state = cluster.state();
                let stored = state.partition(&partition.topic, partition.partition);
                Some(stored.ok()?.log.committed())
            })
            .collect();

        let cluster = one_of(&self.clusters);
        let read_end = if chance(40) {
            self.applications
                .borrow_mut()
                .read_to_delete(&cluster, &partition)
        } else {
            None
        };

        let start_of = || {
            let mut state = cluster.state();
            let stored = state.partition(&partition.topic, partition.partition);
            stored.map_or(0, |stored| stored.log.start())
        };
        let start_before = start_of();
        let removed =
            cluster.change(|state| self.remove_from(state, &partition, read_end, &copies));
        let mut applications = self.applications.borrow_mut();
        applications.expire(removed.into_iter().flatten());

        // In a ring of three, a repair can replace the records that the next cluster has copied.
        // Once that cluster has deleted them, nothing shows the difference, and its log takes no
        // records below its start.
        if self.clusters.len() > 2 {
            let unreachable = applications.records_at(&partition, start_before..start_of());
            applications.expire(unreachable);
        }
    }

    /// Compacts one log, or deletes its first records, and returns the records that are gone. With
    /// `read_end`, the applications delete what they have read. `copies` are the records of the
    /// partition at all clusters.
    fn remove_from(
        &self,
        state: &mut State,
        partition: &TopicPartition,
        read_end: Option<i64>,
        copies: &[Vec<Record>],
    ) -> Option<Numbers> {
        let name = state.name;
        let topic = &*partition.topic;
        state.partition(topic, partition.partition).ok()?;

        let policy = state.config(topic, "cleanup.policy");
        let deletes = policy.contains("delete")
            && (read_end.is_some() || state.config(topic, "retention.ms") != "-1");
        let young = state.young(topic);
        let now_ms = state.now_ms();
        let compacts = policy.contains("compact") && (!deletes || chance(70));
        if compacts && !state.may_compact(topic, partition.partition) {
            return None;
        }

        let log = &mut state.partition(topic, partition.partition).ok()?.log;
        let mut before = numbers(log);
        let stable = log.last_stable();
        let end = one_of(&[stable, offset_between(log.start(), stable)]);
        if compacts {
            let end = end.min(log.end_before(young));
            let records = log.committed();
            info!(cluster = name, %partition, end, "the cleaner works");
            log.compact(end);
            self.applications
                .borrow()
                .assert_cleanable(partition, &records, log, now_ms);
            for copy in copies {
                before.extend(seemingly_cleaned(copy, log, end));
            }
        } else if deletes {
            let end = read_end.map_or(end, |read_end| read_end.min(stable));
            let by_applications = read_end.is_some();
            info!(cluster = name, %partition, end, by_applications, "records are deleted");
            log.expire(end);
        }

        let mut removed = &before - &numbers(log);
        for record in self.dropped.borrow().iter() {
            if record.partition == *partition && record.offset < log.start() {
                removed.insert(record.number);
            }
        }
        Some(removed)
    }

    /// Returns the committed records of all topics of all clusters.
    pub(super) fn records(&self) -> Numbers {
        let of_cluster = |cluster: &Kafka| {
            let state = cluster.state();
            let topics = state
                .topics
                .iter()
                .filter(|(name, _)| !name.starts_with("__") || is_rescue_topic(name));
            let partitions = topics.flat_map(|(_, topic)| &topic.partitions);
            partitions
                .flat_map(|partition| numbers(&partition.log))
                .collect::<Vec<_>>()
        };
        self.clusters.iter().flat_map(of_cluster).collect()
    }

    /// Moves the records of a random topic to tiered storage. Returns false if the topic does not
    /// allow it.
    pub(super) fn upload(&self, cluster: &Kafka) -> bool {
        let name = one_of(&self.applications.borrow().partitions()).topic;
        let mut state = cluster.state();
        if !state.topics.contains_key(&name) || state.config(&name, "cleanup.policy") != "delete" {
            return false;
        }

        info!(cluster = state.name, topic = %name, "a topic is uploaded");
        let topic = state.topics.get_mut(&name).unwrap();
        topic
            .configs
            .insert("remote.storage.enable".into(), "true".into());

        for partition in &mut topic.partitions {
            partition.log.uploaded_end = partition.log.last_stable();
        }
        true
    }

    /// Damages a cluster. Records that only this cluster had are not counted as lost by truemirror.
    fn damage(&self, cluster: &Kafka, damage: impl FnOnce(&mut State)) {
        let before = self.records();
        cluster.change(damage);
        self.applications
            .borrow_mut()
            .expire(&before - &self.records());
    }

    /// Makes a random partition lose the end of its log, or all of it. Its groups notice that by
    /// the leader epoch, and rewind to the new end.
    pub(super) fn lose_tail(&self, cluster: &Kafka) {
        let partition = one_of(&self.applications.borrow().partitions());

        let others = self
            .clusters
            .iter()
            .filter(|other| other.address() != cluster.address());
        let ends = others.map(|other| {
            let mut state = other.state();
            let stored = state.partition(&partition.topic, partition.partition);
            stored.map_or(0, |stored| stored.log.end())
        });
        let copied_end = ends.min().unwrap_or(0);

        self.damage(cluster, |state| {
            let name = state.name;
            let Ok(stored) = state.partition(&partition.topic, partition.partition) else {
                return;
            };

            stored.log.uploaded_end = 0;
            let before = stored.log.committed();
            let start = stored.log.start();
            let end = stored.log.end();
            stored.lose_tail(one_of(&[
                start,
                offset_between(start, end),
                (end - 3).max(start),
            ]));

            // Avoid a known limit of truemirror. If the source loses only the commit marker of a
            // transaction that is already mirrored, and the marker was beyond the end of the copy,
            // no fetch reveals the loss. So the records of such a transaction are removed too.
            while copied_end <= stored.log.end()
                && let Some(offset) = first_undone(&before, &stored.log)
            {
                stored.lose_tail(offset);
            }

            let end = stored.log.end();
            info!(cluster = name, %partition, end, "a log loses its tail");
            abort_open_transactions(state);

            let stored = state.partition(&partition.topic, partition.partition);
            let kept = numbers(&stored.unwrap().log);
            for record in &before {
                if let Some(number) = number(record)
                    && !kept.contains(&number)
                {
                    self.dropped.borrow_mut().push(DroppedRecord {
                        partition: partition.clone(),
                        offset: record.offset,
                        number,
                    });
                }
            }

            for group in state.groups.values_mut() {
                if let Some(commit) = group.offsets.get_mut(&partition) {
                    commit.offset = commit.offset.min(end);
                }
            }
        });
    }

    pub(super) fn delete_topic(&self, cluster: &Kafka, name: &str) {
        self.damage(cluster, |state| {
            state.delete_topic(name);
        });
    }

    /// Makes a cluster lose all topics and groups. It keeps its cluster id.
    pub(super) fn wipe(&self, cluster: &Kafka) {
        self.wipe_and(cluster, |_| {});
    }

    /// Replaces a cluster with a new one, which also has none of its ACLs.
    pub(super) fn rebuild(&self, cluster: &Kafka, cluster_id: String) {
        self.wipe_and(cluster, |state| {
            state.cluster_id = cluster_id;
            state.acls.clear();
            state.add_authorizer();
        });
    }

    fn wipe_and(&self, cluster: &Kafka, more: impl FnOnce(&mut State)) {
        self.assert_bystander_is_unharmed();
        let before = self.records();
        self.shared.borrow_mut().restore_after(cluster, |state| {
            info!(cluster = state.name, "a cluster loses all of its data");
            state.topics.clear();
            state.groups.clear();
            more(state);
        });
        self.applications
            .borrow_mut()
            .expire(&before - &self.records());
    }
}

/// Returns the records that only `copy` has, if `log` has no record at any of their offsets and was
/// compacted up to `end` beyond them. No comparison of the logs can tell these records from ones
/// that the log cleaner has removed. Otherwise returns nothing.
fn seemingly_cleaned(copy: &[Record], log: &Log, end: i64) -> Numbers {
    let kept = log.committed();
    let kept: BTreeMap<_, _> = kept
        .iter()
        .map(|record| (record.offset, number(record)))
        .collect();
    let only_in_copy = copy.iter().filter(|record| {
        record.offset >= log.start() && kept.get(&record.offset) != Some(&number(record))
    });

    let is_in_hole = |record: &Record| record.offset < end && !kept.contains_key(&record.offset);
    if only_in_copy.clone().all(is_in_hole) {
        only_in_copy.filter_map(number).collect()
    } else {
        Numbers::new()
    }
}

/// Returns the offset of the first record that was committed `before`, and whose transaction is
/// open again in `log`.
fn first_undone(before: &[Record], log: &Log) -> Option<i64> {
    let kept = numbers(log);
    let mut left = before
        .iter()
        .filter(|record| (log.start()..log.end()).contains(&record.offset));
    let undone = left.find(|record| number(record).is_some_and(|number| !kept.contains(&number)));
    undone.map(|record| record.offset)
}

/// Aborts all open transactions, as the transaction coordinator does when their producers are gone.
pub(super) fn abort_open_transactions(state: &mut State) {
    let now = state.now_ms();
    let partitions = state
        .topics
        .values_mut()
        .flat_map(|topic| &mut topic.partitions);
    for partition in partitions {
        let producers = partition.log.producers().iter();
        let in_transaction: Vec<_> = producers
            .filter_map(|(id, known)| known.open_from.map(|_| *id))
            .collect();
        for producer in in_transaction {
            partition
                .log
                .end_transaction(producer, ProducerEpoch(0), false, now)
                .unwrap();
        }
    }
}
