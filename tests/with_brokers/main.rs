//! Tests on real Kafka brokers. They run in one process, because most of them share two clusters.
//! Many run at once, so only `tests/run full` checks limits of time. The default suite leaves out
//! `timed` and the modules `long`.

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

mod brokers;
mod commands;
mod configs;
mod failback;
mod failover;
mod groups;
mod harness;
mod manual;
mod monitoring;
mod packaging;
mod processes;
mod records;
mod security;
mod states;
mod timed;
mod verification;
