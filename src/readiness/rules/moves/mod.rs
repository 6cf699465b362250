//! The readiness rules for what a switch or failover leaves behind, such as missing records, late
//! writes, rescue topics and a conflict.

pub(crate) mod actions;
pub(crate) mod commits_ahead;
pub(crate) mod config_mismatches;
pub(crate) mod conflict;
pub(crate) mod early_rescues;
pub(crate) mod late_records;
pub(crate) mod missing_records;
pub(crate) mod rescue_topics;
pub(crate) mod size_limits;
pub(crate) mod unconfirmed;
