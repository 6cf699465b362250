//! Requests about the applications' consumer groups and share groups: their members, committed
//! offsets and configs. `sync::groups` decides what to sync. The group that truemirror's own
//! processes form is in `membership`.

pub mod commit_lanes;
pub mod committed;
pub mod configs;
pub mod listing;
pub mod offsets;
pub mod readers;
pub mod share_lanes;
pub mod share_offsets;
pub mod share_progress;
