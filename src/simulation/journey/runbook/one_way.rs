//! A simulated scenario with a one-way mirror that has a topic prefix, or starts at the latest
//! offset. The operator mirrors the topics, stops the mirror, and in the second case also fails
//! back.

use tokio::time::sleep;
use truemirror_domain::types::TopicPartition;
use truemirror_wire::records::Record;

use super::Operator;
use crate::chance::{below, chance, millis_below, one_of};
use crate::journey::announcements::Announcements;
use crate::journey::applications::GROUPS;
use crate::journey::true_loss::{ExpectedRecords, Starts};
use crate::journey::world::{Events, World, abort_open_transactions};
use crate::kafka::Kafka;

#[derive(Debug)]
struct LogContent {
    start: i64,
    last_stable: i64,
    committed: Vec<Record>,
}

fn log_of(cluster: &Kafka, topic: &str, index: i32) -> Result<LogContent, String> {
    let mut state = cluster.state();
    let partition = state.partition(topic, index);
    let log = &partition
        .map_err(|code| format!("{topic}-{index}: {code}"))?
        .log;
    Ok(LogContent {
        start: log.start(),
        last_stable: log.last_stable(),
        committed: log.committed(),
    })
}

/// Returns the offset at which the copy of each partition must begin. `start` is the value of
/// `topics.start`.
fn expected_starts(world: &World, start: &str) -> Starts {
    let first_offset = |name: &TopicPartition| {
        if start == "latest" {
            let log = log_of(&world.clusters[0], &name.topic, name.partition);
            log.unwrap().last_stable
        } else {
            0
        }
    };

    let partitions = world.applications.borrow().partitions();
    partitions
        .into_iter()
        .map(|name| (name.clone(), first_offset(&name)))
        .collect()
}

/// Checks that each mirrored partition begins at its offset in `starts`, and has all committed
/// records from there on.
fn compare_copies(world: &World, prefix: &str, starts: &Starts) -> Result<(), String> {
    for (name, first) in starts {
        let original = log_of(&world.clusters[0], &name.topic, name.partition)?;
        let end = original.last_stable;
        let mut records = original.committed;
        records.retain(|record| record.offset >= *first);

        let copy_topic = format!("{prefix}{}", name.topic);
        let copied = log_of(&world.clusters[1], &copy_topic, name.partition)?;
        if copied.start != *first || copied.last_stable < end || copied.committed != records {
            return Err(format!(
                "the copy of {name} differs: {copied:?}, not {first} {end} {records:?}"
            ));
        }
    }
    Ok(())
}

/// Asserts that the consumer offsets are synced. An offset below the start of the mirrored
/// partition must have been raised to that start.
fn assert_offsets_are_synced(world: &World, prefix: &str, starts: &Starts) {
    let commits = world.clusters[0].state().group(GROUPS[0]).offsets.clone();
    for (name, commit) in commits {
        let of_copy = TopicPartition::new(&format!("{prefix}{}", name.topic), name.partition);
        let copied = world.clusters[1].state().group(GROUPS[0]).offsets[&of_copy].offset;
        assert_eq!(
            copied,
            commit.offset.max(starts[&name]),
            "the commit in {name}"
        );
    }
}

impl<'w> Operator<'w> {
    pub(in crate::journey) async fn copy_one_way(world: &'w World) {
        let operator = Self::new(world);
        let mirror = &world.mirrors[0];
        let source = &world.clusters[0];

        let (prefix, start) = one_of(&[("a.", "earliest"), ("a.", "latest"), ("", "latest")]);
        let prefix_key = if prefix.is_empty() {
            String::new()
        } else {
            format!("topics.prefix = {prefix:?}")
        };
        mirror.borrow_mut().keys = format!("{prefix_key}\ntopics.start = {start:?}");

        world.may_grow.set(false);
        operator.start_applications();
        (0..below(30)).for_each(|_| world.let_applications_work(Events::All));
        world.applications.borrow_mut().end_transactions();

        let starts = expected_starts(world, start);
        let are_equal = async || compare_copies(world, prefix, &starts);

        let mut judge = operator.judge(mirror, "before the first start");
        judge.duty = ExpectedRecords {
            topics: None,
            prefix,
            starts: starts.clone(),
        };
        Box::pin(judge.hear()).await;

        mirror.borrow_mut().is_installed = true;
        if chance(50) {
            judge.step = "right after the first start";
            operator.judge_new_processes(&judge).await;
        }
        while chance(50) {
            sleep(millis_below(6_000)).await;
            mirror.borrow_mut().kill_all();
        }

        operator
            .repeat_until_ok(async || {
                let rows = operator.describe(mirror).await;
                let mirroring = rows.iter().filter(|row| row["state"] == "MIRRORING");
                if mirroring.count() != starts.len() {
                    return Err(format!("{rows:?}"));
                }
                Ok(())
            })
            .await;

        world.events.set(Events::Kills);
        sleep(millis_below(20_000)).await;
        judge.step = "during the copy";
        Box::pin(judge.hear()).await;
        world.applications.borrow_mut().stop();
        world.events.set(Events::None);
        source.change(abort_open_transactions);
        operator.repeat_until_ok(&are_equal).await;

        judge.step = "at a stop";
        operator.stop_and_wait(&judge).await;
        are_equal().await.unwrap();
        assert_offsets_are_synced(world, prefix, &starts);

        if prefix.is_empty() {
            operator.fail_back_after_late_start().await;
        }
    }

    /// Starts the reverse mirror. It must not delete the records from before the late start, which
    /// only the original cluster has, even if the reverse mirror's source has an outage.
    async fn fail_back_after_late_start(&self) {
        let reverse_mirror = &self.world.mirrors[1];
        let copy = &self.world.clusters[1];

        if chance(50) {
            self.remove(&self.world.mirrors[0]).await;
        }
        reverse_mirror.borrow_mut().is_installed = true;
        self.await_mirroring(reverse_mirror, &mut Announcements::default())
            .await;

        copy.kill().await;
        reverse_mirror.borrow_mut().kill_all();
        sleep(millis_below(30_000)).await;
        copy.start();
        Box::pin(self.judge(reverse_mirror, "after an outage").hear()).await;
        sleep(millis_below(60_000)).await;
        self.assert_nothing_is_lost();
    }
}
