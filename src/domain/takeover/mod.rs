//! The decisions of a takeover. Some changes to a log are possible only for its leader: truncating
//! it, or skipping offsets. So truemirror registers as a broker, becomes the partition's leader for
//! a moment, serves the new log to the real brokers, and hands the partition back. The `takeover`
//! crate talks to the brokers.
//!
//! ```text
//! fenced:    add truemirror as the first replica
//! unfenced:  follow the leader ──► in sync ──► become the leader
//!            ──► all followers truncate, skip offsets or append
//!            ──► stop serving the partition, and remove truemirror from the replicas
//!            ──► the real brokers have the partition again
//! ```
//!
//! truemirror follows the leader from the end of the log, so it fetches no existing records. As the
//! leader it presents one of two logs. A [`CutLog`] has no records, and ends where the followers
//! must truncate. A `ServedLog` has only copies of the source's records. So truemirror holds
//! nothing that could be lost, and the real brokers can always continue without it.
//!
//! Each [`TakeoverStep`] follows from the cluster's current metadata, so a process that continues
//! after a crash needs no saved state.

mod cut_log;
mod placement;
mod served_log;
mod steps;
mod uploads;

#[cfg(test)]
mod model;

pub use self::cut_log::{CutLog, FollowerRequest, FollowerResponse};
pub use self::placement::{
    RealBroker, is_added, is_stray, is_tested, largest_rack, obeys_cordon, without_us,
};
pub use self::served_log::{Demand, Served, ServedLog, Unserved};
pub use self::steps::{AbortReason, Aim, ShownReplicas, TakeoverStep, next, without_isr};
pub use self::uploads::{Tiering, TruncationBlocker, Uploads};
