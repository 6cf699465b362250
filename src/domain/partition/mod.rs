//! The state of a mirrored partition, in its owner. `Lifecycle::on` makes every change, and returns
//! effects for the `mirror` crate to carry out. A partition first compares both logs (`Aligning`),
//! and then copies records until it is paused, stopped for a switch or failover, or fails.
//!
//! ```text
//! Unknown ──► Aligning ──► Copying ──► Draining ──► Resting (PAUSED)
//! Resting ──►  ▲    │         │
//!        retry │    ▼         └──────► Stopping ──► Resting (STOPPED)
//!             Failed ◄─ any step
//! ```
//!
//! A state is written to the state topic before it takes effect: copying begins once the state
//! topic has MIRRORING, and ends once it has PAUSING or STOPPING. FAILED is the exception: the
//! partition stops mirroring first. Also, the first copy of a compacted partition can run before
//! MIRRORING is written, while the state is still LOG_TRUNCATION (`bulk.rs`).

mod beginning;
mod bulk;
mod bulk_error;
mod events;
mod failure;
mod late;
mod lifecycle;
mod logs;
mod progress;
mod reading;
mod recorded;
pub mod retry;
mod scans;
mod source_starts;
mod state;
mod stop;
mod takeover_failures;
mod undecided;
mod waits;

pub use beginning::{Beginning, LeadIn};
pub use bulk::{
    Bounds, Bulk, BulkInputs, BulkTask, Checked, Gate, PAST_HORIZON, PartitionWork, ROLL_MS,
};
pub use bulk_error::BulkRequestError;
pub use events::{Effect, Event, FailureReport, GiveUpReason, Now, Report};
pub use failure::{Cause, Failure, Recovery};
pub use late::{LEASE_GRACE, LateRequests, LogAtStop};
pub use lifecycle::Lifecycle;
pub use logs::{Logs, SourceEnds};
pub use progress::{Progress, ProgressChange};
pub use reading::Reading;
pub use recorded::{Desired, Recorded, write_failed, write_state};
pub use source_starts::SourceStarts;
pub use state::{After, Inputs, Next, State};
pub use stop::{CatchUp, Goal, Stop, StopInputs, Task, TimePoint};
pub use takeover_failures::{TakeoverFailures, TakeoverResult};
pub use undecided::{Hidden, Transactions, Undecided};
pub use waits::{HeldBack, Incomparable, Trim};
