//! Changes logs at the destination as only their leader can: removes their end, starts them at a
//! later offset, or adds batches with holes.

pub use truemirror_takeover::{Cut, TakeoverError};

pub use crate::legacy::renamed::TakeoverTrouble as Trouble;
pub use crate::legacy::takeover::Takeover;
