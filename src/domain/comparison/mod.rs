//! Lists each difference between two clusters that an application would meet after a move. Must not
//! read a cluster, nor word a finding.
//!
//! Under load the clusters always differ. `clock` tells temporary differences from persistent
//! ones, and the mirror's coordinator notes the latter in the state topic. Each verdict compares the
//! clusters again, and takes from the note only how long a difference has lasted.

pub mod clock;
mod difference;
mod groups;
mod partitions;
mod tests;

pub use self::difference::{Comparison, Difference, JobReads, Progress, Reported};
pub use self::groups::{OffsetFacts, offset_difference};
pub use self::partitions::{CopyLog, OriginalLog, PartitionFacts, Replicas, partition_differences};
