//! truemirror's extension to DescribeClusterMirrors that previews which records a command would
//! remove. Starting, resuming or recovering a destination topic that has diverged from its source
//! can truncate or delete it, so the command shows this preview first.

use std::sync::Arc;

use crate::schema::wire_struct;

wire_struct! {
    /// Asks which records a command would remove from some topics of a mirror.
    pub struct RemovalQuery {
        /// The mirror name.
        mirror_name: Arc<str> [0..],
        /// The topics. Without topics the response says only whether the mirror removes records at
        /// all.
        topic_names: Vec<Arc<str>> [0..],
        /// True if the command also restarts mirroring of paused or stopped topics.
        starts: bool [0..],
        /// How long the comparison may take, in milliseconds.
        timeout_ms: i32 [0..],
    }
}

wire_struct! {
    /// The removals of one mirror.
    pub struct MirrorRemovals {
        /// The mirror name.
        mirror_name: Arc<str> [0..],
        /// False if the mirror never removes records, because of `on_divergence = "fail"`.
        may_remove: bool [0..],
        /// True if the records that only the destination has are saved first.
        rescue: bool [0..],
        /// The topics that would lose records, or whose comparison has failed.
        topics: Vec<TopicRemoval> [0..],
    }
}

wire_struct! {
    /// The records that one destination topic would lose.
    pub struct TopicRemoval {
        /// The topic name.
        topic_name: Arc<str> [0..],
        /// The first difference from the source, or the error of the comparison.
        reason: Arc<str> [0..],
        /// The number of removed records; -1 if the comparison has failed.
        records: i64 [0..] = -1,
        /// False if `records` is an upper limit.
        is_exact: bool [0..],
        /// The number of removed records that the source does not have.
        only_at_destination: i64 [0..] = -1,
        /// The partitions that would be truncated; empty if the topic would be deleted.
        cuts: Vec<PartitionCut> [0..],
        /// The reasons why nothing is removed yet, each with its remedy.
        obstacles: Vec<Arc<str>> [0..],
    }
}

wire_struct! {
    /// The tail of one partition's log that would be removed.
    pub struct PartitionCut {
        /// The partition.
        partition_index: i32 [0..],
        /// The first removed offset.
        from_offset: i64 [0..],
        /// The current log end offset.
        end_offset: i64 [0..],
        /// The number of records in between.
        records: i64 [0..],
    }
}
