//! Released Rust API: the data path of one mirror, which fetches records from the source cluster
//! and appends them to the destination. This file only re-exports items.

pub use crate::legacy::tasks::{MirrorParts, run_mirror as run};
