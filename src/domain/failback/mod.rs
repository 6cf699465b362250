//! The way back to a cluster that has an older copy: who wrote which offsets, and the steps of `on_divergence`. Must not change a cluster.

pub mod history;
pub mod pair_words;
pub mod paired_acls;
pub mod recreate;
pub mod restraint;
pub mod turns;
