//! Decides how truemirror changes a log as only its leader can: truemirror becomes the leader of
//! the partition for a moment, serves the new log to the real brokers, and gives the partition
//! back. Must not talk to brokers.
//!
//! ```text
//! fenced:    add truemirror as the first replica
//! unfenced:  follow the leader ──► in sync ──► become the leader
//!            ──► all followers cut, jump or append
//!            ──► serve the partition no more, and remove truemirror from the replicas
//!            ──► the real brokers have the partition again
//! ```
//!
//! truemirror follows the leader from the end of the log. As the leader it has a [`CutLog`], which
//! ends where the followers must end, or a `ServedLog`, which has only copies of the source's
//! records. So it can lose nothing, and the real brokers can always go on without it. Each
//! [`TakeoverStep`] follows from what the cluster shows now. A process that continues after a crash
//! needs no memory.

mod cut_log;
mod placement;
mod served_log;
mod steps;
mod uploads;

#[cfg(test)]
mod model;

pub use self::cut_log::{CutLog, FollowerRequest, FollowerResponse};
pub use self::placement::{RealBroker, is_added, is_stray, largest_rack, obeys_cordon, without_us};
pub use self::served_log::{Demand, Served, ServedLog, Unserved};
pub use self::steps::{AbortReason, Aim, ShownReplicas, TakeoverStep, next, without_isr};
pub use self::uploads::{Tiering, Uncuttable, Uploads};
