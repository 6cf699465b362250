//! Tests the alert rules, the Grafana dashboard and the HTML status page.

mod alerts;
mod board;
mod pair_page;
mod scripted_site;
mod status_page;
