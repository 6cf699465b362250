//! Builds the `kafka-consumer-groups.sh` commands for a group that would skip records after a
//! switch. The operator can make its offsets equal in two ways: rewind the group on the
//! destination, or accept the skip and advance it on the source.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use truemirror_domain::types::TopicPartition;
use truemirror_inventory::ClusterFacts;
use truemirror_kafka::cluster::tools::quoted;

use crate::facts::mirror::MirrorFacts;

/// The maximum number of groups that get a command. The next report has the commands for the rest.
const GROUPS_WITH_COMMAND: usize = 10;

/// Up to this many partitions of a group get a command each. A group with more gets a single
/// command that reads a list of offsets.
const PARTITIONS_WITH_COMMAND: usize = 4;

#[derive(Clone, Debug)]
pub(crate) struct Skip {
    pub(crate) group: Arc<str>,
    pub(crate) partition: TopicPartition,
    /// From the group's position on the source to its position on the destination.
    pub(crate) offsets: Range<i64>,
}

pub(crate) fn rewind_step(facts: &MirrorFacts<'_>, skips: &[Skip]) -> String {
    format!(
        "stop the group's consumers, and rewind it on {}:\n{}",
        facts.destination.name(),
        reset_commands(facts.destination, skips, |offsets| offsets.start)
    )
}

pub(crate) fn accept_step(facts: &MirrorFacts<'_>, skips: &[Skip]) -> String {
    format!(
        "or, if the group does not need these records, stop its consumers and accept the skip \
         on {}:\n{}\n\
         or, to manage its offsets yourself, add it to mirror.groups.exclude",
        facts.source.name(),
        reset_commands(facts.source, skips, |offsets| offsets.end)
    )
}

fn reset_commands(
    cluster: &ClusterFacts,
    skips: &[Skip],
    target: fn(&Range<i64>) -> i64,
) -> String {
    let tools = &cluster.tools;
    let tool = tools.command("kafka-consumer-groups.sh");

    let mut by_group = BTreeMap::<_, Vec<_>>::new();
    for skip in skips {
        by_group.entry(&skip.group).or_default().push(skip);
    }

    let mut commands = Vec::new();
    for (group, skips) in by_group.into_iter().take(GROUPS_WITH_COMMAND) {
        let reset = format!("{tool} --reset-offsets --group {}", quoted(group));
        let rows = skips.iter().map(|skip| {
            (
                tools.topic(&skip.partition.topic),
                skip.partition.partition,
                target(&skip.offsets),
            )
        });

        if skips.len() > PARTITIONS_WITH_COMMAND {
            let rows: Vec<_> = rows
                .map(|(topic, index, offset)| quoted(&format!("{topic},{index},{offset}")))
                .collect();
            commands.push(format!(
                "{reset} --from-file <(printf '%s\\n' {}) --execute",
                rows.join(" ")
            ));
        } else {
            commands.extend(rows.map(|(topic, index, offset)| {
                let partition = quoted(&format!("{topic}:{index}"));
                format!("{reset} --topic {partition} --to-offset {offset} --execute")
            }));
        }
    }
    commands.join("\n")
}
