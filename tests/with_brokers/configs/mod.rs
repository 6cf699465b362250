//! Topics, their configs, and client quotas.

pub(crate) mod quotas;
mod retention;
pub(crate) mod topic_configs;
mod topics;
