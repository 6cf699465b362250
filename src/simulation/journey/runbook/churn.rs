//! A simulated scenario in which teams keep creating, deleting and recreating topics, while the
//! operator excludes topics, sites go down, and the applications move between the clusters. Some
//! topics are deleted by mistake, and the operator undoes that.
//!
//! The invariant: a record that has reached the standby cluster stays in some topic until the time
//! in the `keep_deleted` setting has passed since its topic was deleted. If the topic has a sign of
//! an accident, its records stay however long the operator takes. Unless the applications move, the
//! two mirrors (one in each direction) need no operator for any other topic.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::info;
use truemirror_domain::types::TopicPartition;

use super::remedies::{Attempts, READER_ACLS, Usage};
use super::{Operator, POLL_PAUSE, restart};
use crate::chance::{below, chance, millis_below, one_of};
use crate::journey::applications::{Numbers, numbers};
use crate::journey::deployment::Outcome;
use crate::journey::statements::{self, WAITING_STOP, has_stopped};
use crate::journey::world::{Events, World};
use crate::kafka::{APPLICATIONS, Commit, Configs, Kafka};

const KEEP_DELETED: Duration = Duration::from_secs(40);
const WEEK_MS: &str = "604800000";

/// How long the operator waits for the copy of a new topic before running `status`.
const NEW_TOPIC_PATIENCE: Duration = Duration::from_secs(30);

/// Nobody deletes this topic.
const PERMANENT: &str = "t0";
const TEMPORARY: [&str; 3] = ["t1", "t2", "t3"];

const ALL_TOPICS: &str = "t.*";
const WITHOUT_T3: &str = "t[012].*";

/// What suggests that a deleted topic is still needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sign {
    Compacted,
    NoRetentionLimit,
    UnreadRecords,
    Subscriber,
}

/// A topic that a team deletes by mistake. Its consumer group has the same name.
#[derive(Debug)]
struct Accident {
    topic: String,
    sign: Sign,
    /// Its producer creates it again.
    is_recreated: bool,
}

impl Accident {
    fn random(number: usize) -> Self {
        let sign = one_of(&[
            Sign::Compacted,
            Sign::NoRetentionLimit,
            Sign::UnreadRecords,
            Sign::Subscriber,
        ]);
        Self {
            topic: format!("t0-ledger-{number}"),
            sign,
            // A subscriber is a sign only while the name is absent.
            is_recreated: sign != Sign::Subscriber && chance(40),
        }
    }

    fn configs(&self) -> Configs {
        match self.sign {
            Sign::Compacted => retention("compact", WEEK_MS),
            Sign::NoRetentionLimit => retention("delete", "-1"),
            Sign::UnreadRecords | Sign::Subscriber => retention("delete", WEEK_MS),
        }
    }

    fn partition(&self) -> TopicPartition {
        TopicPartition::new(self.topic.as_str(), 0)
    }

    fn committed_offset(&self, cluster: &Kafka) -> Option<i64> {
        let state = cluster.state();
        let group = state.groups.get(self.topic.as_str())?;
        Some(group.offsets.get(&self.partition())?.offset)
    }

    fn set_subscriber(&self, cluster: &Kafka, is_running: bool) {
        let mut state = cluster.state();
        let group = state.group(&self.topic);
        group.has_consumers = is_running;
        group.subscription = vec![self.topic.as_str().into()];
    }
}

/// The contents of a topic that an undo must bring back.
#[derive(Debug, PartialEq, Eq)]
struct Contents {
    records: Option<Numbers>,
    committed_offset: Option<i64>,
}

impl Contents {
    fn of(accident: &Accident, cluster: &Kafka) -> Self {
        Self {
            records: records_of(cluster, &accident.topic),
            committed_offset: accident.committed_offset(cluster),
        }
    }
}

/// The state of one run of the scenario.
struct Week<'w> {
    operator: Operator<'w>,
    world: &'w World,
    /// The cluster that the teams and the applications use.
    active: Cell<usize>,
    /// The applications are stopped, but the teams keep deleting and creating topics.
    is_moving: Cell<bool>,
    /// The records of deleted topics, with the time from which they may disappear.
    expiries: RefCell<Vec<(Instant, Numbers)>>,
}

pub(in crate::journey) async fn pass_week(world: &World) {
    let has_moves = chance(65);
    let keep_deleted = (!has_moves || chance(75)).then_some(KEEP_DELETED);
    for mirror in &world.mirrors {
        let mut mirror = mirror.borrow_mut();

        mirror.acls.get_or_insert(READER_ACLS);
        mirror.keep_deleted = keep_deleted;
        mirror.first_active = Some(world.clusters[0].bootstrap_servers().remove(0));
        mirror.is_installed = true;

        let policy = one_of(&["recreate", "truncate"]);
        mirror.configure(|settings| {
            settings.on_divergence = policy;
            settings.rescue = true;
        });
    }

    let week = Week {
        operator: Operator::new(world),
        world,
        active: Cell::new(0),
        is_moving: Cell::new(false),
        expiries: RefCell::default(),
    };
    week.create(PERMANENT);
    week.write(PERMANENT);
    week.follow_remedies().await;

    world.events.set(Events::Kills);
    tokio::select! {
        () = week.change_topics() => {}
        () = week.watch_records() => {}
        () = Box::pin(week.operate(has_moves)) => {}
    }
}

fn retention(policy: &str, retention_ms: &str) -> Configs {
    Configs::from([
        ("cleanup.policy".into(), policy.into()),
        ("retention.ms".into(), retention_ms.into()),
        ("retention.bytes".into(), "-1".into()),
    ])
}

fn records_of(cluster: &Kafka, topic: &str) -> Option<Numbers> {
    let state = cluster.state();
    let partitions = state.topics.get(topic)?.partitions.iter();
    Some(
        partitions
            .flat_map(|partition| numbers(&partition.log))
            .collect(),
    )
}

impl Week<'_> {
    fn active_cluster(&self) -> &Kafka {
        &self.world.clusters[self.active.get()]
    }

    fn create(&self, topic: &str) {
        info!(side = self.active.get(), topic, "a team creates a topic");
        let configs = retention("delete", WEEK_MS);
        self.active_cluster()
            .change(|state| state.create_topic(topic, 1 + below(2), configs));
    }

    fn write(&self, topic: &str) {
        let cluster = self.active_cluster();
        if self.is_moving.get() || cluster.state().denies_write(topic, APPLICATIONS) {
            return;
        }

        let mut applications = self.world.applications.borrow_mut();
        let written =
            applications.write_as_forgotten(cluster, &TopicPartition::new(topic, 0), false);
        info!(
            side = self.active.get(),
            topic,
            ?written,
            "a producer writes"
        );
        applications.acknowledge(written);
    }

    fn delete(&self, topic: &str) {
        info!(side = self.active.get(), topic, "a team deletes a topic");
        self.allow_expiry(records_of(self.active_cluster(), topic));
        self.world.delete_topic(self.active_cluster(), topic);
    }

    fn allow_expiry(&self, records: Option<Numbers>) {
        let expiry = (Instant::now() + KEEP_DELETED, records.unwrap_or_default());
        self.expiries.borrow_mut().push(expiry);
    }

    async fn change_topics(&self) {
        loop {
            sleep(millis_below(one_of(&[100, 2_000, 6_000]))).await;
            if self.world.events.get() == Events::None || !self.active_cluster().answers() {
                continue;
            }

            let topic = one_of(&TEMPORARY);
            let exists = self.active_cluster().state().topics.contains_key(topic);
            match below(10) {
                0 => self.write(PERMANENT),
                _ if !exists => self.create(topic),
                1 => self.delete(topic),
                2 => {
                    self.delete(topic);
                    self.create(topic);
                }
                _ => self.write(topic),
            }
        }
    }

    async fn watch_records(&self) {
        let expires = self.world.mirrors[0].borrow().keep_deleted.is_some();
        loop {
            let mut expiries = self.expiries.take();
            let expired = expiries.extract_if(.., |(time, _)| expires && *time <= Instant::now());
            self.world
                .applications
                .borrow_mut()
                .expire(expired.flat_map(|(_, records)| records));
            self.expiries.replace(expiries);

            self.operator.assert_nothing_is_lost();
            sleep(Duration::from_millis(250)).await;
        }
    }

    async fn operate(&self, has_moves: bool) {
        for number in 0..6 {
            sleep(millis_below(20_000)).await;
            if chance(20) {
                Box::pin(self.delete_by_mistake(&Accident::random(number))).await;
            }

            match below(if has_moves { 6 } else { 3 }) {
                0 => self.select(one_of(&[ALL_TOPICS, WITHOUT_T3])).await,
                1 | 2 => self.outage(below(2)).await,
                3 | 4 => self.switch().await,
                _ => self.fail_over().await,
            }
        }

        self.world.events.set(Events::None);
        self.select(ALL_TOPICS).await;
        if has_moves {
            self.follow_remedies().await;
        } else {
            self.operator
                .repeat_command(&self.world.mirrors[0], "status", Outcome::is_done)
                .await;
            self.operator
                .repeat_until_ok(async || self.has_equal_topics())
                .await;
        }
        self.switch().await;
    }

    /// Deletes a topic with a sign of an accident, and undoes that, often long after
    /// `keep_deleted`. Its records get no time from which they may disappear, so `watch_records`
    /// fails if they do.
    async fn delete_by_mistake(&self, accident: &Accident) {
        let topic = accident.topic.as_str();
        let contents = self.create_needed_topic(accident).await;

        info!(?accident, "a team deletes a topic by mistake");
        self.world.delete_topic(self.active_cluster(), topic);
        if accident.is_recreated {
            self.create(topic);
            self.write(topic);
        }

        if chance(25) {
            self.outage(below(2)).await;
        }
        sleep(KEEP_DELETED * one_of(&[0, 4, 4])).await;
        self.operator
            .repeat_until_ok(async || self.status_reports_deletion(topic).await)
            .await;

        if accident.sign == Sign::Subscriber {
            // The only sign ends with the first step of the undo.
            accident.set_subscriber(self.active_cluster(), false);
            self.allow_expiry(contents.records.clone());
        }
        if self.undo(accident).await {
            let restored = Contents::of(accident, self.active_cluster());
            assert_eq!(restored, contents, "the undo of {accident:?} is incomplete");
        }
    }

    /// Returns the contents of the new topic once the standby has them.
    async fn create_needed_topic(&self, accident: &Accident) -> Contents {
        let topic = accident.topic.as_str();
        let cluster = self.active_cluster();
        cluster.change(|state| state.create_topic(topic, 1, accident.configs()));
        for _ in 0..3 {
            self.write(topic);
        }

        if accident.sign == Sign::UnreadRecords {
            let commit = Commit {
                offset: 1,
                ..Commit::default()
            };
            cluster.state().group(topic).offsets = [(accident.partition(), commit)].into();
        }
        if accident.sign == Sign::Subscriber {
            accident.set_subscriber(cluster, true);
        }

        let contents = Contents::of(accident, cluster);
        let standby = &self.world.clusters[1 - self.active.get()];
        let attempts = Attempts::default();
        let late_at = Instant::now() + NEW_TOPIC_PATIENCE;
        self.operator
            .repeat_until_ok(async || {
                // Two failovers in a row can end in a conflict, and no new topic is mirrored until
                // the operator has chosen a cluster.
                if Instant::now() > late_at && self.status_reports_conflict().await {
                    self.follow_remedies_once(&attempts).await?;
                }

                let copy = Contents::of(accident, standby);
                let is_mirrored = copy == contents;
                is_mirrored
                    .then_some(())
                    .ok_or_else(|| format!("{topic} has {contents:?}, and its copy has {copy:?}"))
            })
            .await;
        contents
    }

    async fn status(&self) -> Outcome {
        let running = self.world.mirrors[self.active.get()]
            .borrow()
            .command("status --json");
        running.await
    }

    async fn status_reports_conflict(&self) -> bool {
        let verdicts = statements::verdicts(&self.status().await).unwrap_or_default();
        let mut verdicts = verdicts.iter();
        verdicts.any(|verdict| statements::has_finding(verdict, "conflict"))
    }

    async fn status_reports_deletion(&self, topic: &str) -> Result<(), String> {
        let outcome = self.status().await;
        let verdicts = statements::verdicts(&outcome).unwrap_or_default();
        let mut findings = verdicts.iter().flat_map(statements::findings);
        let is_reported = findings.any(|finding| {
            let mut topics = finding["topics"].as_array().unwrap().iter();
            let offers_undo = statements::text_of(finding).contains("truemirror failover");
            let is_of_kept_copy = finding["code"] == "no-longer-mirrored"
                || finding["code"] == "source-topic-recreated";
            is_of_kept_copy && offers_undo && topics.any(|name| name == topic)
        });
        is_reported
            .then_some(())
            .ok_or_else(|| format!("status offers no undo for {topic}: {outcome:?}"))
    }

    /// Runs the commands of the guide. False if the copy has expired before the first of them.
    async fn undo(&self, accident: &Accident) -> bool {
        let topic = accident.topic.as_str();
        let active = self.active.get();
        let words = |verb: &str| format!("{verb} --yes --timeout 20s --topics {topic}");

        let has_copy = self
            .operator
            .repeat_until_ok(async || {
                let running = self.world.mirrors[active]
                    .borrow()
                    .command(&words("failover"));
                let outcome = running.await;
                let has_copy = records_of(&self.world.clusters[1 - active], topic).is_some();
                if has_copy && !outcome.is_done() {
                    return Err(format!("the undo of {accident:?} fails: {outcome:?}"));
                }
                Ok(has_copy)
            })
            .await;
        if !has_copy {
            return false;
        }

        let reverse = &self.world.mirrors[1 - active];
        if accident.is_recreated {
            self.operator
                .repeat_command(reverse, &words("start"), Outcome::is_done)
                .await;
        }
        self.operator
            .repeat_until_ok(async || {
                let running = reverse.borrow().command(&words("switch"));
                let outcome = running.await;
                if outcome.is_done() {
                    return Ok(());
                }

                // The new topic can have more partitions than the old one.
                let remedy = format!("--alter --topic {topic} --partitions 2");
                if outcome.errors.contains(&remedy) {
                    self.world.clusters[1 - active]
                        .change(|state| state.add_partitions_up_to(topic, 2));
                }
                // `start` has then shown no records, so their removal needs its own approval.
                if accident.is_recreated && outcome.errors.contains("approve the repair") {
                    let running = reverse.borrow().command(&words("recover"));
                    running.await;
                }
                Err(format!(
                    "the switch back of {accident:?} fails: {outcome:?}"
                ))
            })
            .await;

        // The records of the replaced topic were rescued, which `status` reports until an operator
        // has dealt with them.
        let prefix = format!("__truemirror_rescue.{topic}.");
        let mut rescue_topics =
            Vec::from_iter(self.active_cluster().state().topics.keys().cloned());
        rescue_topics.retain(|name| name.starts_with(&prefix));
        if !rescue_topics.is_empty() {
            let dismissal = format!("recover --topics {}", rescue_topics.join(","));
            self.operator
                .repeat_command(reverse, &dismissal, Outcome::is_done)
                .await;
        }
        true
    }

    /// Checks that each topic of cluster 0, the active one, has an identical copy on cluster 1.
    fn has_equal_topics(&self) -> Result<(), String> {
        for topic in TEMPORARY.into_iter().chain([PERMANENT]) {
            let [original, copy] = [0, 1].map(|side| records_of(&self.world.clusters[side], topic));
            if original.is_some() && original != copy {
                return Err(format!(
                    "{topic} has {original:?}, and its copy has {copy:?}"
                ));
            }
        }
        Ok(())
    }

    async fn select(&self, include: &'static str) {
        for side in one_of(&[[0, 1], [1, 0]]) {
            self.world.mirrors[side]
                .borrow_mut()
                .configure(|settings| settings.include = include);
            sleep(millis_below(3_000)).await;
        }
    }

    /// Takes the truemirror processes that run next to cluster `side` down for a while, with or
    /// without its brokers.
    async fn outage(&self, side: usize) {
        self.stop_site(side, chance(50)).await;
        sleep(millis_below(one_of(&[5_000, 60_000]))).await;
        self.start_site(side).await;
    }

    async fn stop_site(&self, side: usize, with_brokers: bool) {
        info!(side, with_brokers, "a site goes down");
        self.world.mirrors[1 - side].borrow_mut().is_installed = false;
        self.world.mirrors[1 - side].borrow_mut().kill_all();
        if with_brokers {
            self.world.clusters[side].kill().await;
        }
    }

    async fn start_site(&self, side: usize) {
        restart(&self.world.clusters[side]).await;
        self.world.mirrors[1 - side].borrow_mut().is_installed = true;
    }

    async fn switch(&self) {
        let from = self.active.get();
        let words = format!(
            "switch --all --yes --timeout 20s{}",
            one_of(&["", "", " --fence", " --fence=false"])
        );
        let attempts = Attempts::default();

        self.is_moving.set(true);
        self.operator
            .repeat_until_ok(async || {
                let running = self.world.mirrors[from].borrow().command(&words);
                let outcome = running.await;
                if outcome.is_done() {
                    return Ok(());
                }
                let followed = self.follow_remedies_once(&attempts).await;
                Err(format!("a switch fails: {followed:?} {outcome:?}"))
            })
            .await;
        self.arrive(1 - from);

        let [old, new] =
            [from, 1 - from].map(|side| records_of(&self.world.clusters[side], PERMANENT));
        assert_eq!(old, new, "a switch leaves records behind");
    }

    async fn fail_over(&self) {
        let from = self.active.get();
        self.is_moving.set(true);
        self.stop_site(from, true).await;

        let words = format!("stop {WAITING_STOP}");
        self.operator
            .repeat_command(&self.world.mirrors[from], &words, has_stopped)
            .await;
        self.arrive(1 - from);

        sleep(millis_below(20_000)).await;
        self.start_site(from).await;
    }

    fn arrive(&self, side: usize) {
        info!(side, "the applications have moved");
        self.active.set(side);
        self.is_moving.set(false);
        assert!(
            !self
                .active_cluster()
                .state()
                .denies_write(PERMANENT, APPLICATIONS),
            "{PERMANENT} is not writable after a move"
        );
    }

    async fn follow_remedies_once(&self, attempts: &Attempts) -> Result<(), String> {
        let usage = |topic: &str| {
            if self.active_cluster().state().topics.contains_key(topic) {
                Usage::At(self.active.get())
            } else {
                Usage::Deleted
            }
        };
        let outcome = self.operator.follow_remedies(attempts, usage).await;
        sleep(POLL_PAUSE * 3).await;
        outcome
    }

    async fn follow_remedies(&self) {
        let attempts = Attempts::default();
        self.operator
            .repeat_until_ok(async || self.follow_remedies_once(&attempts).await)
            .await;
    }
}
