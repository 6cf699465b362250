//! Compares a small offset range of one partition on both clusters. A running mirror uses this to
//! verify its copies in the background.

use std::sync::Arc;

use truemirror_domain::side::{BySide, Side};
use truemirror_domain::types::{TopicId, TopicPartition};
use truemirror_kafka::cluster::Cluster;

use super::guarantees::Guarantees;
use super::partition::PartitionCheck;
use super::report::{LogRange, Outcome, PartitionReport};
use super::sides::Sides;
use super::{BothTopics, PartitionHistory, VerifyOptions};

/// Some offsets of one partition, and both clusters.
#[derive(Clone, Debug)]
pub struct Sample {
    /// Where the records come from.
    pub source: Cluster,
    /// Where the copy is.
    pub destination: Cluster,
    /// The partition.
    pub partition: TopicPartition,
    /// The ids of the topic and of its copy.
    pub topic_ids: BySide<TopicId>,
    /// What truemirror has stored about the partition's past, for example that the destination was
    /// once an ordinary topic.
    pub history: PartitionHistory,
    /// The offsets.
    pub offsets: LogRange,
    /// How to read.
    pub options: VerifyOptions,
}

impl Sample {
    /// Compares these offsets, as far as both logs have them. A read error is reported as the
    /// outcome.
    #[truemirror_host::boxed]
    pub async fn compare(self) -> PartitionReport {
        let both = BothTopics {
            source: &self.source,
            destination: &self.destination,
            source_id: self.topic_ids.source,
            destination_id: self.topic_ids.destination,
        };
        let sides = both.sides(&self.partition, self.options);
        let sides = sides.once_compacted_below(self.history.compacted_below);
        let ends = match sides.both_ends().await {
            Ok(ends) => ends,
            Err(error) => {
                let reason = error.to_string();
                return PartitionReport::new(&self.partition, Outcome::Unreadable { reason });
            }
        };

        let job = PartitionCheck {
            switched_at: None,
            progress: Arc::default(),
            sample: Some(self.offsets),
            common: self.history.common,
            compacted_below: 0,
            guarantees: Guarantees::default(),
            ends,
            sides,
        };
        // Timestamp lookups are not compared. Any difference in a sample makes the partition
        // FAILED, and a differing lookup does not justify that.
        let (report, _) = job.clone().run().await;
        if !matches!(report.outcome, Outcome::Different(_)) {
            return report;
        }

        // The comparison above assumed that the topic is not compacted. Where it is or was, each
        // side may lack records that the other still has, so those offsets are compared again with
        // that in mind.
        let is_compacted_now = may_be_compacted(&job.sides).await;
        let compacted_below = job.sides.compacted_below(is_compacted_now);
        if self.offsets.start >= compacted_below {
            return report;
        }

        let compacted = PartitionCheck {
            compacted_below,
            ..job
        };
        let (mut report, _) = compacted.run().await;
        if let Outcome::Different(difference) = &report.outcome
            && difference.only_at_destination
            && difference.offset < Some(compacted_below)
        {
            report.outcome = Outcome::Uncertain {
                reason: "the source may have deleted the key".to_owned(),
            };
        }
        report
    }
}

/// True unless both clusters say that they do not compact the topic.
async fn may_be_compacted(sides: &Sides) -> bool {
    let is_plain = async |side| matches!(sides.compaction(side).await, Ok(None));
    !(is_plain(Side::Source).await && is_plain(Side::Destination).await)
}
