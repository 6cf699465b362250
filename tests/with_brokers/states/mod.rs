//! States of partitions, the state topic, and the remedies of failures.

pub(crate) mod commands;
pub(crate) mod fixtures;
pub(crate) mod recovery;
mod remedies;
mod state_topic;
mod upgrade;
