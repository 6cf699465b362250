//! Names the records that applications can miss after a switch although both logs are equal. Must
//! not refuse a switch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_domain::error_chain::chain;
use truemirror_domain::names::abridged;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::cluster::tools::in_prose;
use truemirror_sync::groups::read_all;

use super::context::Switcher;

/// By group: the partitions in which it has a commit.
type Commits = BTreeMap<Arc<str>, BTreeSet<TopicPartition>>;

impl Switcher {
    /// The warnings for a switch of these sorted topics.
    pub(super) async fn losses(&self, topics: &[Arc<str>]) -> Vec<String> {
        let groups = match self.uncopied_groups(topics).await {
            Ok(groups) if groups.is_empty() => None,
            Ok(groups) => Some(format!(
                "[mirror.groups] leaves out {}, so the destination lacks offsets of these groups. \
                 Their consumers apply auto.offset.reset, and by default skip to the end",
                abridged(&groups, 5)
            )),
            Err(error) => Some(format!(
                "truemirror cannot check the offsets of the groups that [mirror.groups] leaves \
                 out: {error}"
            )),
        };
        self.recorded_loss(topics)
            .into_iter()
            .chain(groups)
            .collect()
    }

    /// The first gap or missed deletion that no operator has acknowledged.
    fn recorded_loss(&self, topics: &[Arc<str>]) -> Option<String> {
        let context = self.context();
        let partitions = context
            .states
            .model()
            .partitions_of(&context.mirror)
            .into_iter();
        let mut losses = partitions
            .filter(|(key, _)| topics.binary_search(&key.partition.topic).is_ok())
            .filter_map(|(key, value)| {
                Some(format!("{}: {}", key.partition, value.doubts.words()?))
            });
        let first = losses.next()?;
        Some(match losses.count() {
            0 => first,
            more => format!("{first}; truemirror describe shows {more} more"),
        })
    }

    /// The groups that the mirror does not copy, and that have a commit in a partition only at the
    /// source.
    async fn uncopied_groups(&self, topics: &[Arc<str>]) -> Result<Vec<String>, String> {
        let context = self.context();
        let is_left_out = |group: &str| self.groups.is_none() || !self.group_filter.matches(group);
        let mut there = self.commits(&context.source, &is_left_out, topics).await?;
        if !there.is_empty() {
            let here = self
                .commits(
                    &context.destination,
                    &|group| there.contains_key(group),
                    topics,
                )
                .await?;
            there.retain(|group, read| here.get(group).is_none_or(|here| !read.is_subset(here)));
        }
        Ok(there
            .keys()
            .map(|group| in_prose(group).to_string())
            .collect())
    }

    async fn commits(
        &self,
        cluster: &Cluster,
        wanted: &(dyn Fn(&str) -> bool + Sync),
        topics: &[Arc<str>],
    ) -> Result<Commits, String> {
        let mut commits = Commits::new();
        for (_, found) in read_all(cluster, wanted, self.context().request_timeout).await {
            for (group, offsets) in found.map_err(|error| chain(&error).to_string())?.offsets {
                for name in offsets
                    .unwrap_or_default()
                    .into_keys()
                    .filter(|name| topics.binary_search(&name.topic).is_ok())
                {
                    commits.entry(Arc::clone(&group)).or_default().insert(name);
                }
            }
        }
        Ok(commits)
    }
}
