//! Detects a partition that lags because its source commits transactions faster than the
//! destination can accept them. Each marker of the source leaves a hole, which truemirror fills
//! with a control record. So a transaction costs two sequential requests: one for its records, and
//! one for the hole. This file measures both rates, and words the diagnosis.

use std::time::Duration;

use super::overlap::HoleTimes;
use crate::fill::{FillRange, HOLE_TIME, Method, scaled};

/// The speed of the source is measured over this time.
const WINDOW: Duration = Duration::from_secs(5);

/// Transactions per second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rates {
    source: u64,
    destination: u64,
}

impl Rates {
    /// Returns the rates if the destination is too slow, and `None` if it keeps up. The source
    /// produces `holes` holes in `time`, and the destination needs `hole_time` for each.
    pub fn if_behind(holes: u64, time: Duration, hole_time: Duration) -> Option<Self> {
        let per_second = |count: u64, time: Duration| {
            let rate = u128::from(count)
                .saturating_mul(1_000_000)
                .checked_div(time.as_micros())?;
            u64::try_from(rate).ok()
        };

        let source = per_second(holes, time)?;
        let destination = per_second(1, hole_time)?;
        (source > destination).then_some(Self {
            source,
            destination,
        })
    }

    /// Converts the rates from holes to transactions. The two differ because adjacent markers form
    /// one hole. There are `missing` markers for every `holes` holes.
    pub fn per_transaction(self, missing: u64, holes: u64) -> Self {
        Self {
            source: scaled(self.source, missing, holes),
            destination: scaled(self.destination, missing, holes),
        }
    }

    pub fn found(self) -> String {
        format!(
            "this partition receives about {} transactions per second on the source, but the \
             destination can accept only about {}",
            self.source, self.destination
        )
    }

    /// Returns the advice for the operator. `may_overlap` is `mirror.append.overlap`.
    pub const fn remedy(method: Method, may_overlap: bool) -> &'static str {
        match method {
            Method::Takeover => {
                "takeovers limit the lag; to need fewer of them, have the producers commit less \
                 often (commit.interval.ms)"
            }
            Method::Append | Method::ControlRecords if !may_overlap => {
                "have the producers commit less often (commit.interval.ms), or set \
                 mirror.fill.method = \"takeover\". mirror.append.overlap = true is faster too, but \
                 two leader changes during one request can then put records at the wrong offset"
            }
            Method::Append | Method::ControlRecords => {
                "have the producers commit less often (commit.interval.ms), or set \
                 mirror.fill.method = \"takeover\""
            }
        }
    }
}

/// Whether the two requests of a hole wait until the followers have replicated them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waits {
    Both,
    Neither,
}

/// The measured speeds of one partition. Times count from any fixed moment.
#[derive(Clone, Copy, Debug)]
pub struct HolePace {
    /// The average time of the recent holes, with or without waits for the followers.
    hole_time: Duration,
    times: HoleTimes,
    sent: Option<(Duration, Waits)>,
    window: Option<Window>,
    last_growth: Growth,
    source_end: i64,
}

/// The period over which the growth of the source is being measured.
#[derive(Clone, Copy, Debug)]
struct Window {
    began_at: Duration,
    /// The source's end offset at `began_at`.
    source_end: i64,
}

/// The offsets that the source received in a window.
#[derive(Clone, Copy, Debug, Default)]
struct Growth {
    time: Duration,
    offsets: u64,
}

impl Default for HolePace {
    fn default() -> Self {
        Self {
            hole_time: HOLE_TIME,
            times: HoleTimes {
                with_waits: HOLE_TIME,
                leader_response: Duration::MAX,
            },
            sent: None,
            window: None,
            last_growth: Growth::default(),
            source_end: 0,
        }
    }
}

impl HolePace {
    /// Records that the control records for a short hole, such as a transaction marker leaves, are
    /// queued for sending.
    pub fn sent(&mut self, now: Duration, waits: Waits) {
        self.sent = Some((now, waits));
    }

    /// Records the time of a request that the leader handles without its followers. A single slow
    /// response has little weight.
    pub fn leader_responded(&mut self, took: Duration) {
        let limit = self.times.leader_response.saturating_add(HOLE_TIME / 4);
        self.times.leader_response = took.min(limit);
    }

    pub fn times(&self) -> HoleTimes {
        self.times
    }

    /// Records that the destination has acknowledged the control records of a hole.
    pub fn written(&mut self, now: Duration, source_end: i64) {
        if let Some((sent_at, waits)) = self.sent.take() {
            // Only the request for the hole was timed. The request with the records before the hole
            // takes just as long, so the time is doubled.
            let sample = now.saturating_sub(sent_at).saturating_mul(2);
            self.hole_time = average(self.hole_time, sample);
            if waits == Waits::Both {
                self.times.with_waits = average(self.times.with_waits, sample);
            }
        }

        let new_window = Window {
            began_at: now,
            source_end,
        };
        let window = *self.window.get_or_insert(new_window);
        let time = now.saturating_sub(window.began_at);

        // `source_end` is read only now and then, and can be seconds old. So a window ends when a
        // new value has just arrived, or else after twice its length.
        let is_new_end = std::mem::replace(&mut self.source_end, source_end) != source_end;
        let window_length = if is_new_end {
            WINDOW
        } else {
            WINDOW.saturating_mul(2)
        };
        if time >= window_length {
            let offsets = u64::try_from(source_end.saturating_sub(window.source_end)).unwrap_or(0);
            self.last_growth = Growth { time, offsets };
            self.window = Some(new_window);
        }
    }

    /// Estimates the time to write the remaining holes, which `fill_range` counts.
    pub fn time_for(&self, fill_range: FillRange) -> Duration {
        self.hole_time
            .saturating_mul(fill_range.holes.try_into().unwrap_or(u32::MAX))
    }

    /// Returns the rates if the partition is falling behind. `lag` is its lag in offsets, and
    /// `fill_range` counts the holes among those.
    pub fn behind(&self, fill_range: FillRange, lag: u64) -> Option<Rates> {
        if self.time_for(fill_range) <= WINDOW {
            return None;
        }

        let Growth { time, offsets } = self.last_growth;
        let new_holes = offsets.saturating_mul(fill_range.holes).checked_div(lag)?;
        let rates = Rates::if_behind(new_holes, time, self.hole_time)?;
        Some(rates.per_transaction(fill_range.missing, fill_range.holes))
    }
}

/// A moving average in which a single pause of a broker counts little.
fn average(so_far: Duration, sample: Duration) -> Duration {
    let sample = sample.min(so_far.max(HOLE_TIME).saturating_mul(4));
    so_far.saturating_mul(31).saturating_add(sample) / 32
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fill::Kind;

    #[test]
    fn the_transaction_rate_is_estimated_from_infrequent_reads_of_the_source_end_offset() {
        // 600 transactions a second have 6 offsets each. A hole has two markers, and takes 10 ms.
        let mut pace = HolePace::default();
        for step in 0..2_000_u32 {
            let now = Duration::from_millis(10) * step;
            pace.sent(now, Waits::Both);
            pace.written(
                now + Duration::from_millis(5),
                i64::from(step / 200) * 7_200,
            );
        }
        let fill_range = FillRange {
            kind: Kind::Holes,
            missing: 2_000,
            holes: 1_000,
        };
        assert_eq!(
            pace.behind(fill_range, 12_000),
            Some(Rates {
                source: 600,
                destination: 200
            })
        );
    }

    #[test]
    fn skipping_replication_waits_lowers_the_time_estimate_but_followers_stay_the_bottleneck() {
        let mut pace = HolePace::default();
        for (waits, micros) in [(Waits::Both, 5_000), (Waits::Neither, 500)] {
            for _ in 0..500 {
                pace.sent(Duration::ZERO, waits);
                pace.written(Duration::from_micros(micros), 0);
            }
        }
        let fill_range = FillRange {
            kind: Kind::Holes,
            missing: 3_000,
            holes: 3_000,
        };
        assert_eq!(pace.time_for(fill_range).as_secs(), 3);

        assert!(!pace.times().are_followers_the_cause());
        pace.leader_responded(Duration::from_micros(300));
        pace.leader_responded(Duration::from_millis(900));
        assert!(pace.times().are_followers_the_cause());
    }

    #[test]
    fn transaction_rates_are_reported_only_if_the_source_is_faster() {
        // A hole takes 10 ms, and a transaction has 6 offsets.
        for (offsets_in_10_ms, holes, wanted) in [
            (18, 1_000, Some((300, 100))),
            (18, 100, None),
            (5, 1_000, None),
            (0, 1_000, None),
        ] {
            let mut pace = HolePace::default();
            for step in 0..1_000_u32 {
                let now = Duration::from_millis(10) * step;
                pace.sent(now, Waits::Both);
                pace.written(
                    now + Duration::from_millis(if step == 600 { 900 } else { 5 }),
                    i64::from(step) * offsets_in_10_ms,
                );
            }
            let rates = pace.behind(
                FillRange {
                    kind: Kind::Holes,
                    missing: holes,
                    holes,
                },
                6 * holes,
            );
            assert_eq!(rates.map(|rates| (rates.source, rates.destination)), wanted);
        }
    }
}
