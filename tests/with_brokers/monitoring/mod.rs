//! Metrics, alerts and the status page of a running mirror.

mod gauges;
mod log;
mod metrics_and_load;
mod pair_page;
mod prometheus;
mod record_data;
mod status_page;
