//! Compatibility code for the released Rust API: frozen copies of the types and functions that have
//! changed since their release, with conversions to the current ones. `api` re-exports them. The
//! `truemirror` program must not use this module.

pub(crate) mod admin;
pub(crate) mod back_off;
pub(crate) mod cli;
pub(crate) mod config;
pub(crate) mod http;
pub(crate) mod listener;
pub(crate) mod logs;
pub(crate) mod read_only;
pub(crate) mod reasons;
pub(crate) mod renamed;
pub(crate) mod restore;
pub(crate) mod security;
pub(crate) mod silence;
pub(crate) mod takeover;
pub(crate) mod tasks;
pub(crate) mod verify;
