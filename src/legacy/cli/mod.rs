//! The command line in the released Rust API: frozen copies of the argument types that have changed
//! since their release, and wrappers that give the commands their released signatures.

pub(crate) mod command_line;
pub(crate) mod configured;
pub(crate) mod init;
pub(crate) mod operate;
pub(crate) mod preflight;
