//! Decides whether applications could move to the standby cluster. The verdict lists blockers and
//! required actions, each with its remedy. `switch`, `stop`, `check`, `status`, the status page and
//! a metric all show this same verdict. Computing it changes nothing.
//!
//! The verdict compares both clusters directly. The state topics explain some differences, and
//! record how long the others have lasted. So any process at either site, or a command without a
//! running process, reaches the same verdict.
//!
//! ```text
//! read    sends requests, and makes no finding   --> facts
//! rules   are pure functions of the facts        --> findings
//! ```

pub mod active;
pub mod applications;
mod depth;
mod facts;
pub mod finish;
mod inspector;
pub mod loss;
mod move_notes;
mod read;
mod rules;
mod selected;
mod stop_verdict;
mod verdict;

pub use self::depth::Depth;
pub use self::facts::situation::Measured;
pub use self::inspector::Inspector;
pub use self::rules::processes::{blocked_command, blocked_stop, cut_off_process, stopped_process};
pub use self::rules::slow_partitions::growing_lag;
pub use self::selected::SwitchVerdict;
pub use self::stop_verdict::{SourceContact, StopVerdict};
pub use self::verdict::{
    ClusterState, CommandKind, Finding, LastCommand, LossReport, PartitionCounts, Process, Report,
    Severity, Verdict,
};
