//! Everything that the rules know, as plain values that a test can build. A fact that could not be
//! read has the cause instead of a value. Must not hold a connection.

pub(crate) mod details;
pub(crate) mod mirror;
pub(crate) mod situation;
