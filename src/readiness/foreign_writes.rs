//! Finds the records that clients have written to a copy since the last refresh of its mirror.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use tokio::time::timeout;
use truemirror_domain::reasons::Code;
use truemirror_domain::state_topic::group_records::Ends;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::records::log::Log;

use crate::direction::Direction;
use crate::{Finding, Severity};

/// The most logs that one verdict reads.
const READ: usize = 8;

impl Direction<'_> {
    /// `copies` were read before `originals`, so mirroring never puts a copy ahead.
    pub(crate) async fn of_foreign_writes(
        &self,
        originals: &BTreeMap<Arc<str>, Ends>,
        copies: &BTreeMap<Arc<str>, Ends>,
    ) -> Vec<Finding> {
        let mut reads = Vec::new();
        for (name, ends) in originals
            .iter()
            .filter(|(name, _)| self.active.contains(*name))
        {
            let ahead = ends.iter().find_map(|(index, end)| {
                let copied = copies
                    .get(name)?
                    .get(index)
                    .filter(|copied| *copied > end)?;
                let value = self
                    .states
                    .partition(&MirrorPartition::new(self.mirror, name, *index))
                    .unwrap_or_default();
                // A copy can begin behind the control record of a stop.
                let offset = value.adopted_below.max(*end);
                (*copied > offset && value.state == PartitionState::Mirroring)
                    .then(|| (TopicPartition::of(name, *index), offset))
            });
            if let Some((partition, offset)) = ahead.filter(|_| reads.len() < READ) {
                reads.push(self.foreign_write(partition, offset));
            }
        }
        join_all(reads).await.into_iter().flatten().collect()
    }

    async fn foreign_write(&self, partition: TopicPartition, offset: i64) -> Option<Finding> {
        let source = self.source.name;
        let destination = self.destination.name;
        let topic_id = self.destination.listing.as_ref()?.id_of(&partition.topic)?;
        let log = Log::new(self.destination.cluster, &partition, topic_id);
        timeout(self.patience, log.is_of_client(offset))
            .await
            .ok()?
            .ok()?
            .then_some(())?;

        let remedy =
            format!("move this producer to {source}; on_divergence decides about its records");
        let text = format!("a client has written offset {offset} of {partition} at {destination}");
        Some(
            Finding::new(Severity::Obstacle, Code::ForeignWriter, text, remedy)
                .about([partition.topic]),
        )
    }
}
