//! Seeded simulations of the real code against Kafka in memory. Must not be part of the program.

#![cfg(test)]

mod chance;
mod digest;
mod directions;
mod journey;
mod kafka;
mod network;
mod schedules;
mod seeds;
mod situations;

/// The simulations spend a sixth of their time in the system's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
