//! Sends the requests of an inspection, and returns facts. The rules say which facts they need.
//! Must not make a finding.

pub(crate) mod connections;
pub(crate) mod details;
mod logs;
mod newest_states;
mod own_records;
mod records;
mod rescue_topics;
pub(crate) mod situation;
