//! Released Rust API: the listener that operators and other truemirror processes connect to. It
//! speaks the Kafka protocol, with the mirror requests of KIP-1279. This file only re-exports
//! items.

pub use truemirror_server::{Forecasts, ListenerOptions, MembersSource, Service, StatusSource};

pub use crate::legacy::listener::{
    ConfiguredMirror, ListenerSecurity, MirrorService, MirrorsSource, serve,
};
