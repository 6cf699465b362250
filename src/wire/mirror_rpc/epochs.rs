//! truemirror's extension to DescribeClusterMirrors that forecasts the effect of `--raise-epochs`.
//! That flag makes a switch or failover raise the destination's leader epochs above those of the
//! source, so that running consumers can move without a restart.

use std::sync::Arc;

use crate::schema::wire_struct;

wire_struct! {
    /// The forecast for one mirror.
    pub struct EpochForecast {
        /// The mirror name.
        mirror_name: Arc<str> [0..],
        /// Why there is no forecast, or null.
        error_message: Option<Arc<str>> [0..],
        /// The partitions whose mirroring has not completely stopped yet.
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
        /// By how much the epoch would rise.
        steps: i32 [0..],
        /// Why the epoch cannot rise although it is too low, or null.
        obstacle: Option<Arc<str>> [0..],
        /// How many offsets a consumer at the end of the mirrored log would reprocess; -1 if
        /// unknown.
        repeated_offsets: i64 [0..] = -1,
    }
}
