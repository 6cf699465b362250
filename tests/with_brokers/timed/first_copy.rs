//! Measures how long a new user needs from `init`, through `check` and `run`, to a complete copy.

use std::time::Duration;

use crate::commands::init::begin;
use crate::support::status::check_time_limit;

#[tokio::test(flavor = "multi_thread")]
async fn init_check_and_run_produce_a_complete_copy_within_a_minute() {
    check_time_limit(Duration::from_secs(60), "init, check, run", begin().await);
}
