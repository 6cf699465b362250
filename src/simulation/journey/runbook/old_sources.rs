//! A simulated scenario with a long-lived source cluster, whose logs start far above offset 0 and
//! consist mostly of holes from compaction. The operator mirrors it, lets an outage leave gaps, and
//! fails over.
//!
//! truemirror must fill or skip these offsets on the destination. Each `mirror.fill.method` may use
//! only its own techniques.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::sleep;
use tracing::info;
use truemirror_domain::types::TopicPartition;

use super::{Losses, Mirror, Operator, reason, restart};
use crate::chance::{below, chance, millis_below, offset_between, one_of};
use crate::journey::announcements::Announcements;
use crate::journey::applications::{GROUPS, VERSIONED};
use crate::journey::world::{Events, World};
use crate::kafka::{Cleaner, Commit, Fill, Kafka, State};

/// A log start offset above the `prefix_limit` setting. That is too far to reach by appending
/// fillers, so the destination must skip offsets.
const FAR: i64 = 300_000_000_000;

const HOUR_MS: i64 = 3_600_000;

/// A group that has consumers at the destination only.
const READER: &str = "reader";

/// How long the scenario leaves the destination's log cleaner stuck. truemirror reports a stuck
/// cleaner after ten minutes, and killed processes can delay the start of that period.
const STUCK: Duration = Duration::from_secs(720);

/// When truemirror encounters offsets without records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FillPhase {
    FirstCopy,
    Outage,
}

/// The techniques with which such offsets were filled on the destination.
pub(crate) type FillsUsed = BTreeSet<(FillPhase, Fill)>;

impl<'w> Operator<'w> {
    pub(crate) async fn copy_old_sources(world: &'w World) -> FillsUsed {
        let mut operator = Self::new(world);
        let mut fills_used = FillsUsed::new();
        operator.begin_old().await;
        let planning = operator.first().borrow().plan();
        planning.await;

        for phase in [FillPhase::FirstCopy, FillPhase::Outage] {
            let has_reader = phase == FillPhase::Outage && chance(30);
            if phase == FillPhase::Outage {
                operator.leave_gaps(has_reader).await;
            }
            operator.judge_chain("before a fill").await;
            let goes_on = Box::pin(operator.fill()).await;
            let fills = std::mem::take(&mut world.clusters[1].state().fills);
            for fill in fills {
                operator.assert_allowed(phase, fill, has_reader);
                fills_used.insert((phase, fill));
            }
            if !goes_on {
                return fills_used;
            }
        }

        world.clusters[1].state().groups.remove(READER);
        // The failback must treat the filled logs as identical. `on_divergence` is "fail", so any
        // difference would make it fail.
        Box::pin(operator.fail_over()).await;
        Box::pin(operator.start_mirrors()).await;
        sleep(millis_below(5_000)).await;
        Box::pin(operator.await_equal_copies()).await;
        fills_used
    }

    /// Returns the mirror whose source is the long-lived cluster.
    fn first(&self) -> &'w Mirror {
        &self.world.mirrors[0]
    }

    fn method(&self) -> &'static str {
        self.first().borrow().fill_method.unwrap()
    }

    fn policy_has(&self, partition: &TopicPartition, word: &str) -> bool {
        let source = self.world.clusters[0].state();
        source
            .config(&partition.topic, "cleanup.policy")
            .contains(word)
    }

    /// Creates a changelog and other topics, and gives them old records.
    async fn begin_old(&self) {
        let partitions = {
            let mut applications = self.world.applications.borrow_mut();
            let policy = one_of(&["compact", "compact", "compact,delete"]);
            let plain = [("cleanup.policy", policy)];
            applications.add_topic_with(if chance(30) { VERSIONED } else { &plain });
            applications.add_topic_with(&[]);
            if chance(40) {
                applications.add_topic();
            }
            applications.start_at(&self.world.clusters[0]);
            applications.partitions()
        };

        let far = if self.method() == "takeover" { FAR } else { 70 };
        for partition in &partitions {
            if self.policy_has(partition, "delete") && chance(70) {
                self.move_start(partition, one_of(&[7, 700, far]));
            }
            self.write_past(partition).await;
        }
        (0..below(10)).for_each(|_| self.world.let_applications_work(Events::All));
    }

    /// Advances the source's log by this many offsets, and then lets retention remove all of its
    /// records.
    fn move_start(&self, partition: &TopicPartition, offsets: i64) {
        info!(%partition, offsets, "the start of a log moves behind its end");
        self.world
            .shrink(&self.world.clusters[0], partition, |log| {
                log.skip(offsets);
                log.expire(log.end());
            });
    }

    /// Writes records with holes between them.
    async fn write_past(&self, partition: &TopicPartition) {
        let applications = &self.world.applications;
        let source = &self.world.clusters[0];
        let count = one_of(&[1, 4, 8, 12]);
        let times = below(8);
        let begun_ms = source.state().now_ms();

        for left in (0..count).rev() {
            let time = match times {
                0 => begun_ms,
                // Some of these times lie in the future.
                1 => begun_ms + offset_between(-60, 3) * HOUR_MS,
                2 => begun_ms - left,
                3 => source.state().now_ms(),
                _ => begun_ms - left * 5 * HOUR_MS,
            };
            applications.borrow_mut().write_with_hole(partition, time);
            // Let the clock advance, because a broker rolls its segments by the timestamps of the
            // records.
            sleep(Duration::from_millis(10)).await;
        }

        // This leaves holes inside of batches, and batches without records.
        if self.policy_has(partition, "compact") && chance(30) {
            let young = source.state().young(&partition.topic);
            self.world
                .shrink(&self.world.clusters[0], partition, |log| {
                    log.compact(offset_between(log.start(), log.end()).min(log.end_before(young)));
                });
        }
    }

    /// Kills the processes, and then lets the source receive records and delete them.
    async fn leave_gaps(&self, has_reader: bool) {
        info!(has_reader, "an outage begins");
        self.world.events.set(Events::None);
        self.first().borrow_mut().is_installed = false;
        self.first().borrow_mut().kill_all();
        self.world.applications.borrow_mut().end_transactions();

        let partitions = self.world.applications.borrow().partitions();
        for partition in &partitions {
            if self.policy_has(partition, "delete") && chance(70) {
                self.move_start(partition, offset_between(1, 300));
            }
            if chance(70) {
                self.write_past(partition).await;
            }
        }

        if has_reader {
            let mut destination = self.world.clusters[1].state();
            let group = destination.group(READER);
            group.has_consumers = true;
            let commits = partitions
                .into_iter()
                .map(|partition| (partition, Commit::default()));
            group.offsets.extend(commits);
        }
    }

    /// Starts the processes, and waits until the destination has reached the source's end offsets.
    /// Returns false if the operator has stopped the mirror in the middle instead.
    async fn fill(&mut self) -> bool {
        let world = self.world;
        let mirror = self.first();
        let destination = &world.clusters[1];
        let ends = self.check(mirror, |clusters| clusters.source_ends());
        world.events.set(one_of(&[Events::Kills, Events::All]));
        mirror.borrow_mut().is_installed = true;

        let is_stuck = destination.state().cleaner == Some(Cleaner::Stuck);
        match below(10) {
            _ if is_stuck => Box::pin(self.repair_cleaner()).await,
            0 | 1 => {
                await_fill(destination).await;
                Box::pin(self.stop_in_the_middle()).await;
                return false;
            }
            2 | 3 => {
                await_fill(destination).await;
                restart(destination).await;
            }
            4..7 => {
                await_fill(destination).await;
                self.judge_chain("during a fill").await;
            }
            _ => {}
        }

        self.repeat_until_ok(async || self.check(mirror, |clusters| clusters.has_reached(&ends)))
            .await;
        // Add no more partitions, so that from here on each one has been MIRRORING. No later stop
        // of the mirror may then leave fillers in the lead-in.
        world.may_grow.set(false);
        self.await_mirroring(mirror, &mut Announcements::default())
            .await;
        Box::pin(self.await_equal_copies()).await;
        self.judge_chain("after a fill").await;
        true
    }

    async fn stop_in_the_middle(&mut self) {
        info!("the operator stops the mirror in the middle of a fill");
        let mirror = self.first();
        let destination = &self.world.clusters[1];
        self.world.applications.borrow_mut().stop();
        if chance(40) {
            self.lose_sources(&[mirror]).await;
        }

        self.stop(mirror, Losses::Possible).await;
        self.check(mirror, |clusters| clusters.has_first_records())
            .unwrap_or_else(|fault| panic!("after a stop {fault}"));
        self.repeat_until_ok(async || {
            if destination.state().has_guest_replica() {
                return Err("a stopped partition has a replica on truemirror".to_owned());
            }
            Ok(())
        })
        .await;
    }

    /// Leaves the destination's log cleaner stuck for a while, and then repairs it. After a long
    /// time, a WARN in the log must mention the cleaner, and so must the message of each partition
    /// that still has fillers.
    async fn repair_cleaner(&self) {
        let world = self.world;
        let destination = &self.world.clusters[1];
        sleep(Duration::from_secs(30)).await;

        // The source can die at any moment of a fill, so consumer offsets must be synced already.
        let committed = world.clusters[0].state().group(GROUPS[0]).offsets.clone();
        self.repeat_until_ok(async || {
            let copied = destination.state().group(GROUPS[0]).offsets.clone();
            let lacking = committed
                .keys()
                .find(|partition| !copied.contains_key(partition));
            lacking.map_or(Ok(()), |partition| {
                Err(format!("a group gets no offset during a fill: {partition}"))
            })
        })
        .await;

        if chance(40) {
            let events = world.events.replace(Events::None);
            sleep(STUCK).await;

            let story = world.story.since(0);
            let is_warning = |line: &str| line.contains("WARN") && line.contains("cleaner");
            for row in self.describe(self.first()).await {
                let topic = row["topic"].as_str().unwrap();
                let index = i32::try_from(row["partition"].as_i64().unwrap()).unwrap();
                let mut state = destination.state();
                let partition = state.partition(topic, index);
                if partition.is_ok_and(|partition| partition.log.first_without_key().is_some()) {
                    assert!(
                        row["state"] == "LOG_TRUNCATION" && reason(&row).contains("cleaner"),
                        "the reason does not name a stuck cleaner: {row}"
                    );
                    assert!(story.lines().any(is_warning), "a stuck cleaner has no WARN");
                }
            }
            world.events.set(events);
        }

        info!("the operator repairs the cleaner");
        destination.state().cleaner = Some(Cleaner::On);
    }

    /// Asserts that the configured fill method is allowed to use the technique `fill`.
    fn assert_allowed(&self, phase: FillPhase, fill: Fill, has_reader: bool) {
        let method = self.method();
        let cleaner = self.world.clusters[1].state().cleaner;
        let is_allowed = match fill {
            Fill::Jump | Fill::ServedHole => method == "takeover",
            Fill::RecordsWithoutKey => {
                method == "append" && phase == FillPhase::FirstCopy && cleaner != Some(Cleaner::Off)
            }
            Fill::EmptyRecords => {
                phase == FillPhase::FirstCopy || (method != "control-records" && !has_reader)
            }
            Fill::ControlRecord => true,
        };
        assert!(
            is_allowed,
            "{method} fills with {fill:?} in {phase:?}: the cleaner is {cleaner:?}, \
             has_reader={has_reader}"
        );
    }
}

/// Waits for a moment in the middle of a fill.
async fn await_fill(destination: &Kafka) {
    let has_begun = |state: &mut State| (!state.fills.is_empty()).then_some(());
    destination
        .wait_for(Duration::from_secs(30), has_begun)
        .await;
    sleep(millis_below(one_of(&[1, 100, 2_000]))).await;
}
