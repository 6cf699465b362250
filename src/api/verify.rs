//! Compares two clusters record by record, as their consumers see them.

pub use truemirror_verify::{
    BothTopics, Difference, Ends, LogRange, NoSurplus, Outcome, PartitionReport, Progress,
    ProgressView, Sample, Surplus, VerifyError, VerifyOptions, VerifyReport, read_ends, verify,
};
