//! The decisions of `truemirror replay`. Must not read or send records.

pub mod active;
pub mod choice;
pub mod doubts;
pub mod expiry;
pub mod keys;
