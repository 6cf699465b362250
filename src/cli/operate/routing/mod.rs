//! Works out which mirror a command applies to, and which running process it talks to.

pub(super) mod dead_process;
mod deployment;
pub(crate) mod route;
pub(crate) mod target;
