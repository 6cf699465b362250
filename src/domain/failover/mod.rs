//! The decisions behind a switch or failover: when the source counts as down, when all records are
//! mirrored, what was or would be lost, and whether clients can work on the destination. Nothing
//! here sends requests.

pub mod additions;
pub mod agreement;
pub mod epochs;
pub mod forecast;
pub mod forgotten_producers;
pub mod loss;
pub mod observation;
pub mod outside_positions;
pub mod permissions;
pub mod producer_ids;
pub mod result;
pub mod source_liveness;
pub mod stop_stage;
pub mod switch;
pub mod waiting_consumers;
