//! The finding about groups whose commits lie in front of a copy that began late, with
//! `topics.start`. These groups would skip records at the destination.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_domain::names::abridged;
use truemirror_domain::reasons::Code;
use truemirror_domain::side::Side;
use truemirror_inventory::ClusterInventory;
use truemirror_kafka::cluster::tools::in_prose;
use truemirror_kafka::consumer_groups::offsets::BrokerGroups;

use crate::verdict::{Finding, Severity};
use crate::view::MirrorView;
use crate::words::in_words;

impl MirrorView<'_> {
    /// `moving` has the topics that a switch would move.
    pub(crate) async fn late_start_finding(&self, moving: &BTreeSet<Arc<str>>) -> Option<Finding> {
        let mut notes = self.states.late_starts(self.mirror);
        notes.retain(|name, note| moving.contains(name) && !note.first_offsets.is_empty());
        if notes.is_empty() {
            return None;
        }

        // The destination has copies of the commits, so it serves if the source is silent.
        let (side, cluster) = match (self.source.metadata(), self.destination.metadata()) {
            (Some(_), _) => (Side::Source, self.source),
            (None, Some(_)) => (Side::Destination, self.destination),
            (None, None) => return None,
        };
        let Some(responses) = self.read_copied_groups(cluster).await else {
            let name = cluster.name();
            let text = format!(
                "{name} did not report which groups still need records from before mirroring \
                 started"
            );
            let remedy = "run the command again";
            return Some(Finding::new(Severity::Note, Code::LateStart, text, remedy));
        };

        let mut groups = BTreeSet::new();
        let mut topics = BTreeSet::new();
        for (group, offsets) in responses.offsets {
            for (partition, commit) in offsets.into_iter().flatten() {
                let Some(note) = notes.get(&partition.topic) else {
                    continue;
                };
                let id_at =
                    |facts: &ClusterInventory| facts.cluster.leaders().topic_id(&partition.topic);
                let copy_start = note.first_offset(
                    partition.partition,
                    id_at(self.source),
                    id_at(self.destination),
                );
                if can_skip_records(side, commit.offset, copy_start) {
                    groups.insert(in_prose(&group));
                    topics.insert(partition.topic);
                }
            }
        }
        if groups.is_empty() {
            return None;
        }

        let groups = abridged(&Vec::from_iter(groups), 20);
        let topics = Vec::from_iter(topics);
        let text = format!(
            "the older records of {} were not mirrored, so these groups may skip records on {}: \
             {groups}",
            in_words(&topics),
            self.destination.name()
        );
        let remedy = format!(
            "let them catch up on {}, or delete them",
            self.source.name()
        );
        Some(Finding::new(Severity::Task, Code::LateStart, text, remedy).about(topics))
    }

    /// The commits of the groups that the mirror copies; `None` unless every coordinator responds.
    pub(crate) async fn read_copied_groups(
        &self,
        facts: &ClusterInventory,
    ) -> Option<BrokerGroups> {
        let is_selected = |group: &str| self.inspector.mirror.groups.filter.matches(group);
        facts.groups(&is_selected).await.ok()
    }
}

/// True if a group with this commit at this side may need records in front of the copy.
fn can_skip_records(side: Side, committed: i64, copy_start: i64) -> bool {
    let is_in_front = match side {
        Side::Source => committed < copy_start,
        // A commit in front of the start is copied as the start, so the two look the same here.
        Side::Destination => committed <= copy_start,
    };
    copy_start > 0 && is_in_front
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_at_the_start_is_in_doubt_only_without_the_source() {
        let cases = [
            (Side::Source, 99, 100, true),
            (Side::Source, 100, 100, false),
            (Side::Destination, 100, 100, true),
            (Side::Destination, 101, 100, false),
            (Side::Destination, 0, 0, false),
        ];
        for (side, committed, copy_start, expected) in cases {
            assert_eq!(
                can_skip_records(side, committed, copy_start),
                expected,
                "{side} {committed}"
            );
        }
    }
}
