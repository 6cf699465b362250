//! The errors of the requests of a bulk fill. Must not decide about a retry.

/// Why a check, an observation or a scan has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BulkRequestError {
    #[error("the partition has no leader")]
    NoLeader,
    /// The task of the scan has panicked, or was cancelled.
    #[error("the scan has ended without a result")]
    ScanEnded,
    /// The message of the Kafka client, whose error types this crate does not know.
    #[error("{0}")]
    Failed(String),
}

impl BulkRequestError {
    pub fn failed(error: impl ToString) -> Self {
        Self::Failed(error.to_string())
    }
}
