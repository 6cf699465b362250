//! Frozen copies of the released types of the configuration, and their conversions from and to the
//! plain types of `truemirror-config`. A file that is loaded here and converted back loses no key.

pub(crate) mod filters;
mod later_keys;
mod packed;
pub(crate) mod security;
pub(crate) mod tables;
