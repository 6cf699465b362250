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

/// The start, the end and the committed records of a log.
fn log_of(cluster: &Kafka, topic: &str, index: i32) -> Result<(i64, i64, Vec<Record>), String> {
    let mut state = cluster.state();
    let log = &state
        .partition(topic, index)
        .map_err(|code| format!("{topic}-{index}: {code}"))?
        .log;
    Ok((log.start(), log.last_stable(), log.committed()))
}

impl<'w> Operator<'w> {
    pub(in crate::journey) async fn copy_one_way(world: &'w World) {
        let operator = Self::new(world);
        let mirror = &world.mirrors[0];
        let source = &world.clusters[0];
        let copy = &world.clusters[1];
        let (prefix, start) = one_of(&[("a.", "earliest"), ("a.", "latest"), ("", "latest")]);
        let named = if prefix.is_empty() {
            String::new()
        } else {
            format!("topics.prefix = {prefix:?}")
        };
        mirror.borrow_mut().keys = format!("{named}\ntopics.start = {start:?}");
        world.may_grow.set(false);
        operator.begin();
        (0..below(30)).for_each(|_| world.let_applications_work(Events::All));
        world.applications.borrow_mut().end_transactions();
        let first_offset = |name: &TopicPartition| {
            if start == "latest" {
                log_of(source, &name.topic, name.partition).unwrap().1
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
                let (_, end, mut wanted) = log_of(source, &name.topic, name.partition)?;
                wanted.retain(|record| record.offset >= *first);
                let found = log_of(copy, &format!("{prefix}{}", name.topic), name.partition)?;
                if found.0 != *first || found.1 < end || found.2 != wanted {
                    return Err(format!(
                        "the copy of {name} differs: {found:?}, not {first} {end} {wanted:?}"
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
                (rows
                    .iter()
                    .filter(|row| row["state"] == "MIRRORING")
                    .count()
                    == starts.len())
                .then_some(())
                .ok_or_else(|| format!("{rows:?}"))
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
            let copied = copy.state().group(GROUPS[0]).offsets
                [&TopicPartition::new(&format!("{prefix}{}", name.topic), name.partition)]
                .offset;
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
