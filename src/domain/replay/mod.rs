//! The decisions of `truemirror replay`: where to send records, which to skip, and what to warn
//! about. The command sends to the active cluster the records that only a diverged standby had,
//! which were saved to a *rescue topic* before they were removed there. The `rescue` crate reads
//! and sends the records.

pub mod active;
pub mod choice;
pub mod expiry;
pub mod keys;
pub mod warnings;
