//! The log start offsets in the round of a planned switch. No round follows it, so it must leave
//! every group within the log that the final trims will leave.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::gate::Destruction;
use truemirror_domain::names::abridged;
use truemirror_domain::side::BySide;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::{Cluster, Lane};
use truemirror_kafka::offsets::OffsetKind::LogStart;
use truemirror_kafka::offsets::log_ends::LogEnds;

use super::offsets::{Copies, OffsetsByGroup, commit_of};
use super::stats::RoundStats;
use crate::jobs::context::MirrorContext;
use crate::jobs::source_topics::topic_ids;

pub(super) struct LogStarts(BySide<BTreeMap<TopicPartition, i64>>);

impl LogStarts {
    pub(super) async fn read(context: &MirrorContext, copies: &Copies) -> Self {
        let partitions: Vec<_> = copies.keys().cloned().collect();
        let read = async |cluster: &Cluster| {
            let reader = LogEnds::new(cluster, Lane::Control, context.request_timeout, [LogStart]);
            let responses = reader.of_all(&partitions).await.into_iter();
            responses
                .filter_map(|(name, response)| Some((name, response.ok().map(|[start]| start)?)))
                .collect()
        };

        let (source, destination) = tokio::join!(read(&context.source), read(&context.destination));
        Self(BySide {
            source,
            destination,
        })
    }

    /// Notes in `stats` if a copy lacks the first records of its source, or if that is unknown.
    pub(super) fn compare(&self, copies: &Copies, stats: &mut RoundStats) {
        for name in copies.keys() {
            match self.0.source.get(name).zip(self.0.destination.get(name)) {
                Some((source, destination)) => stats.may_skip |= destination > source,
                None => {
                    let message = format!("a leader did not report the start offset of {name}");
                    return stats.note_retriable(message);
                }
            }
        }
    }

    /// Raises the offsets below the source's log start offset to it, if the final trim deletes the
    /// records in between. An offset outside the log would make a group apply `auto.offset.reset`.
    ///
    /// A copy keeps the records that its source has lost as the standby, and a group must not skip
    /// them. If it is unknown whether the copy keeps them, the offset stays, and the returned
    /// warning names the group.
    pub(super) fn raise(
        &self,
        context: &MirrorContext,
        at_source: &mut OffsetsByGroup,
    ) -> Option<String> {
        let mut uncertain = BTreeMap::new();
        for (group, offsets) in at_source {
            for (name, committed) in offsets {
                let source_start = self.0.source.get(name).copied().unwrap_or(0);
                if committed.offset >= source_start {
                    continue;
                }

                match self.follows_start(context, name, source_start) {
                    Some(true) => *committed = commit_of(source_start),
                    Some(false) => {}
                    None => {
                        uncertain.insert(Arc::clone(group), name.clone());
                    }
                }
            }
        }

        let partition = uncertain.values().next()?;
        let groups = Vec::from_iter(uncertain.keys().cloned());
        Some(format!(
            "some groups have an offset below the log start offset on {}, for example in \
             {partition}, and {} may delete those records too: {}. Start their consumers with \
             auto.offset.reset=earliest, or they may skip to the end",
            context.source.name(),
            context.destination.name(),
            abridged(&groups, 5),
        ))
    }

    /// True if the copy will have no record below `source_start` after the final trim. `None` if
    /// that is unknown.
    fn follows_start(
        &self,
        context: &MirrorContext,
        name: &TopicPartition,
        source_start: i64,
    ) -> Option<bool> {
        if self.0.destination.get(name) >= Some(&source_start) {
            return Some(true);
        }

        let ids = topic_ids(&context.record(&name.topic)?);
        let trim = Destruction::LogStart {
            source_start,
            kept_below: context.ask_earlier(|earlier| earlier.partition_began_at(name, ids))?,
        };
        Some(trim.clearance().is_some())
    }
}
