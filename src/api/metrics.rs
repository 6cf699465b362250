//! Released Rust API: the Prometheus metrics of the process. This file only re-exports items.

pub use truemirror_metrics::{Metrics, PartitionMetrics, PartitionNumbers, StateWrite, Value};
