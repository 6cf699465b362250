//! Repairs a diverged destination topic: rescues the records that only it has, and then recreates
//! or truncates it.

mod early_rescue;
pub(super) mod recreate;
mod repair_facts;
pub(super) mod rescue;
mod truncate;
pub(super) mod waiting_repairs;
