//! Collects what the state topics of both clusters know about a diverged topic, such as the records
//! that both logs share from earlier mirroring. Code that removes or saves the diverged records
//! needs this to build a `Subject`, the input for comparing both logs. No requests are sent.

use std::sync::Arc;

use truemirror_domain::records::align::CommonRecords;
use truemirror_domain::records::compaction::CompactionNotes;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::group_records::OffsetsByPartition;
use truemirror_domain::state_topic::values::{PartitionValue, TopicValue};
use truemirror_kafka::cluster::TopicMetadata;
use truemirror_removal::Subject;

use crate::topics::context::Context;
use crate::topics::describe::count;
use crate::topics::prepare::compaction;

/// Owns the facts from the state topics that a [`Subject`] borrows.
pub(crate) struct RepairFacts<'f> {
    context: &'f Context,
    name: &'f Arc<str>,
    topics: BySide<&'f TopicMetadata>,
    /// For each partition, the records that both logs share from earlier mirroring.
    common_records: Vec<CommonRecords>,
    source_began_at: OffsetsByPartition,
    compaction: CompactionNotes,
}

impl<'f> RepairFacts<'f> {
    pub(crate) fn of(
        context: &'f Context,
        name: &'f Arc<str>,
        topics: BySide<&'f TopicMetadata>,
    ) -> Self {
        let ids = topics.map(|topic| topic.topic_id);
        let partitions = count(topics.destination);
        Self {
            context,
            name,
            topics,
            common_records: context.newest_turns(name, ids, partitions),
            source_began_at: context
                .ask_earlier(|earlier| earlier.source_began_at(name, ids, partitions)),
            compaction: compaction::notes(context, name, ids),
        }
    }

    pub(crate) fn subject(
        &'f self,
        states: &'f [(i32, PartitionValue)],
        record: &'f TopicValue,
    ) -> Subject<'f> {
        Subject {
            settings: &self.context.settings,
            clusters: BySide {
                source: &self.context.source,
                destination: &self.context.destination,
            },
            name: self.name,
            topics: self.topics,
            states,
            common_records: &self.common_records,
            source_began_at: &self.source_began_at,
            compaction: &self.compaction,
            restored_configs: &record.restored_configs,
            has_write_fence: false,
        }
    }
}
