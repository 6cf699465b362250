//! Tests the command line and the configuration file.

mod config_file;
mod distance;
mod follow;
mod follow_examples;
mod from_mirrormaker;
mod grants;
mod init;
mod log;
mod moves;
mod offline;
mod operator;
mod properties_file;
mod run;
mod secured_listener;
mod service;
mod user;
