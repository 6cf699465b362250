//! The rules that decide whether a mirror is ready for a switch or failover. Each is a pure
//! function from facts about the clusters to findings, and can neither send a request nor read a
//! clock.
//!
//! A rule that needs a fact calls `require` on it. If the fact could not be read, the rule passes
//! the error on to `unchecked`, which reports it as a `not-checked` finding. `wanted` says what
//! must be read, and `mirror` applies the rules in their order.

pub(crate) mod actions;
pub(crate) mod applications;
pub(crate) mod broker_limits;
pub(crate) mod causes;
pub(crate) mod clusters;
pub(crate) mod commits_ahead;
pub(crate) mod comparison;
pub(crate) mod conclusion;
pub(crate) mod config_mismatches;
pub(crate) mod conflict;
pub(crate) mod deletions;
pub(crate) mod deny_acls;
pub(crate) mod differences;
pub(crate) mod durability;
pub(crate) mod early_rescues;
pub(crate) mod excluded_topics;
pub(crate) mod failover_loss;
pub(crate) mod failures;
pub(crate) mod finish;
pub(crate) mod finishing;
pub(crate) mod foreign_writes;
pub(crate) mod groups;
pub(crate) mod hidden_topics;
pub(crate) mod initial_sync;
pub(crate) mod kept_acls;
pub(crate) mod kept_copies;
pub(crate) mod last_command;
pub(crate) mod last_look;
pub(crate) mod late_groups;
pub(crate) mod late_records;
pub(crate) mod late_start;
pub(crate) mod left_groups;
pub(crate) mod mirror;
pub(crate) mod missing_records;
pub(crate) mod narrowed_acls;
pub(crate) mod old_fences;
pub(crate) mod pair;
pub(crate) mod partition_counts;
pub(crate) mod pending_offsets;
pub(crate) mod permissions;
pub(crate) mod probes;
pub(crate) mod processes;
pub(crate) mod read_fence;
pub(crate) mod recreated;
pub(crate) mod recreated_logs;
pub(crate) mod rescue_topics;
pub(crate) mod size_limits;
pub(crate) mod skips;
pub(crate) mod slow_partitions;
pub(crate) mod standby_start;
mod tests;
pub(crate) mod topic_findings;
pub(crate) mod topics;
pub(crate) mod unchecked;
pub(crate) mod unconfirmed;
pub(crate) mod undo;
pub(crate) mod unfenced;
pub(crate) mod wanted;
pub(crate) mod words;
pub(crate) mod written_copies;
