//! The decisions of `stop`: new partitions, a dead source, and the forecast of the loss. Must not send requests.

pub(crate) mod additions;
pub(crate) mod epochs;
pub mod forecast;
pub(crate) mod forgotten_producers;
pub mod source_liveness;
pub(crate) mod switch;
