//! Alert rules, the Grafana board and the status page.

mod alerts;
mod board;
mod status_page;
