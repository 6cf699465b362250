//! The decisions behind failback: which of the two clusters is active, who wrote which offsets, and
//! how a topic that differs from its source is repaired under the `on_divergence` setting. Nothing
//! here changes a cluster.

pub mod active;
pub mod direction;
pub mod expired;
pub mod follower;
pub mod history;
pub mod pair_words;
pub mod paired_acls;
pub mod planner;
pub mod polls;
pub mod recreate;
pub mod release;
pub mod repair_guard;
pub mod snapshot;
pub mod transactions;
