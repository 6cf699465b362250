//! The decisions of `truemirror replay`: where to send records, which to skip, and what to warn
//! about. The `rescue` crate reads and sends the records.

pub mod active;
pub mod choice;
pub mod expiry;
pub mod keys;
pub mod warnings;
