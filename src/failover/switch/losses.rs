//! Warns about records that applications may miss after a switch even though the destination has
//! caught up. The causes are gaps, and groups whose offsets are not synced. These warnings never
//! block the switch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_domain::names::abridged;
use truemirror_domain::side::BySide;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::cluster::tools::in_prose;
use truemirror_kafka::consumer_groups::listing::read_all_groups;

use super::context::Switcher;

/// For each group, the partitions in which it has a committed offset.
type PartitionsByGroup = BTreeMap<Arc<str>, BTreeSet<TopicPartition>>;

impl Switcher {
    /// The warnings for a switch of these sorted topics.
    pub(super) async fn losses(&self, topics: &[Arc<str>]) -> Vec<String> {
        let group_warning = match self.uncopied_groups(topics).await {
            Ok(groups) if groups.is_empty() => None,
            Ok(groups) => Some(format!(
                "[mirror.groups] excludes {}, so {} has no offsets for these groups. Their \
                 consumers will apply auto.offset.reset, which skips to the end by default",
                abridged(&groups, 5),
                self.destination_name()
            )),
            Err(error) => Some(format!(
                "truemirror cannot check the offsets of the groups that [mirror.groups] excludes: \
                 {error}"
            )),
        };

        let record_warning = self.recorded_loss(topics);
        record_warning.into_iter().chain(group_warning).collect()
    }

    /// Describes the first recorded gap in these sorted topics that no operator
    /// has acknowledged.
    fn recorded_loss(&self, topics: &[Arc<str>]) -> Option<String> {
        let context = self.context();
        let partitions = context.states.model().partitions_of(&context.mirror);
        let mut losses = partitions
            .into_iter()
            .filter(|(key, _)| topics.binary_search(&key.partition.topic).is_ok())
            .filter_map(|(key, value)| {
                let loss = value
                    .data_loss
                    .reason(&context.mirror, &key.partition.topic)?;
                Some(format!("{}: {}", key.partition, loss.message()))
            });

        let first = losses.next()?;
        Some(match losses.count() {
            0 => first,
            more => format!("{first}; truemirror describe shows {more} more"),
        })
    }

    /// The groups that are excluded from offset sync, and that have a committed offset for some
    /// partition only on the source.
    async fn uncopied_groups(&self, topics: &[Arc<str>]) -> Result<Vec<String>, String> {
        let context = self.context();
        let is_left_out = |group: &str| self.groups.is_none() || !self.group_filter.matches(group);
        let source = self
            .read_committed_offsets(&context.source, &is_left_out, topics)
            .await?;
        if source.is_empty() {
            return Ok(Vec::new());
        }

        let has_offsets = |group: &str| source.contains_key(group);
        let destination = self
            .read_committed_offsets(&context.destination, &has_offsets, topics)
            .await?;
        Ok(groups_with_missing_offsets(&BySide {
            source,
            destination,
        }))
    }

    async fn read_committed_offsets(
        &self,
        cluster: &Cluster,
        selects_group: &(dyn Fn(&str) -> bool + Sync),
        topics: &[Arc<str>],
    ) -> Result<PartitionsByGroup, String> {
        let groups = read_all_groups(cluster, selects_group, self.context().request_timeout).await;

        let mut consumer_offsets = PartitionsByGroup::new();
        for (group, offsets) in groups.map_err(|error| error.to_string())?.offsets {
            for partition in offsets.unwrap_or_default().into_keys() {
                if topics.binary_search(&partition.topic).is_ok() {
                    consumer_offsets
                        .entry(Arc::clone(&group))
                        .or_default()
                        .insert(partition);
                }
            }
        }
        Ok(consumer_offsets)
    }
}

/// The groups that have a committed offset for some partition on the source, but not on the
/// destination.
fn groups_with_missing_offsets(consumer_offsets: &BySide<PartitionsByGroup>) -> Vec<String> {
    let mut groups = Vec::new();
    for (group, at_source) in &consumer_offsets.source {
        let at_destination = consumer_offsets.destination.get(group);
        if at_destination.is_none_or(|at_destination| !at_source.is_subset(at_destination)) {
            groups.push(in_prose(group).to_string());
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    fn consumer_offsets(partitions: &[i32]) -> PartitionsByGroup {
        let mut consumer_offsets = PartitionsByGroup::new();
        for index in partitions {
            let partition = TopicPartition::of(&"orders".into(), *index);
            consumer_offsets
                .entry("billing".into())
                .or_default()
                .insert(partition);
        }
        consumer_offsets
    }

    #[test]
    fn reports_a_group_that_is_missing_an_offset_on_the_destination() {
        let cases: [(&[i32], &[i32], &[&str]); 6] = [
            (&[0, 1], &[], &["billing"]),
            (&[0, 1], &[0], &["billing"]),
            (&[0], &[1], &["billing"]),
            (&[0, 1], &[0, 1], &[]),
            (&[0], &[0, 1], &[]),
            (&[], &[0], &[]),
        ];
        for (source, destination, expected) in cases {
            let consumer_offsets = BySide {
                source,
                destination,
            }
            .map(consumer_offsets);
            assert_eq!(
                groups_with_missing_offsets(&consumer_offsets),
                expected,
                "{consumer_offsets:?}"
            );
        }
    }
}
