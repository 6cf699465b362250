//! Syncs everything other than records from the source to the destination: topics, topic configs,
//! consumer offsets, ACLs and quotas. The records themselves are copied by `truemirror_mirror`.

pub mod access;
pub mod configs;
pub mod finishing;
pub mod groups;
pub mod jobs;
pub mod late_starts;
pub mod selection_note;
pub mod topics;
