//! Several processes at one destination, and reloads of their configuration.

mod deployments;
mod lost_session;
mod membership;
mod random_faults;
mod reload;
mod sidecars;
pub(crate) mod single_writer;
