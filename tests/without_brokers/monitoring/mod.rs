//! Alert rules, the Grafana board and the status page.

mod alerts;
mod board;
mod pair_page;
mod status_page;
