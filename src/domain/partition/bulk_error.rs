//! The errors of the requests made during a bulk fill.

/// Why a log cleaner check, a config read or a replica scan returned no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BulkRequestError {
    #[error("the partition has no leader")]
    NoLeader,
    /// The task that scans a replica for remaining fillers has panicked, or was cancelled.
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
