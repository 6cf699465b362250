//! Tests the sync of topics, topic configs and client quotas to the destination.

mod long;
pub(crate) mod quotas;
mod retention;
mod tiered;
pub(crate) mod topic_configs;
mod topics;
