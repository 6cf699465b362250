//! The stored format of a partition's history, as it appears in state topic records and in
//! WriteMirrorStates. The history describes the last turn: which offsets the mirror wrote, and up
//! to where both logs were identical. Failback uses it to resume in the opposite direction.

use truemirror_domain::failback::history::History;
use truemirror_domain::types::{LeaderEpoch, TopicId};

use super::schema::wire_struct;

wire_struct! {
    /// The value of a state topic record of type 7: the last turn of one partition.
    pub struct HistoryFields {
        /// The topic that was read.
        source_topic_id: TopicId [0..],
        /// The topic that was written; all zero: there is no history.
        destination_topic_id: TopicId [0..],
        /// Counts the turns between these two topics, in both directions.
        round: i32 [0..],
        /// The first offset that the mirror wrote in this turn.
        written_from: i64 [0..],
        /// Both logs had the same records below this offset.
        copied_end: i64 [0..],
        /// The source's leader epoch at `copied_end`.
        source_epoch: LeaderEpoch [0..] = LeaderEpoch::NONE,
        /// The end of the destination's log when mirroring stopped; -1 if it has not stopped.
        log_end: i64 [0..] = -1,
    }
}

wire_struct! {
    /// The history of one partition, inside the state topic record of a stopped topic (type 6).
    pub struct PartitionHistoryFields {
        /// The partition's index.
        partition: i32 [0..],
        /// Its last turn.
        history: HistoryFields [0..],
    }
}

impl From<History> for HistoryFields {
    fn from(history: History) -> Self {
        Self {
            source_topic_id: history.source_topic_id,
            destination_topic_id: history.destination_topic_id,
            round: history.number,
            written_from: history.written_from,
            copied_end: history.copied_end,
            source_epoch: history.source_epoch,
            log_end: history.log_end.unwrap_or(-1),
        }
    }
}

impl From<&HistoryFields> for History {
    fn from(fields: &HistoryFields) -> Self {
        Self {
            source_topic_id: fields.source_topic_id,
            destination_topic_id: fields.destination_topic_id,
            number: fields.round,
            written_from: fields.written_from,
            copied_end: fields.copied_end,
            source_epoch: fields.source_epoch,
            log_end: (fields.log_end >= 0).then_some(fields.log_end),
        }
    }
}

impl From<&(i32, History)> for PartitionHistoryFields {
    fn from(&(partition, history): &(i32, History)) -> Self {
        let history = history.into();
        Self { partition, history }
    }
}

impl From<&PartitionHistoryFields> for (i32, History) {
    fn from(fields: &PartitionHistoryFields) -> Self {
        (fields.partition, (&fields.history).into())
    }
}
