//! The listener for peers and operators: Kafka's protocol with the mirror calls of KIP-1279.

pub use truemirror_server::{Forecasts, ListenerOptions, MembersSource, Service, StatusSource};

pub use crate::legacy::listener::{
    ConfiguredMirror, ListenerSecurity, MirrorService, MirrorsSource, serve,
};
