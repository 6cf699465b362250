//! The data path of one mirror: fetch from the source, append to the destination.

pub use crate::legacy::tasks::{MirrorParts, run_mirror as run};
