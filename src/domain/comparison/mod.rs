//! Lists the differences between two clusters that an application would notice after moving from
//! one to the other. It works on facts that the caller has read. `readiness` turns the result into
//! a report on whether a switch or failover is safe.
//!
//! Under load the clusters always differ. `clock` separates temporary differences from persistent
//! ones, which the mirror's coordinator saves in the state topic. Each readiness check compares the
//! clusters again, and uses the saved data only to tell how long a difference has lasted.

pub mod clock;
mod difference;
mod groups;
mod partitions;
mod tests;

pub use self::difference::{ClusterComparison, ClusterDifference, JobReads, Progress, Reported};
pub use self::groups::{FencedGroup, OffsetFacts, fenced_group_difference, offset_difference};
pub use self::partitions::{CopyLog, OriginalLog, PartitionFacts, Replicas, partition_differences};
