//! Decisions as functions of values. Must not know sockets, tasks, clocks, randomness or globals.

pub mod aborted;
pub mod acls;
pub(crate) mod additions;
pub mod address;
pub mod align;
pub mod append;
pub mod assign;
pub mod back_off;
pub mod desired;
#[cfg(test)]
mod dice;
pub mod distance;
pub mod drill;
pub mod error_chain;
pub mod forecast;
pub(crate) mod group_records;
pub mod groups;
pub mod history;
pub mod lag;
pub mod pace;
pub mod partition;
pub mod plan;
pub mod quotas;
pub mod read_only;
pub mod recreate;
pub mod rescue;
pub mod retry;
pub mod route;
pub mod shard;
pub mod silence;
pub mod state;
pub mod state_log;
pub mod status;
pub mod takeover;
pub mod topic_configs;
pub mod types;
pub mod verification;
