//! Tests failback, which mirrors a topic back to the cluster that was active before. The old topic
//! is continued, truncated or recreated, and records that only it has are first saved in a rescue
//! topic.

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
