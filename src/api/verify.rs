//! Released Rust API: compares two clusters record by record, as their consumers see them. This
//! file only re-exports items.

pub use truemirror_verify::{
    Difference, Ends, LogRange, NoSurplus, Outcome, PartitionReport, Progress, ProgressView,
    Surplus, VerifyError, VerifyOptions, VerifyReport,
};

pub use crate::legacy::verify::{BothTopics, Sample, read_ends, verify};
