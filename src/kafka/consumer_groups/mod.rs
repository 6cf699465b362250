//! Requests about the applications' groups: members, committed offsets and configs. Must not decide
//! which groups are copied.

pub mod commit_lanes;
pub mod committed;
pub mod configs;
pub mod listing;
pub mod offsets;
pub mod readers;
pub mod share_lanes;
pub mod share_offsets;
pub mod share_progress;
