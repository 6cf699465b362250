//! Tests on real Kafka brokers, in one process, since most of them share two clusters. Many run at once, so none asserts how soon something
//! is done; the tests in `alone` do so in `tests/run full`. Tests in modules `long` also run there only.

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

mod acls;
mod alone;
mod around;
mod backlog;
mod configs;
mod copy;
mod data;
mod deployments;
mod divergence;
mod drill;
mod failover;
mod faithful;
mod forecast;
mod generated;
mod group;
mod groups;
mod harness;
mod holes;
mod init;
mod interrupted;
mod jobs;
mod last_minute;
mod operations;
mod packages;
mod page;
mod plan;
mod prometheus;
mod protocol;
mod quotas;
mod read_only;
mod readers;
mod recreate;
mod reload;
mod remedies;
mod removal;
mod removed;
mod rescue;
mod round_trips;
mod runbook;
mod secure;
mod setups;
mod sidecars;
mod silence;
mod state_cases;
mod state_log;
mod state_records;
mod states;
mod storm;
mod story;
mod takeover;
mod topics;
mod verify;
mod verifying;
mod versions;
mod watch;
