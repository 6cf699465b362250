//! The commands that prepare a mirror.

mod from_mirrormaker;
pub(crate) mod init;
mod plan;
