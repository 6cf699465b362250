//! The released Rust API of the `truemirror` crate. Each module re-exports items of the internal
//! crates under the paths at which they were released, so that existing callers keep compiling. The
//! API is frozen: do not add names to it.

#![allow(deprecated, reason = "the former names of renamed types")]

pub mod app;
pub mod cli;
pub mod config;
pub mod coordinator;
pub mod domain;
pub mod http;
pub mod kafka;
pub mod metrics;
pub mod mirror;
pub mod rescue;
pub mod security;
pub mod server;
pub mod sync;
pub mod takeover;
pub mod verify;
pub mod wire;
