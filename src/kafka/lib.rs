//! The client for Kafka brokers: connections, logins, leaders and requests. Must not decide
//! anything about mirroring.

pub mod admin;
pub mod cluster;
pub mod consumer_groups;
pub mod membership;
pub mod network;
pub mod offsets;
pub mod record_format;
pub mod records;
