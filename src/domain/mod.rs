//! Decisions as functions of values. Must not know sockets, tasks, clocks, randomness or globals.

pub(crate) mod access;
pub mod address;
pub mod append;
pub mod assign;
pub mod error_chain;
pub(crate) mod failback;
pub(crate) mod failover;
pub mod fill;
pub mod groups;
pub(crate) mod memory;
pub(crate) mod names;
pub mod partition;
pub(crate) mod records;
#[cfg(test)]
mod rng;
pub mod shard;
pub(crate) mod state_topic;
pub mod status;
pub mod takeover;
pub(crate) mod throughput;
pub(crate) mod topics;
pub mod types;

// The paths of these modules for other crates.
pub use self::access::{acls, quotas};
pub use self::failback::{history, recreate};
pub use self::failover::{forecast, source_liveness as silence};
pub use self::partition::retry;
pub use self::records::{aborted, align, plan, verification};
pub use self::state_topic::{route, state, values as state_log};
pub use self::throughput::{back_off, fetch_sizes as distance, lag, rate_limit as pace};
pub use self::topics::{configs as topic_configs, desired, drill, read_only, rescue};
