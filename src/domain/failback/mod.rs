//! The way back to a cluster that has an older copy: the direction of a pair, who wrote which
//! offsets, and the steps of `on_divergence`. Must not change a cluster.

pub mod active;
pub mod direction;
pub mod expired;
pub mod follower;
pub mod history;
pub mod pair_words;
pub mod paired_acls;
pub mod planner;
pub mod recreate;
pub mod release;
pub mod restraint;
pub mod snapshot;
pub mod transactions;
