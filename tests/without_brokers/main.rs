//! Tests of the program and its parts against fake brokers and other peers. They need no Kafka.

#![cfg(test)]
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::as_conversions,
    clippy::print_stderr,
    clippy::future_not_send,
    reason = "test code: a broken assumption is a failed test, and its figures are printed"
)]

#[path = "../support/mod.rs"]
mod support;

mod client;
mod commands;
mod listener;
mod monitoring;
