//! The readiness rules for consumer groups: their offsets on both clusters, and the cluster on
//! which each is active.

pub(crate) mod applications;
pub(crate) mod control_records;
pub(crate) mod groups;
pub(crate) mod late_groups;
pub(crate) mod left_groups;
pub(crate) mod pending_offsets;
pub(crate) mod skips;
pub(crate) mod unmirrored_inputs;
