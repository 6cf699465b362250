//! The work around a failover and the way back: forecasts and results of stops, the switch, its
//! write fence, leader epochs and the watch for forgotten producers. Must not stop a partition: its
//! owner does.

pub mod application_signs;
pub mod epochs;
pub mod forecast;
mod left_records;
pub mod listing;
pub mod producer_ids;
pub mod removals;
pub mod source_watch;
pub mod stop_results;
pub mod switch;
pub mod write_fence;
