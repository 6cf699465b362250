//! Tests the states of mirrored partitions, the state topic that stores them, and the documented
//! remedies for failures.

pub(crate) mod commands;
pub(crate) mod fixtures;
mod kip_client;
mod next_kafka;
pub(crate) mod recovery;
mod remedies;
mod rollback;
mod state_topic;
mod upgrade;
