//! Topics, their configs, and client quotas.

pub(crate) mod quotas;
mod retention;
mod tiered;
pub(crate) mod topic_configs;
mod topics;
