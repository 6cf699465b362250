//! The way back: topics that continue, are truncated or are created again, and the rescue of their
//! records.

mod compaction;
mod existing_topics;
mod kept_records;
pub(crate) mod pairs;
mod recreate;
mod removal;
mod replay;
mod replay_limits;
pub(crate) mod rescue;
pub(crate) mod round_trips;
pub(crate) mod takeover;
mod transactions;
