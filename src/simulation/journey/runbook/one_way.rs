//! The operator of a mirror with a prefix or a late start: the copy, a stop, and for a late start
//! the way back.

use std::collections::BTreeMap;

use tokio::time::sleep;
use truemirror_domain::types::TopicPartition;
use truemirror_wire::records::Record;

use super::Operator;
use crate::chance::{below, chance, millis_below, one_of};
use crate::journey::announcements::Announcements;
use crate::journey::applications::GROUPS;
use crate::journey::deployment::Outcome;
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

impl<'w> Operator<'w> {
    pub(in crate::journey) async fn copy_one_way(world: &'w World) {
        let operator = Self::new(world);
        let mirror = &world.mirrors[0];
        let source = &world.clusters[0];
        let copy = &world.clusters[1];

        let (prefix, start) = one_of(&[("a.", "earliest"), ("a.", "latest"), ("", "latest")]);
        let prefix_key = if prefix.is_empty() {
            String::new()
        } else {
            format!("topics.prefix = {prefix:?}")
        };
        mirror.borrow_mut().keys = format!("{prefix_key}\ntopics.start = {start:?}");

        world.may_grow.set(false);
        operator.begin();
        (0..below(30)).for_each(|_| world.let_applications_work(Events::All));
        world.applications.borrow_mut().end_transactions();

        let first_offset = |name: &TopicPartition| {
            if start == "latest" {
                log_of(source, &name.topic, name.partition)
                    .unwrap()
                    .last_stable
            } else {
                0
            }
        };
        let starts: BTreeMap<_, _> = world
            .applications
            .borrow()
            .partitions()
            .into_iter()
            .map(|name| (name.clone(), first_offset(&name)))
            .collect();

        let are_equal = async || {
            for (name, first) in &starts {
                let original = log_of(source, &name.topic, name.partition)?;
                let end = original.last_stable;
                let mut records = original.committed;
                records.retain(|record| record.offset >= *first);

                let copied = log_of(copy, &format!("{prefix}{}", name.topic), name.partition)?;
                if copied.start != *first || copied.last_stable < end || copied.committed != records
                {
                    return Err(format!(
                        "the copy of {name} differs: {copied:?}, not {first} {end} {records:?}"
                    ));
                }
            }
            Ok(())
        };

        mirror.borrow_mut().is_installed = true;
        while chance(50) {
            sleep(millis_below(6_000)).await;
            mirror.borrow_mut().kill_all();
        }

        operator
            .until(async || {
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
        world.applications.borrow_mut().stop(false);
        world.events.set(Events::None);
        source.change(abort_open_transactions);
        operator.until(&are_equal).await;

        operator
            .command(mirror, "stop --all --yes --wait", Outcome::is_done)
            .await;
        are_equal().await.unwrap();

        let commits = source.state().group(GROUPS[0]).offsets.clone();
        for (name, commit) in commits {
            let of_copy = TopicPartition::new(&format!("{prefix}{}", name.topic), name.partition);
            let copied = copy.state().group(GROUPS[0]).offsets[&of_copy].offset;
            assert_eq!(
                copied,
                commit.offset.max(starts[&name]),
                "the commit in {name}"
            );
        }

        if prefix.is_empty() {
            if chance(50) {
                operator.remove(mirror).await;
            }
            world.mirrors[1].borrow_mut().is_installed = true;
            operator
                .await_mirroring(&world.mirrors[1], &mut Announcements::default())
                .await;

            copy.kill().await;
            world.mirrors[1].borrow_mut().kill_all();
            sleep(millis_below(30_000)).await;
            copy.start();
            sleep(millis_below(60_000)).await;
            operator.assert_nothing_is_lost();
        }
    }
}
