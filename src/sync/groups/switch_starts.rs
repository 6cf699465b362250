//! The log start offsets in the round of a planned switch. No round follows it, so it must leave
//! every group within the log that the final trims will leave.

use std::collections::BTreeMap;

use truemirror_coordinator::Upstream;
use truemirror_domain::side::BySide;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::{Cluster, Lane};
use truemirror_kafka::offsets::OffsetKind::LogStart;
use truemirror_kafka::offsets::log_ends::LogEnds;

use super::invalid_offsets::commit_of;
use super::offsets::{Copies, OffsetsByGroup};
use super::stats::RoundStats;
use crate::jobs::context::MirrorContext;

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
    pub(super) fn raise(
        &self,
        context: &MirrorContext,
        upstream: &Upstream,
        at_source: &mut OffsetsByGroup,
    ) {
        let model = context.states.model();
        let topic_ids = model.pick_topics(&context.mirror, |topic| Some(topic.source_topic_id));

        // A copy keeps the records that its source has lost as the standby, or through a shorter
        // retention than intended (`mirror/partition/history.rs`). A group can still read them
        // there, and must not skip them.
        let is_kept = |name: &TopicPartition, start: i64| {
            let source = upstream.model().zip(topic_ids.get(&name.topic));
            source.is_some_and(|(source_model, &id)| {
                source_model.active_from(name, id) >= Some(start)
                    || source_model.has_unintended_retention(&name.topic, id)
            })
        };

        for (name, committed) in at_source.values_mut().flatten() {
            if let Some(&start) = self.0.source.get(name)
                && committed.offset < start
                && !is_kept(name, start)
            {
                *committed = commit_of(start);
            }
        }
    }
}
