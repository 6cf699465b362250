//! The records of both logs: which batches are copied, and whether a copy agrees with its source.
//! Must not read logs.

pub mod aborted;
pub mod align;
pub mod compaction;
pub mod plan;
pub mod verification;
