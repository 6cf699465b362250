//! The types of the records in the state topic. The `wire` crate encodes them, and `shard` decides
//! which records a request writes.

pub mod beginning;
pub mod commands;
pub mod compaction;
pub mod config_mismatch;
pub mod differences;
pub mod early_rescue;
pub mod failover;
pub mod failover_point;
pub mod finished;
pub mod group_records;
pub mod late_start;
pub mod leader_epochs;
pub mod log_offsets;
pub mod name;
pub mod note_lifetime;
pub mod note_table;
pub mod notes;
pub mod permit;
pub mod retention;
pub mod route;
pub mod selection;
pub mod short_id;
pub mod size_limit;
pub mod source_watch;
pub mod state;
pub mod switch;
pub mod turn;
pub mod unmirrored;
pub mod values;
