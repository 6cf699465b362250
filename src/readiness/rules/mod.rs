//! The rules that decide whether a mirror is ready for a switch or failover. Each is a pure
//! function from facts about the clusters to findings, and can neither send a request nor read a
//! clock.
//!
//! A rule that needs a fact calls `require` on it. If the fact could not be read, the rule passes
//! the error on to `unchecked`, which reports it as a `not-checked` finding. `wanted` says what
//! must be read, and `mirror` applies the rules in their order.

pub(crate) mod access;
pub(crate) mod conclusion;
pub(crate) mod consumers;
pub(crate) mod deletions;
pub(crate) mod finish;
pub(crate) mod finishing;
pub(crate) mod last_command;
pub(crate) mod last_look;
pub(crate) mod mirror;
pub(crate) mod moves;
pub(crate) mod sites;
pub(crate) mod standby;
mod tests;
pub(crate) mod topics;
pub(crate) mod unchecked;
pub(crate) mod unmirrored;
pub(crate) mod wanted;
pub(crate) mod words;
