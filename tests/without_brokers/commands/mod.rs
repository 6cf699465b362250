//! The command line and the configuration file.

mod config_file;
mod distance;
mod grants;
mod init;
mod operator;
mod properties_file;
mod run;
mod user;
