//! Tests the listener, the Kafka-protocol port on which truemirror accepts requests from operators
//! and other processes.

mod connections;
mod frames;
mod login;
