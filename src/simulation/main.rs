//! Deterministic, seeded simulations that run truemirror's real code against an in-memory Kafka.
//! This crate contains only tests.
//!
//! - `schedules`: one mirror's data path under random faults.
//! - `journey`: end-to-end failovers and failbacks with applications and an operator.
//! - `situations`: scripted scenarios that check what the commands do and print.
//! - `directions`: a model checker for which cluster is active when two mirror to each other.
//! - `bystander`: an application that no mirror selects, and that truemirror must not affect.

#![cfg(test)]

mod bystander;
mod chance;
mod digest;
mod directions;
mod insisting;
mod journey;
mod kafka;
mod network;
mod schedules;
mod seeds;
mod situations;

/// With the system's allocator, the simulations would spend a sixth of their time allocating.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
