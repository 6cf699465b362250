//! The listener for peers and operators: Kafka's protocol with the mirror calls of KIP-1279.

pub use truemirror_server::{
    ConfiguredMirror, Forecasts, ListenerOptions, ListenerSecurity, MembersSource, MirrorService,
    MirrorsSource, Service, StatusSource, serve,
};
