//! Decisions about the records of a mirrored partition: how each fetched batch is copied, and
//! whether the destination's log matches the source's. The callers read the logs.

pub mod aborted;
pub mod align;
pub mod compaction;
pub mod plan;
pub mod verification;
