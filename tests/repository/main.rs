//! Tests of the repository's own files: coding rules, documentation and packaging. They start no
//! mirror.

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

mod docs;
mod packaging;
mod tidy;
mod workspace;
