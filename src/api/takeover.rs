//! Released Rust API: takeovers, which truncate a log, start it at a later offset, or append
//! batches that skip offsets. This file only re-exports items.

pub use truemirror_takeover::{Cut, TakeoverError};

pub use crate::legacy::renamed::TakeoverTrouble as Trouble;
pub use crate::legacy::takeover::Takeover;
