//! The speed of a copy: its limits, the sizes of its requests, and its lag. Must not read a clock.

pub mod back_off;
pub mod fetch_sizes;
pub mod hole_pace;
pub mod joining;
pub mod lag;
pub mod memory_need;
pub mod other_producers;
pub mod overlap;
pub mod rate_limit;
