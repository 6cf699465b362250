//! The input of the readiness rules: everything that was read from the clusters, as plain values
//! without connections, so that a test can build them. A fact that could not be read holds the
//! cause instead of a value.

pub(crate) mod details;
pub(crate) mod mirror;
pub(crate) mod situation;
