//! Topics, their configs, and client quotas.

mod long;
pub(crate) mod quotas;
mod retention;
mod tiered;
pub(crate) mod topic_configs;
mod topics;
