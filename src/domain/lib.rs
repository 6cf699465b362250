//! truemirror's decision logic as pure functions, with their value types: how to append and fill
//! offsets, sync configs, ACLs and consumer offsets, and switch, fail over and fail back.
//!
//! The crate uses no sockets, tasks, clocks, randomness or globals. Callers pass in facts and the
//! time, and carry out the results.

pub mod access;
pub mod address;
pub mod append;
pub mod assign;
pub mod backoff;
pub mod broker_limits;
pub mod comparison;
pub mod error_chain;
pub mod failback;
pub mod failover;
pub mod fill;
pub mod gate;
pub mod groups;
pub mod job_steps;
pub mod memory;
pub mod migration;
pub mod names;
pub mod old_records;
pub mod partition;
pub mod reasons;
pub mod records;
pub mod references;
pub mod release;
pub mod replay;
#[cfg(test)]
mod rng;
pub mod seen;
pub mod shard;
pub mod side;
pub mod standing;
pub mod state_topic;
pub mod status;
pub mod sync_scope;
pub mod takeover;
pub mod throughput;
pub mod topics;
pub mod types;
