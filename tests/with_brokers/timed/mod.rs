//! Tests with time limits: how quickly mirroring resumes after kills, freezes and lost hosts, and
//! how quickly many partitions fail over or switch. `tests/run` runs them one at a time, with the
//! binary that goes into the packages.

mod first_copy;
mod groups;
mod hosts;
mod idle;
mod isolation;
mod kills;
mod state_loading;
mod stops;
mod switches;
