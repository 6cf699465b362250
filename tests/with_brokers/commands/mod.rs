//! The commands that prepare a mirror.

mod from_mirrormaker;
mod imports;
pub(crate) mod init;
mod plan;
