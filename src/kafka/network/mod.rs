//! Connections to brokers and to other processes: sockets, TLS, logins and the order of requests.
//! Must not know leaders.

pub mod backoff;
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
