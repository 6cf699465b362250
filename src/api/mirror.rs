//! The data path of one mirror: fetch from the source, append to the destination.

pub use truemirror_mirror::MirrorParts;

pub use crate::legacy::tasks::run_mirror as run;
