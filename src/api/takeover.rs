//! Released Rust API: takeovers, in which truemirror briefly joins the destination cluster as a
//! broker. As the leader of a partition, it can truncate the log, start it at a later offset, or
//! append batches that skip offsets. This file only re-exports items.

pub use truemirror_takeover::{Cut, TakeoverError};

pub use crate::legacy::renamed::TakeoverTrouble as Trouble;
pub use crate::legacy::takeover::Takeover;
