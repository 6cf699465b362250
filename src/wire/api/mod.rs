//! The Kafka messages that truemirror speaks, one file per family of calls. Must not do I/O.

pub mod admin;
pub mod api_versions;
pub mod broker_lifecycle;
pub mod delete_records;
pub mod fetch;
pub mod groups;
pub mod leader_epoch;
pub mod list_offsets;
pub mod log_dirs;
pub mod produce;
pub mod producers;
pub mod replicas;
pub mod sasl;
pub mod share_offsets;
pub mod txn_markers;

#[cfg(test)]
mod oracle;
