//! The commands that prepare a mirror.

pub(crate) mod init;
mod plan;
