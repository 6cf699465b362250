//! The content of the state topic. Must not know its encoding.

pub(crate) mod group_records;
pub(crate) mod leader_epochs;
pub(crate) mod round;
pub mod route;
pub(crate) mod source_watch;
pub mod state;
pub(crate) mod switch;
pub mod values;
