//! Kafka's `isolation.level` as a type: whether a read includes the records of open and aborted
//! transactions.

/// Which records of transactions a read returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum IsolationLevel {
    /// The read ends at the last stable offset, and leaves out aborted records.
    ReadCommitted,
    /// The read ends at the high watermark, and includes open and aborted transactions.
    ReadUncommitted,
}
