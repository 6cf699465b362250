//! Everything around moving clients to the other cluster: failover forecasts and results, the
//! planned switch and its write fence (an ACL that keeps producers off the old cluster), raising
//! leader epochs and producer IDs, and detecting producers that still write to the old cluster.
//! Mirroring of a partition is not stopped here, but by the process that mirrors it.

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
