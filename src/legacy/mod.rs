//! Code that exists only for callers of the released API. Must not be used by the program.

pub(crate) mod admin;
pub(crate) mod back_off;
pub(crate) mod cli;
pub(crate) mod config;
pub(crate) mod http;
pub(crate) mod listener;
pub(crate) mod logs;
pub(crate) mod reasons;
pub(crate) mod renamed;
pub(crate) mod restore;
pub(crate) mod security;
pub(crate) mod takeover;
pub(crate) mod tasks;
pub(crate) mod verify;
