//! truemirror mirrors topics of a source Kafka cluster to a destination cluster with identical
//! offsets, from outside, on unmodified brokers.
//!
//! This crate is the released Rust API, and no names are added to it. The other crates of the
//! workspace do the work and have no stability guarantee, nor do hidden methods and fields.
//! `ARCHITECTURE.md` in the repository has the map of the code.

mod api;
mod legacy;

pub use self::api::{
    app, cli, config, coordinator, domain, http, kafka, metrics, mirror, rescue, security, server,
    sync, takeover, verify, wire,
};
