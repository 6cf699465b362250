//! The Kafka client against fake brokers.

mod membership;
mod reader;
mod requests;
