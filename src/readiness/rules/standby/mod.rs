//! The readiness rules that compare the standby with the active cluster: its logs, consumer
//! offsets, configs and durability.

pub(crate) mod comparison;
pub(crate) mod differences;
pub(crate) mod durability;
pub(crate) mod foreign_writes;
pub(crate) mod standby_start;
