//! The commands that prepare a mirror.

mod first_check;
mod from_mirrormaker;
mod imports;
pub(crate) mod init;
mod init_decisions;
mod plan;
