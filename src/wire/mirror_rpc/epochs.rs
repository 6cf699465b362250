//! The forecast of a stop that raises the leader epochs. Must not compute anything.

use std::sync::Arc;

use crate::schema::wire_struct;

wire_struct! {
    /// Ours: the forecast for one mirror.
    pub struct EpochForecast {
        /// The mirror name.
        mirror_name: Arc<str> [0..],
        /// Why there is no forecast, or null.
        error_message: Option<Arc<str>> [0..],
        /// The partitions whose stop is not complete.
        partitions: Vec<EpochForecastPartition> [0..],
    }
}

wire_struct! {
    /// The forecast for one partition.
    pub struct EpochForecastPartition {
        /// The topic name.
        topic_name: Arc<str> [0..],
        /// The partition index.
        partition_index: i32 [0..],
        /// The epoch would rise by so much.
        steps: i32 [0..],
        /// Why the epoch cannot rise although it is too low, or null.
        obstacle: Option<Arc<str>> [0..],
        /// A consumer at the end of the copy would go back by so many offsets; -1 if unknown.
        repeated_offsets: i64 [0..] = -1,
    }
}
