//! The finding about groups that have not reached the start of a copy.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::join_all;
use tokio::time::timeout;
use truemirror_domain::names::abridged;
use truemirror_domain::reasons::Code;
use truemirror_kafka::cluster::Lane;
use truemirror_kafka::cluster::tools::in_prose;
use truemirror_kafka::consumer_groups::offsets::read_groups;

use crate::direction::{Direction, in_words};
use crate::verdict::{Finding, Severity};

impl Direction<'_> {
    pub(crate) async fn of_late_start(&self, used: &BTreeSet<Arc<str>>) -> Option<Finding> {
        let mut notes = self.states.late_starts(self.mirror);
        notes.retain(|name, note| used.contains(name) && !note.first_offsets.is_empty());
        notes.first_key_value()?;
        // The copy of such a commit stands at the start.
        let has_source = self.source.listing.is_some();
        let seen = if has_source {
            self.source
        } else {
            self.destination
        };
        let filter = &self.inspector.mirror.groups.filter;
        let mut reads = Vec::new();
        for broker in seen.listing.as_ref()?.brokers.keys() {
            reads.push(timeout(self.patience, async move {
                let connection = seen.cluster.broker(*broker, Lane::Groups).await.ok()?;
                read_groups(
                    &connection,
                    |group| filter.matches(group),
                    seen.cluster.options().request_timeout,
                )
                .await
                .ok()
            }));
        }
        let mut groups = BTreeSet::new();
        let mut topics = BTreeSet::new();
        for found in join_all(reads).await {
            let Ok(Some(found)) = found else {
                let text = format!(
                    "{} does not say which groups stand in front of the start of the copies",
                    seen.name
                );
                return Some(Finding::new(
                    Severity::Note,
                    Code::LateStart,
                    text,
                    "repeat the command",
                ));
            };
            for (group, offsets) in found.offsets {
                for (name, commit) in offsets.into_iter().flatten() {
                    let [original, copy] = [self.source, self.destination]
                        .map(|seen| seen.cluster.leaders().topic_id(&name.topic));
                    let start = notes
                        .get(&name.topic)
                        .map_or(0, |note| note.first_offset(name.partition, original, copy));
                    if start > 0 && (commit.offset < start || !has_source && commit.offset == start)
                    {
                        groups.insert(in_prose(&group));
                        topics.insert(name.topic);
                    }
                }
            }
        }
        groups.first()?;
        let groups = abridged(&Vec::from_iter(groups), 20);
        let topics = Vec::from_iter(topics);
        let text = format!(
            "the copy of {} began late, so these groups can skip records at {}: {groups}",
            in_words(&topics),
            self.destination.name
        );
        Some(
            Finding::new(
                Severity::Task,
                Code::LateStart,
                text,
                format!("let them catch up at {}, or delete them", self.source.name),
            )
            .about(topics),
        )
    }
}
