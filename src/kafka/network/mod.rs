//! The network layer of the Kafka client: connections to brokers and to other truemirror processes,
//! with TCP, TLS, SASL authentication, pipelining and pooling. Metadata and partition leaders are
//! handled one level up, in `cluster`.

pub mod connect;
pub mod connection;
pub mod dial;
mod driver;
pub mod endpoint_guard;
pub mod errors;
pub mod http;
pub mod label;
pub mod login;
pub mod peer;
pub(crate) mod pool;
mod read_ahead;
pub(crate) mod sign_of_life;
pub mod view;
