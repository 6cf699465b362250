//! The configuration types of the released Rust API, as frozen copies, with conversions to and from
//! the current types of `truemirror-config` (imported as `plain`). A configuration that is loaded
//! here and converted back loses no setting.

pub(crate) mod filters;
mod later_keys;
mod packed;
pub(crate) mod security;
pub(crate) mod tables;
