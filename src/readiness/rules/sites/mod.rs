//! The readiness rules for a whole site: its cluster, its truemirror processes, and how it
//! cooperates with the other site of a pair.

pub(crate) mod broker_limits;
pub(crate) mod clusters;
pub(crate) mod pair;
pub(crate) mod processes;
pub(crate) mod setup;
