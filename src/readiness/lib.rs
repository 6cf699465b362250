//! Decides whether applications could move to the standby cluster. The verdict lists blockers and
//! required actions, each with its remedy. `switch`, `stop`, `check`, `status`, the status page and
//! a metric all show this same verdict. Computing it changes nothing.
//!
//! The verdict compares both clusters directly. The state topics explain some differences, and
//! record how long the others have lasted. So any process at either site, or a command without a
//! running process, reaches the same verdict.
//!
//! ```text
//! read --> facts --> rules --> findings --> status, page, metrics, switch, finish
//!            ^         |
//!            |         +--> differences --> clock --> note in the state topic
//!            +------------------------------------------+
//! ```
//!
//! 1. `read` sends the requests, and makes no finding. It produces plain facts, including snapshots
//!    of both state topics.
//! 2. The rules are pure functions of the facts. A rule passes a failed read on with `?`, and
//!    `rules/unchecked.rs` reports it as `not-checked`. The rules first set aside the topics that
//!    are expected to differ, such as paused ones. `domain::comparison` lists the differences in
//!    all others.
//! 3. Every 30 s, the mirror's coordinator records the differences that persist
//!    (`app/verdict_watch.rs`). It usually rereads only the groups that were out of sync.
//! 4. Each verdict compares the logs and those groups again. It uses a recorded difference only if
//!    a cluster is unreachable.
//! 5. A switch applies the same rules to all groups for its verdict. It checks again before it
//!    stops its topics, for example if its last offset sync leaves a doubt or the ACL sync has
//!    failed (`rules/last_look.rs`).
//!
//! `domain/reasons/rules.rs` says what each code means for `check`, `failover` and the log.

pub mod active;
pub mod applications;
mod depth;
mod facts;
mod failover_verdict;
pub mod finish;
mod inspector;
pub mod loss;
mod move_notes;
pub mod overview;
mod read;
mod rules;
mod selected;
mod status;
mod topic_losses;
mod utc_time;
mod verdict;

pub use self::depth::Depth;
pub use self::facts::situation::Measured;
pub use self::failover_verdict::{FailoverVerdict, SourceContact};
pub use self::inspector::Inspector;
pub use self::rules::sites::processes::{
    blocked_command, blocked_stop, cut_off_process, stopped_process,
};
pub use self::selected::SwitchVerdict;
pub use self::status::{Row, Status};
pub use self::topic_losses::TopicLosses;
pub use self::verdict::{
    ClusterState, CommandKind, Finding, LastCommand, LossReport, PartitionCounts, Process, Report,
    Severity, Verdict, last_complete_copy,
};
