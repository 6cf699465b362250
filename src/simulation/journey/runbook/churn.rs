//! A simulated scenario in which teams keep creating, deleting and recreating topics, while the
//! operator excludes topics, sites go down, and the applications move between the clusters.
//!
//! The invariant: a record that has reached the standby cluster stays in some topic until the time
//! in the `keep_deleted` setting has passed since its topic was deleted. Unless the applications
//! move, the two mirrors (one in each direction) need no operator.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::info;
use truemirror_domain::types::TopicPartition;

use super::remedies::{Attempts, KEYS, Usage};
use super::{Operator, POLL_PAUSE, restart};
use crate::chance::{below, chance, millis_below, one_of};
use crate::journey::applications::{Numbers, numbers};
use crate::journey::deployment::Outcome;
use crate::journey::statements::{WAITING_STOP, has_stopped};
use crate::journey::world::{Events, World};
use crate::kafka::{APPLICATIONS, Configs, Kafka};

const KEEP_DELETED: Duration = Duration::from_secs(40);

/// Nobody deletes this topic.
const PERMANENT: &str = "t0";
const TEMPORARY: [&str; 3] = ["t1", "t2", "t3"];

const ALL_TOPICS: &str = "t.*";
const WITHOUT_T3: &str = "t[012].*";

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
    for (cluster, mirror) in world.clusters.iter().zip(&world.mirrors) {
        cluster.state().add_authorizer();
        let mut mirror = mirror.borrow_mut();
        mirror.keys = KEYS.to_owned();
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
        let configs = Configs::from([("retention.ms".into(), "604800000".into())]);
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
        let records = records_of(self.active_cluster(), topic).unwrap_or_default();
        self.expiries
            .borrow_mut()
            .push((Instant::now() + KEEP_DELETED, records));
        self.world.delete_topic(self.active_cluster(), topic);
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
        for _ in 0..6 {
            sleep(millis_below(20_000)).await;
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
            one_of(&["", " --fence"])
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
