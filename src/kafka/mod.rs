//! The client for Kafka brokers: connections, logins, leaders and requests. Must not decide anything about mirroring.

pub mod acls;
pub mod admin;
pub mod append;
pub mod backoff;
pub(crate) mod cleaner;
pub mod cluster;
pub mod committed;
pub mod compacted;
pub mod comparer;
pub mod connect;
pub mod connection;
pub mod contact;
pub mod cursor;
pub mod dial;
mod driver;
pub(crate) mod epoch_ends;
pub mod errors;
pub mod fetch_session;
pub mod fetcher;
pub mod group;
pub(crate) mod group_configs;
pub mod group_offsets;
pub(crate) mod last_record;
pub mod leaders;
pub mod login;
pub mod offsets;
pub mod peer;
pub(crate) mod permissions;
mod pool;
pub mod quotas;
mod read_ahead;
pub mod read_error;
pub mod reader;
pub(crate) mod readers;
pub mod record_format;
pub(crate) mod replica;
pub mod share_offsets;
pub(crate) mod source_topic;
pub mod tail;
pub(crate) mod times;
pub(crate) mod tools;
pub(crate) mod transactions;

// Released paths.
pub use self::record_format as words;

/// A former path of [`errors::TokenError`].
pub mod oauth {
    pub use super::errors::TokenError;
}

/// A former path of the errors of a request.
pub mod request_error {
    pub use super::errors::{LostReason, RequestError, UnsupportedVersion};
}

/// The former path of [`reader`].
pub mod visible {
    pub use super::reader::*;
    pub use super::record_format::{describe, same};
    pub use super::tail::{Tail, content_bytes, tail};
    renamed!(Trouble = TransientError);
}
