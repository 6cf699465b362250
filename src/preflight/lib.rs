//! What `run` would find and do with a configuration, before it runs. `survey` reads the clusters,
//! `check` reports the obstacles, and `plan` lists the changes. Must not change a cluster.

pub mod check;
mod clauses;
pub mod mirrors;
pub mod plan;
pub mod survey;
