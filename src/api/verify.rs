//! Compares two clusters record by record, as their consumers see them.

pub use truemirror_verify::{
    Difference, Ends, LogRange, NoSurplus, Outcome, PartitionReport, Progress, ProgressView,
    Surplus, VerifyError, VerifyOptions, VerifyReport,
};

pub use crate::legacy::verify::{BothTopics, Sample, read_ends, verify};
