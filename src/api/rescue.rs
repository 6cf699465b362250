//! Released Rust API: saves the records that exist only on the destination cluster to a rescue
//! topic, before their log is deleted or truncated. This file only re-exports items.

pub use truemirror_rescue::{Rescue, RescueError, RescueParts};
