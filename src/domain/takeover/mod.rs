//! Decides how truemirror removes the end of a log that only its own brokers can change: truemirror becomes the leader of the partition
//! for a moment, says where the log ends, and gives the partition back. Must not talk to brokers.
//!
//! ```text
//!  fenced:    add truemirror as the first replica
//!  unfenced:  follow the leader ──► in sync ──► become the leader ──► all followers remove the end of their logs
//!                                                                                        │
//!             the real brokers have the partition again ◄── serve it no more, remove truemirror from the replicas
//! ```
//!
//! truemirror holds no record of the partition. It follows the leader from the end of the log, and as the leader its log ends where the
//! followers must end. So it can lose nothing, and the real brokers can always go on without it. Each [`Step`] follows from what the
//! cluster shows now. A process that continues after a crash needs no memory.

mod cut_log;
mod placement;
mod steps;
mod uploads;

#[cfg(test)]
mod model;

pub use self::cut_log::{CutLog, FollowerRequest, FollowerResponse};
pub(crate) use self::placement::{RealBroker, is_stray, largest_rack, obeys_cordon, without_us};
pub use self::steps::{AbortReason, Aim, Shown, Step, next};
pub(crate) use self::uploads::{Tiering, Uncuttable, Uploads};

renamed!(Asked = FollowerRequest);
renamed!(Answer = FollowerResponse);
renamed!(Surprise = AbortReason);
