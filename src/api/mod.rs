//! The released paths, as re-exports. Must not get a new name.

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
