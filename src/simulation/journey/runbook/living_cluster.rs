//! The simulated operator of a pair who fails over although the active cluster is up, as in a test
//! or after a false alarm. Some producers stay on the old cluster during and after the command.
//!
//! The law: without an operator's yes, no record that a cluster received after it had answered the
//! failover leaves its topic.

use std::cell::RefCell;
use std::time::Duration;

use futures::future::join;
use serde_json::Value;
use tokio::time::{Instant, sleep};
use tracing::info;

use super::{Operator, POLL_PAUSE, reason};
use crate::chance::{below, chance, millis_below, one_of};
use crate::journey::applications::{Numbers, numbers};
use crate::journey::deployment::Outcome;
use crate::journey::statements::{WAITING_STOP, has_stopped};
use crate::journey::world::{Events, World};
use crate::kafka::Kafka;

/// A repair that needs no approval has begun within this time.
const REACTION_TIME: Duration = Duration::from_secs(60);

impl<'w> Operator<'w> {
    pub(crate) async fn leave_living_cluster(world: &'w World) {
        for mirror in &world.mirrors {
            mirror.borrow_mut().configure(|settings| {
                settings.rescue = true;
                if settings.on_divergence == "fail" {
                    settings.on_divergence = "recreate";
                }
            });
        }

        let mut operator = Self::new(world);
        operator.start_applications();
        world.clusters[0].state().has_applications = true;
        operator.standby().borrow_mut().is_installed = true;
        Box::pin(operator.start_mirrors()).await;

        for _ in 0..=below(2) {
            sleep(millis_below(5_000)).await;
            let late = Box::pin(operator.fail_over_under_producers()).await;
            Box::pin(operator.approve_repairs()).await;

            let lost = &late - &world.records();
            assert!(lost.is_empty(), "late records are in no topic: {lost:?}");
            world.events.set(Events::All);
        }
    }

    /// Fails over, and checks the law. Returns the late records that only the old cluster has.
    async fn fail_over_under_producers(&mut self) -> Numbers {
        let mirror = self.copying();
        let old = self.clusters().source;
        let new = self.clusters().destination;

        // Without retention and compaction, only truemirror can remove a record.
        self.world.events.set(Events::Kills);
        let is_paused = chance(30);
        info!(is_paused, "the operator fails over beside a living cluster");
        if is_paused {
            self.repeat_command(mirror, "pause --all", Outcome::is_done)
                .await;
            sleep(millis_below(3_000)).await;
        }
        self.world.applications.borrow_mut().stop();

        // The cluster has answered the failover by the time the command is accepted.
        let pause = millis_below(one_of(&[200, 3_000])) + Duration::from_millis(50);
        let early = RefCell::default();
        let accepted =
            self.repeat_command(mirror, "stop --all --yes --wait=false", Outcome::is_done);
        tokio::select! {
            () = self.write_for(old, Duration::MAX, pause, &early) => {}
            _ = accepted => {}
        }

        let late = RefCell::default();
        let words = format!("stop {WAITING_STOP}");
        tokio::select! {
            () = self.write_for(old, Duration::MAX, pause, &late) => {}
            _ = self.repeat_command(mirror, &words, has_stopped) => {}
        }
        mirror.borrow_mut().has_stopped_topics = true;
        self.may_differ = true;

        // The stop may still have mirrored the first of these records.
        let mirrored = self.records_on(new);
        self.move_applications();

        let writing_time = millis_below(one_of(&[1, 5_000, 40_000]));
        let watching = async {
            let begun = Instant::now();
            while begun.elapsed() < writing_time + REACTION_TIME {
                sleep(POLL_PAUSE).await;
                let removed = &(&*late.borrow() - &mirrored) - &self.records_on(old);
                assert!(
                    removed.is_empty(),
                    "late records have left their topic without approval: {removed:?}"
                );
            }
        };
        join(self.write_for(old, writing_time, pause, &late), watching).await;

        &late.into_inner() - &mirrored
    }

    /// Writes at least one record to random partitions, and adds the records to `written`.
    async fn write_for(
        &self,
        cluster: &Kafka,
        time: Duration,
        pause: Duration,
        written: &RefCell<Numbers>,
    ) {
        let applications = &self.world.applications;
        let begun = Instant::now();
        loop {
            let partitions = applications.borrow().partitions();
            let partition = &partitions[below(partitions.len())];
            let record = applications
                .borrow_mut()
                .write_as_forgotten(cluster, partition, false);
            written.borrow_mut().extend(record);

            if begun.elapsed() + pause > time {
                return;
            }
            sleep(pause).await;
        }
    }

    /// The records in the applications' topics, which excludes rescue topics.
    fn records_on(&self, cluster: &Kafka) -> Numbers {
        let mut records = Numbers::new();
        for name in self.world.applications.borrow().partitions() {
            if let Ok(partition) = cluster.state().partition(&name.topic, name.partition) {
                records.extend(numbers(&partition.log));
            }
        }
        records
    }

    /// Runs `truemirror recover` whenever a partition asks for it, until both clusters are equal.
    pub(super) async fn approve_repairs(&self) {
        self.world.events.set(Events::None);
        self.world.applications.borrow_mut().end_transactions();

        let mirror = self.copying();
        self.repeat_until_ok(async || {
            let rows = self.describe(mirror).await;
            self.remove_blockers(mirror, &rows).await;
            let names_remedy = |row: &Value| reason(row).contains("truemirror recover");
            if rows.iter().any(names_remedy) {
                self.repeat_command(mirror, "recover --all --yes", Outcome::is_done)
                    .await;
            }
            self.check(mirror, |clusters| clusters.has_equal_records())
        })
        .await;
        Box::pin(self.await_equal_copies()).await;
    }
}
