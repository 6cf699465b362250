//! The decisions of `stop`: new partitions, a dead source, and the loss before and after it. Must
//! not send requests.

pub mod additions;
pub mod agreement;
pub mod epochs;
pub mod forecast;
pub mod forgotten_producers;
pub mod loss;
pub mod observation;
pub mod outside_positions;
pub mod producer_ids;
pub mod rights;
pub mod source_liveness;
pub mod stop_result;
pub mod switch;
