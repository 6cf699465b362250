//! All metrics of the process in one struct.

pub use truemirror_metrics::{Metrics, PartitionMetrics, PartitionNumbers, StateWrite, Value};
