//! The reconciler's part in a switch or failover: makes the stopped topics writable, restores their
//! configs, and records the facts that are only available at that moment.

pub(super) mod additions;
pub(super) mod failed_over;
pub(super) mod restore;
pub(super) mod role_changes;
pub(super) mod size_limit;
mod time_limit;
pub mod waiting_consumers;
pub(super) mod writable;
