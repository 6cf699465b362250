//! The simulated operator of a pair. It moves the applications to the other cluster with `switch`,
//! or with `stop` when their cluster is down. It checks truemirror's guarantees after each move.
//! The reverse mirror must then start replicating automatically.

use std::time::Duration;

use futures::future::join;
use serde_json::Value;
use tokio::time::{Instant, sleep};
use tracing::info;
use truemirror_domain::side::BySide;
use truemirror_domain::types::TopicPartition;

use super::{Losses, Mirror, Operator, restart};
use crate::chance::{below, chance, millis_below, one_of};
use crate::journey::announcements::Announcements;
use crate::journey::applications::{FORGOTTEN, log};
use crate::journey::deployment::Outcome;
use crate::journey::judge::Readiness;
use crate::journey::statements::{Backlog, backlogs};
use crate::journey::world::{Events, World};
use crate::kafka::{APPLICATIONS, Kafka, State, TRUEMIRROR};

/// The interval between the writes of a producer that keeps the source busy.
const STEADY_PAUSE: Duration = Duration::from_millis(400);

/// The thing that dies in the middle of a switch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Victim {
    Command,
    Process,
    /// The source cluster. It returns at once, or after the command has ended.
    Source,
    /// The destination cluster, which returns at once.
    Destination,
}

/// True if the switch was rejected or aborted. After any other failure of the command, the switch
/// may still be running in the truemirror processes.
fn has_given_up(outcome: &Outcome) -> bool {
    outcome
        .errors
        .contains("the source is still active for the mirrored topics")
}

pub(super) fn switch_words(fences: bool) -> String {
    let flag = if fences { "" } else { " --fence=false" };
    format!("switch --all --yes --timeout 20s{flag}")
}

impl<'w> Operator<'w> {
    pub(crate) async fn switch_back_and_forth(world: &'w World) {
        let mut operator = Self::new(world);
        operator.start_applications();
        world.clusters[0].state().has_applications = true;
        operator.standby().borrow_mut().is_installed = chance(50);
        Box::pin(operator.start_mirrors()).await;
        operator.standby().borrow_mut().is_installed = true;

        for _ in 0..2 + below(2) {
            Box::pin(operator.watch_pair()).await;
            operator.judge_chain("between two moves").await;
            let repairs = operator.copying().borrow().settings().on_divergence != "fail";
            if repairs && chance(25) {
                Box::pin(operator.lose_active_cluster()).await;
                continue;
            }
            if chance(15) {
                Box::pin(operator.switch_with_busy_producer()).await;
            }
            if chance(35) {
                Box::pin(operator.switch_beside_second_operator()).await;
            } else {
                Box::pin(operator.switch()).await;
            }
        }

        Box::pin(operator.await_equal_copies()).await;
        operator.judge_chain("with equal copies").await;
        Box::pin(operator.check_standby()).await;
        if chance(50) {
            Box::pin(operator.forget_producer()).await;
        }
    }

    /// The mirror that currently replicates.
    pub(super) fn copying(&self) -> &'w Mirror {
        &self.world.mirrors[self.active]
    }

    /// The mirror that is currently idle.
    pub(super) fn standby(&self) -> &'w Mirror {
        &self.world.mirrors[1 - self.active]
    }

    /// The source and the destination of the mirror that currently replicates.
    pub(super) fn clusters(&self) -> BySide<&'w Kafka> {
        let clusters = &self.world.clusters;
        BySide {
            source: &clusters[self.active],
            destination: &clusters[1 - self.active],
        }
    }

    /// Returns, for each topic of the applications, whether an ACL denies Write to this principal.
    pub(super) fn denials(&self, cluster: &Kafka, principal: &str) -> Vec<bool> {
        let applications = self.world.applications.borrow();
        let state = cluster.state();
        let topics = applications.topics().keys();
        topics
            .map(|topic| state.denies_write(topic, principal))
            .collect()
    }

    /// Lets some time pass between two moves, and sometimes checks both mirrors.
    async fn watch_pair(&self) {
        sleep(millis_below(5_000)).await;
        if chance(25) {
            self.await_equal_copies().await;
            self.check_standby().await;
        }
    }

    /// Checks that the idle mirror leaves the active cluster alone, and does not warn about
    /// producers that still write to the old cluster.
    async fn check_standby(&self) {
        let standby = self.standby();
        let active = self.clusters().source;
        for row in self.describe(standby).await {
            assert!(
                row["state"] != "FAILED" && row["state"] != "MIRRORING",
                "a mirror does not wait for its turn: {row}"
            );
            assert!(
                row["writesAfterStop"].is_null(),
                "an alarm has no forgotten producer: {row}"
            );
        }

        let story = self.world.story.since(0);
        let alarm = story.lines().find(|line| {
            line.contains("WARN")
                && (line.contains("after the stop") || line.contains("after the switch"))
                && line.contains("the source received")
        });
        assert_eq!(alarm, None, "an alarm has no forgotten producer");

        self.check(standby, |clusters| clusters.has_owners_configs())
            .unwrap_or_else(|fault| panic!("at the active cluster {fault}"));
        let sentence = format!("The active cluster is {}", active.bootstrap_servers()[0]);
        let names_it = |outcome: &Outcome| outcome.output.contains(&sentence);
        self.repeat_command(self.copying(), "describe", names_it)
            .await;
    }

    /// Lets the applications work for a moment, so that the mirror may not know their newest topics
    /// and partitions yet.
    pub(super) fn surprise_mirror(&self) {
        (0..below(8)).for_each(|_| self.world.let_applications_work(Events::All));
        let mut applications = self.world.applications.borrow_mut();
        match below(10) {
            0 => applications.add_topic(),
            1 => applications.add_partition(),
            _ => {}
        }
    }

    /// Starts the applications at the other cluster.
    pub(super) fn move_applications(&mut self) {
        let BySide {
            source: old,
            destination: new,
        } = self.clusters();
        assert!(
            !self.denials(new, APPLICATIONS).contains(&true),
            "a stopped topic is not writable"
        );
        old.state().has_applications = false;
        new.state().has_applications = true;
        self.active = 1 - self.active;
        self.world.applications.borrow_mut().start_at(new);
    }

    /// Waits until the reverse mirror has started replicating, and has caught up.
    pub(super) async fn await_turn(&mut self) {
        let mirror = self.copying();
        self.await_mirroring(mirror, &mut Announcements::default())
            .await;
        let source_ends = self.check(mirror, |clusters| clusters.source_ends());
        self.repeat_until_ok(async || {
            self.check(mirror, |clusters| clusters.has_reached(&source_ends))
        })
        .await;
        self.assert_nothing_is_lost();
        self.may_differ = false;
    }

    /// Runs an unplanned failover. The old source then returns with records that were never
    /// mirrored, and the `on_divergence` setting decides what happens to them.
    pub(super) async fn lose_active_cluster(&mut self) {
        info!("the operator fails over without the source");
        let mirror = self.copying();
        self.surprise_mirror();
        // The two clusters get different records at the same offsets.
        let contested_batches = one_of(&[0, 0, 1, 5]);
        self.write_to_first_partition(contested_batches);
        self.world.applications.borrow_mut().crash();
        self.lose_sources(&[mirror]).await;
        self.stop(mirror, Losses::Possible).await;
        self.give_up_unsaved(mirror, mirror);

        self.move_applications();
        self.may_differ = true;
        self.write_to_first_partition(contested_batches);
        sleep(millis_below(4_000)).await;

        // The operator may run `truemirror plan` before the processes next to the old source start
        // again.
        let reads_plan = chance(50);
        self.copying().borrow_mut().is_installed = !reads_plan;
        self.return_sources(&[mirror]).await;
        if reads_plan {
            sleep(millis_below(one_of(&[100, 10_000]))).await;
            self.judge_chain("with the old source back, and its processes down")
                .await;
            Box::pin(self.start_mirrors()).await;
        } else {
            let judge = self.judge(self.copying(), "with the old source back");
            self.judge_new_processes(&judge).await;
            Box::pin(self.await_turn()).await;
        }
    }

    fn write_to_first_partition(&self, batches: usize) {
        let mut applications = self.world.applications.borrow_mut();
        (0..batches).for_each(|_| applications.write_to_first_partition());
    }

    /// Keeps a producer writing until the applications stop, at most for `time`.
    async fn write_steadily(&self, time: Duration) {
        let begun = Instant::now();
        let applications = &self.world.applications;
        while begun.elapsed() < time && applications.borrow().is_running() {
            applications.borrow_mut().write_to_first_partition();
            sleep(STEADY_PAUSE).await;
        }
    }

    /// Tries a switch without a fence while a producer keeps writing. The switch must be aborted.
    async fn switch_with_busy_producer(&self) {
        info!("the operator switches, and a producer goes on");
        let has_ended = |outcome: &Outcome| outcome.is_done() || has_given_up(outcome);
        let words = "switch --all --yes --fence=false --timeout 5s";
        tokio::select! {
            () = self.write_steadily(Duration::MAX) => {}
            outcome = self.repeat_command(self.copying(), words, has_ended) => {
                assert!(!outcome.is_done(), "a switch leaves a busy producer behind");
            }
        }
        self.await_former_state().await;
        self.judge_chain("after a switch in vain").await;
    }

    /// Waits until an aborted switch is undone: the source is writable and the mirror is MIRRORING.
    async fn await_former_state(&self) {
        let source = self.clusters().source;
        self.repeat_until_ok(async || {
            if self.denials(source, APPLICATIONS).contains(&true) {
                return Err("a switch has given up, and its fence stays".to_owned());
            }
            Ok(())
        })
        .await;
        self.await_mirroring(self.copying(), &mut Announcements::default())
            .await;
    }

    /// Waits until the fence ACL that denies writes to all users, truemirror included, is gone. If
    /// it stays, the log from `log_start` on must have a WARN with the command that removes it.
    async fn await_remedy_for_fence(&self, cluster: &Kafka, log_start: usize) {
        self.repeat_until_ok(async || {
            let story = self.world.story.since(log_start);
            let is_remedy = |line: &str| line.contains("WARN") && line.contains("--remove");
            let stays = self.denials(cluster, TRUEMIRROR).contains(&true);
            if stays && !story.lines().any(is_remedy) {
                return Err("a fence stays without a WARN and its remedy".to_owned());
            }
            Ok(())
        })
        .await;
    }

    /// Runs a switch. The operator repeats the same command until it exits with 0.
    pub(super) async fn switch(&mut self) {
        let world = self.world;
        let BySide {
            source,
            destination,
        } = self.clusters();
        let fences = source.state().has_authorizer && chance(70);
        let victims = [
            Victim::Command,
            Victim::Process,
            Victim::Source,
            Victim::Destination,
        ];
        let victim = chance(50).then(|| one_of(&victims));
        info!(fences, ?victim, "the operator switches");

        for cluster in &world.clusters {
            cluster.state().destroyed.clear();
        }
        self.surprise_mirror();
        // Add no topics during the switch. A topic that appears after the switch has last listed
        // the source's topics is not moved, and keeps being mirrored.
        world.may_grow.set(false);
        world.applications.borrow_mut().track_committed_offsets();
        let log_start = world.story.len();

        // If a command says that a switch would work, that is guaranteed only while the
        // applications are stopped.
        let mut readiness = None;
        if victim.is_none() && chance(60) {
            self.stop_applications();
            let judge = self.judge(self.copying(), "before a switch");
            readiness = Some(Box::pin(judge.hear_before(&switch_words(fences))).await);
        }

        let producing = async {
            if !fences {
                self.write_steadily(millis_below(3_000)).await;
                self.stop_applications();
            }
        };
        let switching = self.repeat_switch(fences, victim, readiness);
        join(Box::pin(switching), producing).await;
        self.stop_applications();

        self.check_switched();
        self.await_remedy_for_fence(source, log_start).await;
        let is_fenced = |runbook: &Self| !runbook.denials(source, APPLICATIONS).contains(&false);
        assert!(
            !fences || is_fenced(self),
            "a switch leaves the source writable"
        );

        self.move_applications();
        if chance(50) {
            sleep(millis_below(one_of(&[100, 3_000]))).await;
            self.judge_chain("right after a switch").await;
        }
        Box::pin(self.await_turn()).await;
        assert!(
            !fences || is_fenced(self),
            "the way back does not keep the fence"
        );
        let has_authorizer = source.state().has_authorizer;
        self.repeat_until_ok(async || match is_fenced(self) {
            is_fenced if is_fenced == has_authorizer => Ok(()),
            is_fenced => Err(format!("the new standby is fenced: {is_fenced}")),
        })
        .await;

        for cluster in [source, destination] {
            let destroyed = cluster.state().destroyed.clone();
            assert!(
                destroyed.is_empty(),
                "a switch destroys records: {destroyed:?}"
            );
        }
        world.may_grow.set(true);
    }

    pub(super) fn stop_applications(&self) {
        let mut applications = self.world.applications.borrow_mut();
        if applications.is_running() {
            applications.stop();
        }
    }

    pub(super) async fn repeat_switch(
        &self,
        fences: bool,
        victim: Option<Victim>,
        readiness: Option<Readiness>,
    ) {
        let words = switch_words(fences);
        let mut outcome = if victim.is_none() && readiness.is_none() {
            Some(Box::pin(self.confirm_later(&words, async || self.change_anything())).await)
        } else {
            Box::pin(self.switch_and_kill(&words, victim)).await
        };
        if let (Some(readiness), Some(first)) = (&readiness, &outcome) {
            let judge = self.judge(self.copying(), "at a switch");
            judge.judge_switch(readiness, first);
        }

        let mut failures = 0;

        self.repeat_until_ok(async || {
            let ended = match outcome.take() {
                Some(ended) => ended,
                None => {
                    let running = self.copying().borrow().command(&words);
                    running.await
                }
            };
            if ended.is_done() {
                return Ok(());
            }
            if has_given_up(&ended) {
                Box::pin(self.await_former_state()).await;
            }

            self.consume_backlogs(&ended);

            // A long transaction can block a switch again and again.
            failures += 1;
            if failures == 3 {
                self.stop_applications();
            }
            Err(format!("a switch fails: {ended:?}"))
        })
        .await;
    }

    /// Lets groups consume the records that a rejected switch has named. Retention on the old
    /// cluster can remove records between a switch and the start of the reverse mirror. Only the
    /// active cluster has them then, so the groups must consume them before they move back.
    fn consume_backlogs(&self, refusal: &Outcome) {
        for Backlog {
            group,
            partition,
            end,
        } in backlogs(refusal, self.clusters().source)
        {
            let start = log(&mut self.clusters().destination.state(), &partition).start();
            assert!(
                end <= start,
                "a switch waits for offset {end} of {partition}, and its copy starts at {start}"
            );

            info!(group, %partition, end, "a group consumes its backlog");
            let mut applications = self.world.applications.borrow_mut();
            applications.consume_up_to(group, &partition, end);
        }
    }

    /// Runs the switch command once, and kills `victim` while it runs. Returns `None` if the
    /// command itself is killed.
    async fn switch_and_kill(&self, words: &str, victim: Option<Victim>) -> Option<Outcome> {
        let mirror = self.copying();
        let BySide {
            source,
            destination,
        } = self.clusters();
        let log_start = self.world.story.len();
        let mut running = Box::pin(mirror.borrow().command(words));
        let Some(victim) = victim else {
            return Some(running.await);
        };

        // Choose the moment by the number of requests that change the destination, rather than by
        // time. Each step of a switch writes to truemirror's state topic there, so this hits the
        // short steps too. The last moment is the first config change, when most topics are writable
        // but not yet restored.
        let changes_at_kill = destination.state().changes
            + one_of(&[1, 2, 3, 4, 6, 8, 10, 12, 16, 20, 24, 1_000, 1_000]);
        let config_changes = destination.state().config_changes;
        let moment = async {
            let is_reached = |state: &mut State| {
                (state.changes >= changes_at_kill || state.config_changes > config_changes)
                    .then_some(())
            };
            destination
                .wait_for(Duration::from_secs(8), is_reached)
                .await;
            sleep(millis_below(one_of(&[1, 10, 300]))).await;
        };

        tokio::select! {
            outcome = &mut running => return Some(outcome),
            () = moment => {}
        }

        match victim {
            Victim::Command => {
                info!("the command is killed");
                drop(running);
                sleep(millis_below(one_of(&[100, 5_000]))).await;
                None
            }
            Victim::Process => {
                mirror.borrow_mut().kill(millis_below(4_000));
                Some(running.await)
            }
            Victim::Destination => {
                info!("a cluster goes down");
                Some(join(running, restart(destination)).await.0)
            }
            Victim::Source => {
                self.world.applications.borrow_mut().crash();
                let mirrors = [mirror];
                let is_brief = chance(40);
                let outage = async {
                    self.lose_sources(&mirrors).await;
                    if is_brief {
                        restart(source).await;
                    }
                };
                let (outcome, ()) = join(running, outage).await;
                if !is_brief {
                    if has_given_up(&outcome) {
                        self.await_remedy_for_fence(source, log_start).await;
                    }
                    restart(source).await;
                }
                Some(outcome)
            }
        }
    }

    /// Checks what exit code 0 of a switch guarantees.
    fn check_switched(&self) {
        // After a fault, a request of a killed process or of a broken connection can still be in
        // flight. truemirror then appends a control record when it stops mirroring, so that the
        // broker rejects that request. Only without faults must the logs end at the same offset.
        let story = self.world.story.since(0);
        let is_clean = self.clusters().source.state().faults.lost_responses == 0.0
            && !story.contains("a process is killed")
            && !story.contains("a cluster goes down")
            && !story.contains("a broker goes down")
            && !story.contains("a path is cut");
        assert!(
            !is_clean || !story.contains("has not recorded its end offset"),
            "a switch stops before the state topic has the ends of the copies"
        );

        self.check(self.copying(), |clusters| {
            let lost = clusters.missing();
            assert!(lost.is_empty(), "a switch loses records: {lost:?}");
            clusters.has_equal_ends(is_clean)?;
            clusters.has_switched_offsets(clusters.applications.last_committed_offsets())?;
            clusters.has_owners_configs()
        })
        .unwrap_or_else(|fault| panic!("after a switch {fault}"));
    }

    /// Lets a forgotten producer write to the old cluster, while the reverse mirror has nothing to
    /// append there. `describe` must report that producer.
    async fn forget_producer(&self) {
        let world = self.world;
        let old = self.clusters().destination;
        let stopped = self.standby();
        let partition = TopicPartition::new("t0", 0);
        if old.state().denies_write(&partition.topic, APPLICATIONS) {
            return;
        }

        world.events.set(Events::None);
        world.applications.borrow_mut().end_transactions();
        // Wait for killed processes to restart.
        sleep(Duration::from_secs(5)).await;
        Box::pin(self.await_equal_copies()).await;

        let is_transactional = chance(50);
        info!(is_transactional, "a producer is forgotten");
        let write = || {
            let mut applications = world.applications.borrow_mut();
            applications.write_as_forgotten(old, &partition, is_transactional)
        };
        let first = write();

        let has_alarm = |row: &Value| !row["writesAfterStop"].is_null();
        self.repeat_until_ok(async || {
            let rows = self.describe(stopped).await;
            let alarmed = rows.iter().find(|row| has_alarm(row));
            if let Some(row) = alarmed {
                let producer = &row["writesAfterStop"]["producers"][0];
                assert!(
                    row["topic"] == "t0" && producer["producerId"] == FORGOTTEN.0,
                    "an alarm names the wrong topic or producer: {row}"
                );
                if producer["transactionalId"].is_string() == is_transactional {
                    return Ok(());
                }
            }
            // truemirror does not report records that were written before it first checked the old
            // cluster, so keep writing.
            write();
            Err(format!("a forgotten producer is not named: {alarmed:?}"))
        })
        .await;

        self.judge_chain("with a forgotten producer").await;

        let settings = self.copying().borrow().settings();
        if settings.on_divergence == "fail" {
            return;
        }
        // No operator has approved the removal of these records, so the topic waits for
        // `truemirror recover`.
        Box::pin(self.approve_repairs()).await;
        assert!(
            !settings.rescue || first.is_none_or(|first| world.records().contains(&first)),
            "the record of a forgotten producer is in no topic: {first:?}"
        );

        self.repeat_until_ok(async || {
            let rows = self.describe(stopped).await;
            if rows.iter().any(has_alarm) {
                return Err("an alarm outlasts its records".to_owned());
            }
            Ok(())
        })
        .await;
    }
}
