//! The I/O half of a readiness check: sends requests to the clusters and returns plain facts.
//! `rules` says which facts are needed, and turns them into findings.

pub(crate) mod connections;
pub(crate) mod details;
mod logs;
mod newest_states;
mod own_records;
mod records;
mod rescue_topics;
pub(crate) mod situation;
