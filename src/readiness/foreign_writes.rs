//! Finds the records that clients have written to a copy since the last refresh of its mirror.

use std::sync::Arc;

use futures::future::join_all;
use tokio::time::timeout;
use truemirror_domain::reasons::Code;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::values::{MirrorPartition, PartitionValue};
use truemirror_domain::types::TopicPartition;
use truemirror_inventory::TopicEnds;
use truemirror_kafka::records::log::Log;

use crate::view::MirrorView;
use crate::{Finding, Severity};

/// The most logs that one verdict reads.
const MOST_READS: usize = 8;

impl MirrorView<'_> {
    /// The ends of the destination must have been read first. Then mirroring alone never puts a
    /// copy ahead of its source.
    pub(crate) async fn foreign_write_findings(&self, ends: &BySide<TopicEnds>) -> Vec<Finding> {
        let mut reads = Vec::new();
        for topic in ends.source.keys() {
            if reads.len() < MOST_READS
                && self.active_at_source.contains(topic)
                && let Some((partition, offset)) = self.first_copy_ahead(topic, ends)
            {
                reads.push(self.foreign_write_at(partition, offset));
            }
        }
        join_all(reads).await.into_iter().flatten().collect()
    }

    fn first_copy_ahead(
        &self,
        topic: &Arc<str>,
        ends: &BySide<TopicEnds>,
    ) -> Option<(TopicPartition, i64)> {
        let copy_ends = ends.destination.get(topic)?;
        ends.source
            .get(topic)?
            .iter()
            .find_map(|(index, source_end)| {
                let ends = BySide {
                    source: *source_end,
                    destination: *copy_ends.get(index)?,
                };
                if ends.destination <= ends.source {
                    return None;
                }

                let key = MirrorPartition::new(self.mirror, topic, *index);
                let value = self.states.partition(&key).unwrap_or_default();
                Some((key.partition, first_unexplained_offset(ends, &value)?))
            })
    }

    async fn foreign_write_at(&self, partition: TopicPartition, offset: i64) -> Option<Finding> {
        let topic_id = self.destination.topic_id(&partition.topic)?;
        let log = Log::new(&self.destination.cluster, &partition, topic_id);
        let is_of_client = timeout(self.destination.time_limit, log.is_of_client(offset)).await;
        if !matches!(is_of_client, Ok(Ok(true))) {
            return None;
        }

        let source = self.source.name();
        let destination = self.destination.name();
        let text = format!("a producer wrote to {partition} on {destination} at offset {offset}");
        let remedy = format!(
            "move this producer to {source}; on_divergence determines what happens to its records"
        );
        let finding = Finding::new(Severity::Obstacle, Code::ForeignWriter, text, remedy);
        Some(finding.about([partition.topic]))
    }
}

/// The first offset of a MIRRORING copy that lies behind the end of its source.
fn first_unexplained_offset(ends: BySide<i64>, value: &PartitionValue) -> Option<i64> {
    // A copy can begin behind the control record of a stop.
    let offset = ends.source.max(value.adopted_below);
    (ends.destination > offset && value.state == PartitionState::Mirroring).then_some(offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_running_copy_that_is_ahead_needs_a_read() {
        use PartitionState::{Failed, Mirroring};

        let cases = [
            ("ahead", 10, 12, -1, Mirroring, Some(10)),
            ("ahead of an empty source", 0, 1, -1, Mirroring, Some(0)),
            ("equal ends", 10, 10, -1, Mirroring, None),
            ("a lag", 10, 7, -1, Mirroring, None),
            ("the control record of a stop", 10, 11, 11, Mirroring, None),
            ("a record behind that", 10, 12, 11, Mirroring, Some(11)),
            ("a FAILED partition", 10, 12, -1, Failed, None),
        ];
        for (case, source, destination, adopted_below, state, expected) in cases {
            let value = PartitionValue {
                state,
                adopted_below,
                ..PartitionValue::default()
            };
            let ends = BySide {
                source,
                destination,
            };
            assert_eq!(first_unexplained_offset(ends, &value), expected, "{case}");
        }
    }
}
