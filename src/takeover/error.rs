//! The error of a takeover.

use crate::domain::error_chain::chain;

/// Why a takeover could not be done. Every partition has its real brokers again, or `heal` gives it back to them.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TakeoverError {
    /// A retry may succeed.
    #[error("{0}")]
    Passing(String),
    /// An operator must act.
    #[error("{0}")]
    Refused(String),
}

impl TakeoverError {
    /// An error that is retriable, with its causes.
    pub(super) fn retriable(what: &str, error: &(dyn std::error::Error + 'static)) -> Self {
        Self::Passing(format!("{what}: {}", chain(error)))
    }
}
