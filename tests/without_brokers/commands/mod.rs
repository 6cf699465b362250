//! The command line and the configuration file.

mod config_file;
mod grants;
mod operator;
mod run;
mod user;
