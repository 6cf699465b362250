//! Tests the mirroring of records: batches, transactions, compacted or expired offsets, and
//! backlogs.

mod backlog;
pub(crate) mod batches;
mod both_active;
mod consumers;
mod copy;
mod deleted_records;
mod divergence;
mod generated_sources;
mod kills_in_holes;
mod old_topics;
mod renamed_and_late;
pub(crate) mod transactions_and_gaps;
