//! The Kafka protocol messages that truemirror uses, with one file for each family of APIs. These
//! modules only encode and decode; they do no I/O and do not interpret responses.

pub mod admin;
pub mod api_versions;
pub mod broker_lifecycle;
pub mod fetch;
pub mod groups;
pub mod list_offsets;
pub mod produce;
pub mod producers;
pub mod sasl;
pub mod share_offsets;
pub mod txn_markers;

#[cfg(test)]
mod oracle;
