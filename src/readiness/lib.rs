//! The one verdict on whether applications could move to the copy: obstacles and tasks, each with
//! its remedy. `switch`, `stop`, `check`, `status`, the page and a metric show it. Must not change
//! anything.
//!
//! The verdict compares both clusters. The state topics explain differences, and say how long the
//! others have lasted. So each process of either site, and a command without any process, gives the
//! same verdict.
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
mod read;
mod rules;
mod selected;
mod stop_verdict;
mod verdict;

pub use self::depth::Depth;
pub use self::facts::situation::Measured;
pub use self::inspector::Inspector;
pub use self::rules::processes::{blocked_command, blocked_stop, stopped_process};
pub use self::rules::slow_partitions::growing_lag;
pub use self::selected::SwitchVerdict;
pub use self::stop_verdict::{SourceContact, StopVerdict};
pub use self::verdict::{
    ClusterState, CommandKind, Finding, LastCommand, LossReport, PartitionCounts, Process, Report,
    Severity, Verdict,
};
