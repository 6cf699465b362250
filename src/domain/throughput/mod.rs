//! Decisions about mirroring speed: rate limits, request sizes, backoff for busy brokers, and the
//! lag. None of them reads a clock; the caller passes in the time.

pub mod back_off;
pub mod fetch_sessions;
pub mod fetch_sizes;
pub mod hole_pace;
pub mod joining;
pub mod lag;
pub mod memory_need;
pub mod other_producers;
pub mod overlap;
pub mod rate_limit;
