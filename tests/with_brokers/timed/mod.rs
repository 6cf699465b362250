//! Limits of time: how soon records flow again after kills, freezes and lost hosts, and how soon
//! many partitions stop or switch. `tests/run` runs these tests one at a time, with the program of
//! the packages.

mod first_copy;
mod groups;
mod hosts;
mod idle;
mod isolation;
mod kills;
mod state_loading;
mod stops;
mod switches;
