//! The format of the source watch, in state records and in messages. These fields hold the number
//! of late records in each partition, and the producers that wrote them.

use std::sync::Arc;

use truemirror_domain::state_topic::source_watch::{LateProducer, SourceWatch, WatchedPartition};
use truemirror_domain::types::{ProducerId, TopicId};

use super::schema::wire_struct;

wire_struct! {
    /// The watch on a source topic.
    pub struct SourceWatchFields {
        /// When the watch began, in milliseconds since 1970; -1: there is no watch.
        began_ms: i64 [0..] = -1,
        /// The watch has ended.
        is_over: bool [0..],
        /// The source topic.
        topic_id: TopicId [0..],
        /// Its partitions, by index.
        partitions: Vec<WatchedPartitionFields> [0..],
        /// The first producers that wrote after the failover.
        producers: Vec<LateProducerFields> [0..],
    }
}

wire_struct! {
    /// A partition of a watched topic.
    pub struct WatchedPartitionFields {
        /// Offsets from here on are not counted yet, or -1.
        end: i64 [0..],
        /// The number of records written since the failover.
        records: i64 [0..],
        /// The offset of the first of them, or -1.
        first_offset: i64 [0..],
    }
}

wire_struct! {
    /// A producer that wrote to the source after the failover.
    pub struct LateProducerFields {
        /// The producer id.
        producer_id: ProducerId [0..] = ProducerId::NONE,
        /// Its transactional id, or null.
        transactional_id: Option<Arc<str>> [0..],
    }
}

impl From<&LateProducer> for LateProducerFields {
    fn from(producer: &LateProducer) -> Self {
        Self {
            producer_id: producer.producer_id,
            transactional_id: producer.transactional_id.clone(),
        }
    }
}

impl From<&LateProducerFields> for LateProducer {
    fn from(fields: &LateProducerFields) -> Self {
        Self {
            producer_id: fields.producer_id,
            transactional_id: fields.transactional_id.clone(),
        }
    }
}

impl SourceWatchFields {
    pub(super) fn of(watch: &SourceWatch) -> Self {
        let partitions = watch
            .partitions
            .iter()
            .map(|partition| WatchedPartitionFields {
                end: partition.end,
                records: partition.records,
                first_offset: partition.first_offset,
            });
        Self {
            began_ms: watch.began_ms,
            is_over: watch.is_over,
            topic_id: watch.topic_id,
            partitions: partitions.collect(),
            producers: watch.producers.iter().map(Into::into).collect(),
        }
    }

    /// `None` if the fields say that there is no watch.
    pub(super) fn to_watch(&self) -> Option<SourceWatch> {
        let partitions = self.partitions.iter().map(|partition| WatchedPartition {
            end: partition.end,
            records: partition.records,
            first_offset: partition.first_offset,
        });
        (self.began_ms >= 0).then(|| SourceWatch {
            began_ms: self.began_ms,
            is_over: self.is_over,
            topic_id: self.topic_id,
            partitions: partitions.collect(),
            producers: self.producers.iter().map(Into::into).collect(),
        })
    }
}
