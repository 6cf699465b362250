//! Tests failovers and planned switches, their dry runs, and clients that move to the destination.

mod consumers;
mod drill;
mod forecast;
mod forgotten_producers;
mod interrupted_stop;
mod late_changes;
pub(crate) mod long;
mod silent_source;
mod stop_results;
mod switch;
