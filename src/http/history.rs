//! Samples each mirror's lag and throughput every 15 seconds, for the charts on the status page. It
//! keeps the last six hours in memory, and serves them as the JSON of `/api/v1/history`.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::Serialize;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tracing::warn;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::status::{MirrorStatus, Status};

use super::StatusSource;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(15);
/// The number of samples in six hours. They take about 100 KiB for each mirror.
const KEPT_SAMPLES: usize = 1440;

/// The samples of each mirror by name.
#[derive(Debug, Default)]
pub(super) struct History {
    mirrors: Mutex<BTreeMap<String, Series>>,
}

#[derive(Debug, Default)]
struct Series {
    samples: VecDeque<Sample>,
    /// The number of records that each partition had mirrored at the last sample.
    counted: BTreeMap<(Arc<str>, i32), u64>,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    at: Instant,
    lag: Lag,
    records_per_second: Option<f64>,
}

/// The lag of all partitions of a mirror that are not STOPPED.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Lag {
    /// The sum of the known lags. `None` if all partitions are STOPPED or there are none, or if the
    /// sum is 0 and a lag is unknown.
    records: Option<i64>,
    /// True if the lag of a partition is unknown, so the sum is only a lower bound.
    is_minimum: bool,
    /// The largest lag.
    seconds: Option<f64>,
}

impl Lag {
    fn of(mirror: &MirrorStatus) -> Self {
        let mirrored = || {
            let partitions = mirror.partitions.iter();
            partitions.filter(|partition| partition.state != PartitionState::Stopped)
        };

        let has_unknown_lag = mirrored().any(|partition| partition.known_lag().is_none());
        let is_minimum = !mirror.source.reachable || has_unknown_lag;
        let known_lags = mirrored().filter_map(|partition| partition.known_lag());
        let sum = known_lags.fold(0, i64::saturating_add);
        // A lower bound of 0 says nothing, but in a chart it would look like a mirror without lag.
        let is_sum_meaningful = mirrored().next().is_some() && (sum > 0 || !is_minimum);
        let seconds = mirrored().filter_map(|partition| partition.lag_seconds);

        Self {
            records: is_sum_meaningful.then_some(sum),
            is_minimum,
            seconds: seconds.reduce(f64::max),
        }
    }
}

impl Series {
    fn add(&mut self, mirror: &MirrorStatus, now: Instant) {
        let counted: BTreeMap<_, _> = mirror
            .partitions
            .iter()
            .map(|partition| {
                let key = (Arc::clone(&partition.topic), partition.partition);
                (key, partition.records_mirrored)
            })
            .collect();

        // A new partition counts from 0, and so does one whose counter was reset.
        let new_records = counted.iter().map(|(key, count)| {
            let before = self.counted.get(key).filter(|before| *before <= count);
            count.saturating_sub(before.copied().unwrap_or_default())
        });
        let new_records = new_records.fold(0, u64::saturating_add);
        let records_per_second = self.samples.back().and_then(|last| {
            let seconds = now.saturating_duration_since(last.at).as_secs_f64();
            let new_records =
                u32::try_from(new_records).map_or_else(|_| f64::from(u32::MAX), f64::from);
            (seconds > 0.0).then(|| new_records / seconds)
        });

        self.counted = counted;
        if self.samples.len() >= KEPT_SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(Sample {
            at: now,
            lag: Lag::of(mirror),
            records_per_second,
        });
    }
}

impl History {
    /// Adds a sample every 15 seconds.
    ///
    /// # Cancel safety
    /// Dropping the future ends it between two samples.
    pub(super) async fn follow(self: Arc<Self>, status: StatusSource) {
        let mut ticks = interval(SAMPLE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let history = Arc::clone(&self);
            let status = Arc::clone(&status);
            let added = tokio::task::spawn_blocking(move || {
                history.add(&status(), Instant::now());
            });
            if let Err(error) = added.await {
                warn!(%error, "the status page charts have missed a sample");
            }
        }
    }

    /// Adds one sample for each mirror in `status`, and forgets all other mirrors.
    fn add(&self, status: &Status, now: Instant) {
        let mut series_by_mirror = self.mirrors.lock();
        series_by_mirror.retain(|name, _| status.mirrors.iter().any(|mirror| mirror.name == *name));
        for mirror in &status.mirrors {
            series_by_mirror
                .entry(mirror.name.clone())
                .or_default()
                .add(mirror, now);
        }
    }

    /// All samples as JSON, the oldest first.
    pub(super) fn write(&self, now: Instant, body: impl Write) -> io::Result<()> {
        let series_by_mirror = self.mirrors.lock();
        let mirrors = series_by_mirror.iter().map(|(name, series)| {
            let samples = || series.samples.iter();
            MirrorJson {
                name,
                age_seconds: samples()
                    .map(|sample| now.saturating_duration_since(sample.at).as_secs())
                    .collect(),
                lag_records: samples().map(|sample| sample.lag.records).collect(),
                lag_is_minimum: samples().map(|sample| sample.lag.is_minimum).collect(),
                lag_seconds: samples()
                    .map(|sample| sample.lag.seconds.map(rounded))
                    .collect(),
                records_per_second: samples()
                    .map(|sample| sample.records_per_second.map(rounded))
                    .collect(),
            }
        });
        let history = HistoryJson {
            interval_seconds: SAMPLE_INTERVAL.as_secs(),
            mirrors: mirrors.collect(),
        };
        Ok(serde_json::to_writer(body, &history)?)
    }
}

/// Rounds to one decimal place. Further digits would make up most of the response.
fn rounded(number: f64) -> f64 {
    (number * 10.0).round() / 10.0
}

#[derive(Serialize)]
struct HistoryJson<'h> {
    interval_seconds: u64,
    mirrors: Vec<MirrorJson<'h>>,
}

/// Each list has one entry for each sample.
#[derive(Serialize)]
struct MirrorJson<'h> {
    name: &'h str,
    age_seconds: Vec<u64>,
    lag_records: Vec<Option<i64>>,
    lag_is_minimum: Vec<bool>,
    lag_seconds: Vec<Option<f64>>,
    records_per_second: Vec<Option<f64>>,
}

#[cfg(test)]
mod tests {
    use truemirror_domain::status::{ClusterStatus, PartitionStatus};

    use super::*;

    fn mirror(reachable: bool, partitions: &[(PartitionState, Option<i64>, u64)]) -> MirrorStatus {
        let partitions = partitions.iter().zip(0..);
        MirrorStatus {
            name: "m".to_owned(),
            source: ClusterStatus {
                reachable,
                ..ClusterStatus::default()
            },
            partitions: partitions
                .map(
                    |((state, lag_records, records_mirrored), index)| PartitionStatus {
                        lag_records: *lag_records,
                        lag_seconds: Some(0.25),
                        records_mirrored: *records_mirrored,
                        ..PartitionStatus::new("t".into(), index, *state)
                    },
                )
                .collect(),
            ..MirrorStatus::default()
        }
    }

    #[test]
    fn an_unknown_lag_is_not_reported_as_zero() {
        use PartitionState::{Failed, Mirroring, Stopped};
        for (reachable, lags, records, is_minimum) in [
            (true, &[(Mirroring, Some(0), 0)][..], Some(0), false),
            (false, &[(Mirroring, Some(0), 0)], None, true),
            (false, &[(Mirroring, Some(7), 0)], Some(7), true),
            (
                true,
                &[(Mirroring, Some(7), 0), (Failed, None, 0)],
                Some(7),
                true,
            ),
            (
                true,
                &[(Mirroring, Some(0), 0), (Failed, None, 0)],
                None,
                true,
            ),
            (
                true,
                &[(Mirroring, Some(0), 0), (Stopped, None, 0)],
                Some(0),
                false,
            ),
            (true, &[(Stopped, None, 0)], None, false),
            (true, &[], None, false),
        ] {
            let lag = Lag::of(&mirror(reachable, lags));
            assert_eq!(
                (lag.records, lag.is_minimum),
                (records, is_minimum),
                "{lags:?}"
            );
        }
    }

    #[test]
    fn throughput_counts_new_records_and_the_oldest_samples_are_dropped() {
        let history = History::default();
        let start = Instant::now();
        let add = |at: u64, counts: &[u64]| {
            let partitions = counts.iter();
            let partitions = partitions.map(|count| (PartitionState::Mirroring, Some(0), *count));
            let mirrors = vec![mirror(true, &partitions.collect::<Vec<_>>())];
            let status = Status {
                mirrors,
                ..Status::default()
            };
            history.add(&status, start + Duration::from_secs(at));
        };
        let read = |at: u64| {
            let mut json = Vec::new();
            history
                .write(start + Duration::from_secs(at), &mut json)
                .unwrap();
            serde_json::from_slice::<serde_json::Value>(&json).unwrap()
        };
        add(0, &[1_000]);
        add(10, &[1_100]);
        // The counter of the first partition was reset, and the second partition is new.
        add(20, &[40, 10]);
        add(30, &[40]);
        let json = read(31);
        let of = &json["mirrors"][0];
        assert_eq!(
            of["records_per_second"],
            serde_json::json!([null, 10.0, 5.0, 0.0])
        );
        assert_eq!(of["age_seconds"], serde_json::json!([31, 21, 11, 1]));
        for at in 0..1_500 {
            add(40 + at, &[40]);
        }
        let json = read(2_000);
        for list in [
            "age_seconds",
            "lag_records",
            "lag_is_minimum",
            "lag_seconds",
        ] {
            assert_eq!(
                json["mirrors"][0][list].as_array().unwrap().len(),
                KEPT_SAMPLES
            );
        }
        history.add(&Status::default(), start);
        assert_eq!(read(2_000)["mirrors"], serde_json::json!([]));
    }
}
