//! Test helpers that query the daemon's status JSON and metrics, and wait for partition states. It
//! also has the environment switches for a test's scale, time limits and random seed.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;

use super::daemon::{Daemon, series};
use super::producer::Load;
use crate::eventually;

/// The small number, or the full one with `TRUEMIRROR_TEST_SCALE=full`.
pub fn scaled<T>(small: T, full: T) -> T {
    if is_full() { full } else { small }
}

fn is_full() -> bool {
    std::env::var("TRUEMIRROR_TEST_SCALE").is_ok_and(|scale| scale == "full")
}

/// Prints how long something took. Only `tests/run full` enforces the limit, because there a
/// release build has the machine to itself. Alongside other tests, the time only shows how busy the
/// machine is.
pub fn check_time_limit(limit: Duration, what: &str, took: Duration) {
    if std::env::var_os("TRUEMIRROR_TEST_LIMITS").is_some() {
        eprintln!("{what}: {took:?}");
        assert!(took < limit, "{what}: {took:?}, limit {limit:?}");
    } else {
        eprintln!(
            "{what}: {took:?}; skipped the limit of {limit:?}, which `tests/run full` checks"
        );
    }
}

/// The seed for a test's random choices: `TRUEMIRROR_SEED`, or a random one. It is printed, so that
/// a run can be reproduced.
pub fn seed() -> u64 {
    let given = std::env::var("TRUEMIRROR_SEED").ok();
    let seed = given.map_or_else(rand::random, |text| text.parse().unwrap());
    eprintln!("TRUEMIRROR_SEED={seed}");
    seed
}

/// All partitions of the first mirror.
pub fn partitions(status: &Value) -> &[Value] {
    status["mirrors"][0]["partitions"]
        .as_array()
        .map_or(&[], Vec::as_slice)
}

/// One partition of the first mirror.
pub fn partition<'v>(status: &'v Value, topic: &str, partition: i32) -> Option<&'v Value> {
    partitions(status)
        .iter()
        .find(|p| p["topic"] == topic && p["partition"] == partition)
}

/// True if the partition is in this state.
pub fn is_in(status: &Value, topic: &str, index: i32, state: &str) -> bool {
    partition(status, topic, index).is_some_and(|p| p["state"] == state)
}

/// The reason that a partition gives, empty if none.
pub fn reason(status: &Value, topic: &str, index: i32) -> String {
    partition(status, topic, index)
        .and_then(|p| p["reason"].as_str())
        .unwrap_or_default()
        .to_owned()
}

/// How many partitions are in this state.
pub fn count(status: &Value, state: &str) -> usize {
    partitions(status)
        .iter()
        .filter(|p| p["state"] == state)
        .count()
}

/// Waits until a partition is FAILED for a reason that holds all of `words`, and returns the
/// reason.
pub async fn wait_failed(daemon: &mut Daemon, topic: &str, index: i32, words: &[&str]) -> String {
    let what = format!("{topic}-{index} FAILED with {words:?}");
    let status = daemon
        .wait_until(&what, |status| {
            let reason = reason(status, topic, index);
            is_in(status, topic, index, "FAILED") && words.iter().all(|word| reason.contains(word))
        })
        .await;
    reason(&status, topic, index)
}

/// Waits until a partition is MIRRORING and has no lag.
pub async fn wait_mirrored(daemon: &mut Daemon, topic: &str, index: i32) {
    let what = format!("{topic}-{index} MIRRORING without lag");
    daemon
        .wait_until(&what, |status| {
            is_in(status, topic, index, "MIRRORING")
                && partition(status, topic, index).is_some_and(|p| p["lag_records"] == 0)
        })
        .await;
}

/// Measures how long the partitions of one topic stalled while records were arriving.
#[derive(Debug, Clone)]
pub struct Progress {
    topic: String,
    delivered: u64,
    last: BTreeMap<i32, (f64, u32)>,
    /// The longest pause of each partition so far.
    pub longest: BTreeMap<i32, Duration>,
}

/// The polling interval.
const LOOK: Duration = Duration::from_millis(200);

impl Progress {
    /// Begins with partitions `0..partitions`.
    pub fn of(topic: &str, partitions: i32) -> Self {
        Self {
            topic: topic.into(),
            delivered: 0,
            last: (0..partitions).map(|p| (p, (-1.0, 0))).collect(),
            longest: (0..partitions).map(|p| (p, Duration::ZERO)).collect(),
        }
    }

    /// Polls five times a second until it is dropped. A poll counts only if the load has advanced
    /// since the previous one, and a stall is measured in polls. So a machine that is short of CPU,
    /// which slows down everything, does not fail the test.
    pub async fn watch(&mut self, daemon: &mut Daemon, load: &Load) {
        loop {
            let text = daemon.metrics().await.unwrap();
            let delivered = load.delivered();
            let counts = delivered > self.delivered;
            self.delivered = delivered;
            for (partition, (value, looks)) in &mut self.last {
                let number = partition.to_string();
                let labels = [("topic", self.topic.as_str()), ("partition", &number)];
                let found = series(&text, "truemirror_records_mirrored_total", &labels);
                if found.first().is_some_and(|found| found > value) {
                    *value = found[0];
                    *looks = 0;
                } else if counts {
                    *looks += 1;
                }
                let pause = self.longest.get_mut(partition).unwrap();
                *pause = (*pause).max(LOOK * *looks);
            }
            tokio::time::sleep(LOOK).await;
        }
    }
}

/// Waits until a sync job has completed `count` more rounds.
pub async fn wait_rounds(daemon: &mut Daemon, task: &str, count: usize) {
    const LAST: &str = "truemirror_sync_last_success_timestamp_seconds";
    for _ in 0..count {
        let before = daemon.metric_sum(LAST, &[("task", task)]).await;
        eventually!(
            "a round ends",
            [now = daemon.metric_sum(LAST, &[("task", task)]).await],
            now > before
        );
    }
}
