//! The decisions of `truemirror replay`, which sends the records that a repair saved in a rescue
//! topic to the active cluster: where to send them, which to skip, and what to warn about. The
//! `rescue` crate reads and sends the records.

pub mod active;
pub mod choice;
pub mod expiry;
pub mod keys;
pub mod warnings;
