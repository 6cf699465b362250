//! Table-driven tests for the readiness rules. Each case builds a set of facts without a cluster,
//! and lists the findings that the rules must produce.
#![cfg(test)]

mod finish;
mod groups;
mod logs;
mod moved_topics;
mod privacy;
mod restrictions;
mod scene;
mod shared_address;
mod unmirrored;
mod waits;
