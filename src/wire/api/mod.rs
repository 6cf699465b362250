//! The Kafka protocol messages that truemirror uses, with one file for each family of APIs. These
//! modules only encode and decode; they do no I/O and do not interpret responses.

pub mod admin;
pub mod api_versions;
pub mod coordinators;
pub mod fetch;
pub mod list_offsets;
pub mod markers;
pub mod produce;
pub mod sasl;

#[cfg(test)]
mod oracle;
