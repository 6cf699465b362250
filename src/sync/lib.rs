//! Syncs everything other than records from the source to the destination: topics, topic configs,
//! consumer offsets, ACLs and quotas. The records themselves are copied by `truemirror_mirror`.
//!
//! The process that coordinates a mirror makes these changes. It prepares the topics (`topics`),
//! and syncs configs (`configs`), consumer offsets (`groups`), and ACLs and quotas (`access`), each
//! in a job of its own (`jobs`).

pub mod access;
pub mod configs;
pub mod finishing;
pub mod groups;
pub mod jobs;
pub mod late_starts;
pub mod selection_note;
pub mod topics;
