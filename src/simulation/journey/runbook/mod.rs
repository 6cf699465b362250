//! The simulated operator of the journeys. It follows `docs/runbook/` through failovers and
//! failbacks, and checks truemirror's guarantees after each step.
//!
//! The mirrors form a ring of two or three clusters. The *chain* is the part that leads away from
//! the active cluster. A failover stops the mirrors of the chain. If a destination has diverged,
//! the next start repairs it, by truncating or recreating its topics as the `on_divergence` setting
//! says.

pub(super) mod churn;
mod cut_paths;
pub(super) mod life;
mod living_cluster;
mod lost_work;
pub(super) mod old_sources;
mod one_way;
mod outages;
mod prompts;
mod remedies;
mod switches;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;
use tokio::time::{Instant, sleep};
use tracing::info;
use truemirror_cli::operate::OperateError;
use truemirror_domain::access::acls::AclRule;
use truemirror_domain::topics::write_fence::is_denial;
use truemirror_domain::types::TopicPartition;

use super::announcements::Announcements;
use super::applications::Numbers;
use super::deployment::{Deployment, Outcome};
use super::judge::Judge;
use super::promises::MirroredClusters;
use super::statements::{WAITING_STOP, has_stopped};
use super::true_loss::ExpectedRecords;
use super::world::{Events, World, abort_open_transactions};
use crate::bystander::change_acls_as_printed;
use crate::chance::{below, chance, millis_below, one_of};
use crate::kafka::Kafka;

/// The longest time that a step may take while processes are killed at random. After that, the step
/// gets the same time again without kills.
const STEP_LIMIT: Duration = Duration::from_secs(90);

const POLL_PAUSE: Duration = Duration::from_millis(700);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Failover {
    /// As in the runbook: the operator waits for the last records and offsets.
    Planned,
    /// Like `Planned`, but the mirror lags, and the source is down for a few seconds during the
    /// `stop` command.
    Interrupted,
    /// The source is up, and the operator does not wait.
    Hasty,
    /// The source is up, and the mirror is paused.
    Paused,
    /// The source is down.
    Unplanned,
}

/// Whether stopping a mirror may lose records or consumer offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Losses {
    Forbidden,
    Possible,
}

/// A mirror with the processes that run it.
type Mirror = RefCell<Deployment>;

/// True for a denial on a mirrored topic. The bystander has denials of the same shape.
fn is_fence(rule: &AclRule) -> bool {
    is_denial(rule) && rule.resource_name.starts_with('t')
}

fn fence_acls(cluster: &Kafka) -> BTreeSet<AclRule> {
    let mut acls = cluster.state().acls.clone();
    acls.retain(is_fence);
    acls
}

/// Returns the message in a row of `describe --json` that says why the partition fails or waits.
fn reason(row: &Value) -> &str {
    row["errorMessage"].as_str().unwrap_or_default()
}

pub(super) struct Operator<'w> {
    world: &'w World,
    /// The index of the cluster with the applications.
    active: usize,
    /// Since the last failback, a cluster may have received records that the active cluster does
    /// not have.
    may_differ: bool,
}

impl<'w> Operator<'w> {
    fn new(world: &'w World) -> Self {
        Self {
            world,
            active: 0,
            may_differ: false,
        }
    }

    /// Runs a whole journey: two or three failovers, each with its failback.
    pub(super) async fn travel(world: &'w World) {
        let mut operator = Self::new(world);
        operator.start_applications();
        operator.start_mirrors().await;
        for _ in 0..2 + below(2) {
            operator.watch_mirrors().await;
            operator.judge_chain("between two failovers").await;
            operator.fail_over().await;
            operator.start_mirrors().await;
        }
        operator.await_equal_copies().await;
        operator.judge_chain("with equal copies").await;
    }

    fn start_applications(&self) {
        let mut applications = self.world.applications.borrow_mut();
        (0..=below(2)).for_each(|_| applications.add_topic());
        applications.start_at(&self.world.clusters[0]);
        drop(applications);
        (0..below(30)).for_each(|_| self.world.let_applications_work(Events::All));
    }

    /// The mirrors from the active cluster to the end of the chain. All mirrors form a ring, and
    /// the one that leads back into the active cluster is left out.
    fn chain(&self) -> Vec<&'w Mirror> {
        let mirrors = &self.world.mirrors;
        let ring = mirrors.iter().cycle().skip(self.active);
        ring.take(mirrors.len() - 1).collect()
    }

    fn check<T>(&self, mirror: &Mirror, check: impl FnOnce(&MirroredClusters<'_>) -> T) -> T {
        let mirror = mirror.borrow();
        check(&MirroredClusters {
            source: mirror.source.clone(),
            copy: mirror.destination.clone(),
            applications: &self.world.applications.borrow(),
            follows_starts_soon: mirror.follows_starts_soon(),
        })
    }

    /// Returns a `Judge`, which checks that the commands tell the truth about a mirror. It expects
    /// the mirror to copy all records of all topics.
    fn judge(&self, mirror: &'w Mirror, step: &'static str) -> Judge<'w> {
        Judge {
            world: self.world,
            mirror,
            duty: ExpectedRecords::default(),
            step,
        }
    }

    /// Checks what the commands print about each mirror of the chain.
    async fn judge_chain(&self, step: &'static str) {
        for mirror in self.chain() {
            Box::pin(self.judge(mirror, step).hear()).await;
        }
    }

    /// Starts the processes of a mirror, and checks what the commands print right afterward.
    async fn judge_new_processes(&self, judge: &Judge<'_>) {
        judge.mirror.borrow_mut().is_installed = true;
        // Killed processes need a moment to close their ports.
        sleep(Duration::from_millis(10)).await;
        judge.mirror.borrow_mut().supervise();
        sleep(millis_below(one_of(&[10, 100, 1_000, 5_000]))).await;
        Box::pin(judge.hear()).await;
    }

    /// Stops all topics with `--wait`, and checks what the command reports.
    async fn stop_and_wait(&self, judge: &Judge<'_>) {
        let before = judge.before();
        let words = format!("stop {WAITING_STOP}");
        let outcome = self.repeat_command(judge.mirror, &words, has_stopped).await;
        Box::pin(judge.judge_stop(before, &outcome)).await;
    }

    /// Repeats a check until it passes. Random kills can keep a step from completing, so they are
    /// suspended after a while.
    async fn repeat_until_ok<T>(&self, mut check: impl AsyncFnMut() -> Result<T, String>) -> T {
        let begun = Instant::now();
        let events = self.world.events.get();
        let mut calm_since: Option<Instant> = None;
        loop {
            match (check().await, calm_since) {
                (Ok(value), _) => {
                    self.world.events.set(events);
                    return value;
                }
                (Err(fault), Some(since)) if since.elapsed() > STEP_LIMIT => panic!("{fault}"),
                (Err(_), None) if begun.elapsed() > STEP_LIMIT => {
                    self.world.events.set(Events::None);
                    calm_since = Some(Instant::now());
                }
                (Err(_), _) => {}
            }
            sleep(POLL_PAUSE).await;
        }
    }

    /// Repeats a command until it ends with one of the expected outcomes.
    async fn repeat_command(
        &self,
        mirror: &Mirror,
        words: &str,
        is_expected: impl Fn(&Outcome) -> bool,
    ) -> Outcome {
        self.repeat_until_ok(async || {
            let running = mirror.borrow().command(words);
            let outcome = running.await;
            if !is_expected(&outcome) {
                return Err(format!("a command fails: {words}: {outcome:?}"));
            }
            Ok(outcome)
        })
        .await
    }

    /// Returns the rows of `describe --json`, one for each partition.
    async fn describe(&self, mirror: &Mirror) -> Vec<Value> {
        let outcome = self
            .repeat_command(mirror, "describe --json", Outcome::is_done)
            .await;
        serde_json::from_str(&outcome.output).unwrap()
    }

    fn assert_nothing_is_lost(&self) {
        let lost = &self.world.applications.borrow().needed() - &self.world.records();
        assert!(
            lost.is_empty(),
            "acknowledged records are in no topic: {lost:?}"
        );
    }

    /// Starts the chain of mirrors from the active cluster, either for the first time or as a
    /// failback.
    async fn start_mirrors(&mut self) {
        for mirror in self.chain() {
            let destination = mirror.borrow().destination.clone();
            destination.state().destroyed.clear();
            let has_blocker = self.may_differ && chance(10) && self.add_blocker(mirror);

            // The output of `truemirror plan` is compared below with what the mirror then deletes.
            // Retention and compaction in between would outdate the plan, so only quiet runs, which
            // have neither, compare it.
            let is_quiet = chance(50);
            self.world
                .events
                .set(if is_quiet { Events::Kills } else { Events::All });
            info!(
                mirror = mirror.borrow().name,
                is_quiet, "the operator starts a mirror"
            );

            if chance(30) {
                Box::pin(self.judge(mirror, "before a start").hear()).await;
            }

            let policy = mirror.borrow().settings().on_divergence;
            let planned_logs = self.check(mirror, |clusters| clusters.source_logs());
            let planning = mirror.borrow().plan();
            let mut announced = Announcements::of_plan(&planning.await);
            mirror.borrow_mut().is_installed = true;
            if chance(50) {
                self.judge_new_processes(&self.judge(mirror, "right after a start"))
                    .await;
            }
            self.await_mirroring(mirror, &mut announced).await;

            let destroyed = destination.state().destroyed.clone();
            assert!(
                self.may_differ || destroyed.is_empty(),
                "a way back without a difference destroys records: {destroyed:?}"
            );

            // Segments that were uploaded to tiered storage before an earlier failover also block a
            // truncation. The operator has then changed `on_divergence`, so the plan was made for
            // another policy.
            let has_blocker = has_blocker || mirror.borrow().settings().on_divergence != policy;
            let outdated = self.check(mirror, |clusters| {
                clusters.may_have_converged(&planned_logs)
            });
            assert!(
                !is_quiet || has_blocker || announced.are(&destroyed, &outdated),
                "the plan is wrong: it has {announced:?}, and the run {destroyed:?}"
            );

            self.assert_nothing_is_lost();
            destination.state().create_denied.clear();

            // The next mirror of the chain must not find a source that is still catching up.
            let source_ends = self.check(mirror, |clusters| clusters.source_ends());
            self.repeat_until_ok(async || {
                self.check(mirror, |clusters| clusters.has_reached(&source_ends))
            })
            .await;
        }

        self.may_differ = false;
        self.world.events.set(Events::All);
    }

    /// Makes the mirror's kind of repair impossible on its destination: it uploads segments to
    /// tiered storage to prevent a truncation, or denies the creation of topics to prevent
    /// recreating them. True if that succeeded.
    fn add_blocker(&self, mirror: &Mirror) -> bool {
        let mirror = mirror.borrow();
        if mirror.settings().on_divergence == "truncate" {
            return self.world.upload(&mirror.destination);
        }

        let mut state = mirror.destination.state();
        state.create_denied = state.topics.keys().cloned().collect();
        info!(
            cluster = state.name,
            "truemirror loses the right to create the topics"
        );
        true
    }

    async fn remove_blockers(&self, mirror: &Mirror, rows: &[Value]) {
        for row in rows {
            self.remove_blocker(mirror, reason(row)).await;
        }
    }

    /// Follows the advice in `reason`, the message of a partition whose deletion or truncation is
    /// blocked.
    async fn remove_blocker(&self, mirror: &Mirror, reason: &str) {
        if reason.contains("to give it up for the incomplete copy") {
            assert!(
                self.may_differ,
                "a complete copy counts as incomplete: {reason}"
            );
            let recovering = mirror.borrow().command("recover --all --yes");
            recovering.await;
        }

        if reason.contains("needs Create") {
            let destination = mirror.borrow().destination.clone();
            let mut state = destination.state();
            let is_whole = state
                .create_denied
                .iter()
                .all(|name| state.topics.contains_key(name));
            assert!(
                is_whole,
                "a topic is deleted without the right to create it"
            );
            state.create_denied.clear();
            return;
        }

        if !reason.contains("cannot be truncated") {
            return;
        }
        assert!(
            reason.contains("recreate"),
            "the reason has no remedy: {reason}"
        );

        mirror
            .borrow_mut()
            .configure(|settings| settings.on_divergence = "recreate");
        sleep(POLL_PAUSE * 4).await;
        let recovering = mirror.borrow().command("recover --all --yes");
        recovering.await;
    }

    /// Waits until each partition of the applications is MIRRORING. Starts the topics that an
    /// earlier failover has stopped. A mirror that is paired with its opposite direction needs that
    /// only if it cannot tell which cluster is active for a topic.
    async fn await_mirroring(&self, mirror: &Mirror, announced: &mut Announcements) {
        let partitions = self.world.applications.borrow().partitions();
        let source = mirror.borrow().source.clone();
        let start_of = |partition: &TopicPartition| {
            let mut state = source.state();
            let stored = state.partition(&partition.topic, partition.partition);
            stored.map_or(0, |stored| stored.log.start())
        };
        let first_starts: Vec<_> = partitions.iter().map(start_of).collect();

        self.repeat_until_ok(async || {
            let rows = self.describe(mirror).await;
            // Records that the source has deleted meanwhile now exist only on the destination, and
            // no earlier preview has shown them.
            for (partition, first_start) in partitions.iter().zip(&first_starts) {
                if start_of(partition) > *first_start {
                    announced.add_outdated(&partition.topic);
                }
            }

            let is_stopped = |row: &Value| {
                row["desiredState"] == "STOPPED" || reason(row).contains("has stopped this topic")
            };

            let has_pair = mirror.borrow().settings().has_pair;
            let needs_start = if has_pair {
                self.may_differ && self.has_undecided_topic(mirror).await
            } else {
                rows.iter().any(is_stopped)
            };
            if needs_start {
                let previewing = mirror.borrow().command("start --all --dry-run");
                let preview = previewing.await;
                if preview.result.is_ok() {
                    announced.add_preview(&preview.output);
                    let starting = mirror.borrow().command("start --all --yes");
                    announced.add_uncompared(&starting.await.output);
                }
            }

            self.approve_unannounced(mirror, &rows, has_pair, announced)
                .await;
            self.remove_blockers(mirror, &rows).await;
            for partition in &partitions {
                let is_of_partition = |row: &&Value| {
                    row["topic"] == *partition.topic && row["partition"] == partition.partition
                };
                match rows.iter().find(is_of_partition) {
                    Some(row) if row["state"] == "MIRRORING" && !is_stopped(row) => {}
                    Some(row) => {
                        return Err(format!(
                            "a step ends {}: {}: {partition}",
                            row["state"], row["errorMessage"]
                        ));
                    }
                    None => return Err(format!("a partition is not mirrored: {partition}")),
                }
            }
            Ok(())
        })
        .await;
        mirror.borrow_mut().has_stopped_topics = false;
    }

    /// Approves the repair of the topics that the applications have created on the destination of a
    /// one-way mirror. The topics of a pair, and those whose repair `plan` or a dry run has already
    /// shown (`announced`), must not need another approval, unless a command has said so.
    async fn approve_unannounced(
        &self,
        mirror: &Mirror,
        rows: &[Value],
        has_pair: bool,
        announced: &mut Announcements,
    ) {
        let waiting = rows
            .iter()
            .filter(|row| reason(row).contains("has approved their removal"));
        let topics: BTreeSet<_> = waiting.filter_map(|row| row["topic"].as_str()).collect();

        for topic in topics {
            if announced.is_approved(topic) || (has_pair && !announced.needs_recover(topic)) {
                continue;
            }
            assert!(self.may_differ, "an equal copy of {topic} needs approval");

            let recovering = mirror
                .borrow()
                .command(&format!("recover --topics {topic} --yes"));
            announced.add_recover(topic, &recovering.await);
        }
    }

    /// True if truemirror cannot tell which cluster has the original of a topic. That happens if a
    /// topic was too new to be mirrored before an unplanned failover, and the applications then
    /// created it again. Neither cluster's stored state says which of the two is the original.
    async fn has_undecided_topic(&self, mirror: &Mirror) -> bool {
        let running = mirror.borrow().command("status");
        running
            .await
            .output
            .contains("neither cluster has been made active")
    }

    /// Spends the time between two failovers, sometimes with an incident: the source loses its
    /// newest records, a typo deselects all topics, or the processes restart.
    async fn watch_mirrors(&mut self) {
        sleep(millis_below(5_000)).await;
        let settings = self.chain()[0].borrow().settings();
        // In a chain of three clusters, the last one does not follow when the middle one deletes
        // and recreates a topic.
        let may_recreate = self.chain().len() == 1;
        let is_repaired = match settings.on_divergence {
            "truncate" => may_recreate || !self.world.has_uploads(),
            policy => policy == "recreate" && may_recreate,
        };

        if is_repaired && settings.rescue && chance(20) {
            self.world.applications.borrow_mut().end_transactions();
            self.world.lose_tail(&self.world.clusters[self.active]);
            self.may_differ = true;
            sleep(millis_below(5_000)).await;
            self.judge_chain("after the source has lost its tail").await;
            if chance(70) {
                self.await_equal_copies().await;
            }
        } else if chance(5) {
            let mirror = self.chain()[0];
            for include in ["t-*", "t.*"] {
                mirror
                    .borrow_mut()
                    .configure(|settings| settings.include = include);
                sleep(millis_below(6_000)).await;
            }

            let rows = self.describe(mirror).await;
            assert!(
                rows.iter().all(|row| row["desiredState"] != "STOPPED"),
                "a typing error stops a topic"
            );
            self.await_equal_copies().await;
        } else if chance(25) {
            self.await_equal_copies().await;
        } else if chance(15) {
            let judge = self.judge(self.chain()[0], "right after a restart");
            judge.mirror.borrow_mut().kill_all();
            (0..below(8)).for_each(|_| self.world.let_applications_work(Events::All));
            self.judge_new_processes(&judge).await;
        }
    }

    /// Pauses the applications, and waits until every cluster of the chain has their records and
    /// consumer offsets.
    async fn await_equal_copies(&self) {
        info!("the operator waits for equal copies");
        self.world.applications.borrow_mut().end_transactions();
        let events = self.world.events.replace(Events::None);

        for mirror in self.chain() {
            self.repeat_until_ok(async || {
                let equal = self.check(mirror, |clusters| clusters.has_equal_records());
                // Tiered storage can prevent a truncation. The partition's message says what to do.
                if equal.is_err() && self.world.has_uploads() {
                    self.remove_blockers(mirror, &self.describe(mirror).await)
                        .await;
                }
                equal
            })
            .await;
            self.await_mirroring(mirror, &mut Announcements::default())
                .await;
            self.repeat_until_ok(async || {
                self.check(mirror, |clusters| clusters.has_equal_offsets())
            })
            .await;
            self.remove_forgotten_fence(mirror).await;
        }
        self.assert_nothing_is_lost();
        self.world.events.set(events);
    }

    /// truemirror cannot tell a fence that it has forgotten from the ACLs of an administrator. The
    /// operator removes only those of its ACLs for which `status` prints the command.
    async fn remove_forgotten_fence(&self, mirror: &Mirror) {
        let forgotten = std::mem::take(&mut mirror.borrow_mut().forgotten_fence);
        if forgotten.is_empty() {
            return;
        }

        let has_verdict = |status: &Outcome| status.result.is_ok();
        let status = self.repeat_command(mirror, "status", has_verdict).await;
        let mut kept = forgotten.clone();
        change_acls_as_printed(&status.output, &mut kept);

        let removed = &forgotten - &kept;
        info!(?removed, "the operator removes a forgotten fence");
        let destination = mirror.borrow().destination.clone();
        destination.change(|state| state.acls.retain(|rule| !removed.contains(rule)));
    }

    /// Moves the applications to the end of the chain. Ends when all clusters work and all mirrors
    /// are stopped.
    async fn fail_over(&mut self) {
        let chain = self.chain();
        let failover = match chain[0].borrow().settings().on_divergence {
            _ if chance(10) => Failover::Interrupted,
            "fail" => one_of(&[Failover::Planned, Failover::Hasty]),
            _ => one_of(&[
                Failover::Planned,
                Failover::Hasty,
                Failover::Paused,
                Failover::Unplanned,
                Failover::Unplanned,
            ]),
        };
        info!(?failover, "the operator fails over");

        let (last, others) = chain.split_last().unwrap();
        match failover {
            Failover::Planned => self.await_equal_copies().await,
            Failover::Interrupted => Box::pin(self.stop_through_outage(chain[0])).await,
            Failover::Hasty | Failover::Unplanned => {}
            Failover::Paused => {
                self.repeat_command(last, "pause --all", Outcome::is_done)
                    .await;
                sleep(millis_below(3_000)).await;
                Box::pin(self.judge(last, "during a pause").hear()).await;
            }
        }

        let is_planned = matches!(failover, Failover::Planned | Failover::Interrupted);
        let is_exact = is_planned || (failover == Failover::Hasty && !self.may_differ);
        let losses = if is_exact {
            Losses::Forbidden
        } else {
            Losses::Possible
        };
        if !is_planned {
            (0..below(8)).for_each(|_| self.world.let_applications_work(Events::All));
        }
        let crashes =
            failover == Failover::Unplanned || (failover == Failover::Paused && chance(50));

        if crashes {
            self.world.applications.borrow_mut().crash();
        } else {
            self.world.applications.borrow_mut().stop();
        }
        self.may_differ |= self.world.applications.borrow().has_open_transaction();
        // Once mirroring to the middle cluster has stopped, its retention can remove records that
        // the end of the chain has not received.
        self.may_differ |= !others.is_empty() && self.world.has_retention();

        if failover == Failover::Unplanned {
            self.lose_sources(&chain).await;
            self.stop(last, Losses::Possible).await;
            self.give_up_unsaved(chain[0], last);
        } else {
            for mirror in &chain {
                self.stop(mirror, losses).await;
                // Unmirrored offsets make the logs differ even if their records are aborted or have
                // expired, because the source cannot use those offsets again.
                self.may_differ |=
                    !is_exact && self.check(mirror, |clusters| clusters.lacks_offsets());
            }
        }

        self.active = (self.active + chain.len()) % self.world.clusters.len();
        self.world
            .applications
            .borrow_mut()
            .start_at(&self.world.clusters[self.active]);
        sleep(millis_below(4_000)).await;

        if failover == Failover::Unplanned {
            self.return_sources(&chain).await;
            for mirror in others {
                if mirror.borrow().is_installed {
                    self.stop(mirror, Losses::Possible).await;
                }
            }
            self.may_differ = true;
        }

        chain[0].borrow().source.change(abort_open_transactions);
        for mirror in chain {
            if mirror.borrow().is_installed && chance(30) {
                self.remove(mirror).await;
            }
        }
        sleep(millis_below(3_000)).await;
    }

    /// Marks the records that the end of the chain is missing as no longer needed, if
    /// `rescue = false`. With that setting, the failback removes them without saving them. The
    /// operator was warned: stopping the last mirror has reported an unknown loss, which includes
    /// the records that never reached the middle of the chain.
    fn give_up_unsaved(&self, first: &Mirror, last: &Mirror) {
        if last.borrow().settings().rescue {
            return;
        }
        let mut applications = self.world.applications.borrow_mut();
        let chain_ends = MirroredClusters {
            source: first.borrow().source.clone(),
            copy: last.borrow().destination.clone(),
            applications: &applications,
            follows_starts_soon: false,
        };
        let lost = chain_ends.missing();
        applications.expire(lost);
    }

    /// Returns the mirror whose processes run next to `cluster`, which is the mirror that writes to
    /// it.
    fn mirror_at_site_of(&self, cluster: &Kafka) -> &'w Mirror {
        let mut mirrors = self.world.mirrors.iter();
        mirrors
            .find(|mirror| mirror.borrow().destination.address() == cluster.address())
            .unwrap()
    }

    async fn lose_sources(&self, chain: &[&Mirror]) {
        for mirror in chain {
            let source = mirror.borrow().source.clone();
            let is_silent = chance(40);
            info!(
                cluster = source.state().name,
                is_silent, "a cluster goes down"
            );
            if is_silent {
                source.state().is_silent = true;
            } else {
                source.kill().await;
            }
        }
        sleep(millis_below(3_000)).await;
    }

    async fn return_sources(&self, chain: &[&Mirror]) {
        for mirror in chain {
            let source = mirror.borrow().source.clone();
            source.kill().await;
            let beside = self.mirror_at_site_of(&source);
            beside.borrow_mut().kill_all();
            source.change(abort_open_transactions);

            let has_pair = beside.borrow().settings().has_pair;
            match below(10) {
                0 if self.world.neighbour.is_none() && !has_pair => {
                    beside.borrow_mut().is_installed = false;
                    beside.borrow_mut().has_stopped_topics = false;
                    self.world.wipe(&source);
                    beside.borrow_mut().forgotten_fence = fence_acls(&source);
                }
                1 | 2 => self.world.lose_tail(&source),
                _ => {}
            }

            info!(cluster = source.state().name, "a cluster returns");
            source.start();
        }
    }

    /// Stops a mirror. If records are lost, the dry run before must have predicted a loss, and
    /// truemirror must have logged a warning.
    async fn stop(&mut self, mirror: &'w Mirror, losses: Losses) {
        // The commands that `hear` runs take time, in which the mirror catches up or finds its
        // source dead. They run only sometimes, because a stop must also work without that time.
        let judge = self.judge(mirror, "at a stop");
        if chance(25) {
            Box::pin(judge.hear()).await;
        }

        let has_verdict = |outcome: &Outcome| {
            matches!(
                outcome.result,
                Ok(0) | Err(OperateError::AboveLimit(_) | OperateError::NoTopic { .. })
            )
        };

        let forecast = self
            .repeat_command(mirror, "stop --all --dry-run --max-loss 0", has_verdict)
            .await;

        let log_start = self.world.story.len();
        if chance(50) {
            self.stop_and_wait(&judge).await;
        } else {
            self.repeat_command(mirror, "stop --all --yes --wait=false", Outcome::is_done)
                .await;
        }
        mirror.borrow_mut().has_stopped_topics = true;
        self.repeat_until_ok(async || {
            let rows = self.describe(mirror).await;
            match rows.iter().find(|row| row["state"] != "STOPPED") {
                Some(row) => Err(format!(
                    "a stop ends {}: {}: {}-{}",
                    row["state"], row["errorMessage"], row["topic"], row["partition"]
                )),
                None => self.check(mirror, |clusters| clusters.has_owners_configs()),
            }
        })
        .await;

        let lost: Numbers = self.check(mirror, |clusters| clusters.missing());
        let log = self.world.story.since(log_start);
        let is_warned = log
            .lines()
            .any(|line| line.contains("WARN") && line.contains("auto.offset.reset"));
        self.check(mirror, |clusters| clusters.has_valid_offsets(is_warned))
            .unwrap_or_else(|fault| panic!("after a stop {fault}"));
        if losses == Losses::Forbidden {
            self.check(mirror, |clusters| clusters.has_equal_offsets())
                .unwrap_or_else(|fault| panic!("after a stop {fault}"));
        }

        if lost.is_empty() {
            return;
        }
        assert!(
            !forecast.is_done(),
            "the forecast is 0, and the stop loses records: {lost:?}"
        );
        assert!(
            losses == Losses::Possible,
            "a stop with a living source loses records: {lost:?}"
        );
        assert!(
            log.lines()
                .any(|line| line.contains("WARN") && line.contains("missing_offsets")),
            "a stop loses records without a WARN: {lost:?}"
        );

        self.may_differ = true;
        if !mirror.borrow().settings().rescue {
            self.world.applications.borrow_mut().expire(lost);
        }
    }

    /// Deletes a stopped mirror with the `delete` command, and ends its processes.
    async fn remove(&self, mirror: &Mirror) {
        // Suspend the random kills, because a restarted process would start the mirror again from
        // scratch.
        let events = self.world.events.replace(Events::None);
        let is_gone = |outcome: &Outcome| {
            outcome.is_done() || format!("{outcome:?}").contains("UNKNOWN_CLUSTER_MIRROR")
        };
        self.repeat_command(mirror, "delete", is_gone).await;

        sleep(POLL_PAUSE * 4).await;
        let mut mirror = mirror.borrow_mut();
        mirror.is_installed = false;
        mirror.kill_all();
        self.world.events.set(events);
    }
}

/// Restarts a cluster with its data intact. The truemirror processes next to it keep running.
async fn restart(cluster: &Kafka) {
    cluster.kill().await;
    cluster.change(abort_open_transactions);
    info!(cluster = cluster.state().name, "a cluster returns");
    cluster.start();
}
