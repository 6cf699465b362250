//! Syncs everything around the records: topics, configs, committed offsets of groups, ACLs and
//! quotas. Must not touch record data.

pub mod access;
pub mod configs;
pub mod finishing;
pub mod groups;
pub mod jobs;
pub mod late_starts;
pub mod selection_note;
pub mod topics;
