//! Copies the records that only the destination has to a rescue topic there, before their log is
//! deleted or cut.

pub use truemirror_rescue::{Rescue, RescueError, RescueParts};
