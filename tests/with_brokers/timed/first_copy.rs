//! How soon a newcomer has an equal copy: `init`, `check` and `run`.

use std::time::Duration;

use crate::commands::init::begin;
use crate::support::status::hold_to;

#[tokio::test(flavor = "multi_thread")]
async fn from_nothing_to_an_equal_copy_in_a_minute() {
    hold_to(Duration::from_secs(60), "init, check, run", begin().await);
}
