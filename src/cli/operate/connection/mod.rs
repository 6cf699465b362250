//! A command's connection to the running truemirror processes, and the requests that several
//! commands share.

pub(super) mod findings;
pub(super) mod invocation;
pub(super) mod members;
pub(super) mod messages;
pub(super) mod server;
