//! Tests truemirror's Kafka client against fake brokers.

mod hindrances;
mod membership;
mod reader;
mod requests;
