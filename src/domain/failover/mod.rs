//! The decisions of `stop`: new partitions, a dead source, and the forecast of the loss. Must not
//! send requests.

pub mod additions;
pub mod epochs;
pub mod forecast;
pub mod forgotten_producers;
pub mod rights;
pub mod source_liveness;
pub mod switch;
