//! The released command line: frozen copies of the types that have changed since, and the commands
//! with their released signatures.

pub(crate) mod command_line;
pub(crate) mod configured;
pub(crate) mod init;
pub(crate) mod operate;
pub(crate) mod preflight;
