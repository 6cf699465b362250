//! Everything around moving clients to the other cluster: failover forecasts and results, the
//! switch and its write fence, raising leader epochs and producer IDs, and detecting late writes. A
//! partition is not stopped here, but by its owner.

pub mod application_signs;
pub mod epochs;
pub mod forecast;
mod left_records;
pub mod listing;
pub mod producer_ids;
pub mod removals;
pub mod results;
pub mod source_watch;
pub mod switch;
pub mod write_fence;
