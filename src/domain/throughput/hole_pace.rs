//! Compares the transactions that a partition gets with those that its destination takes. The marker of each transaction leaves a hole,
//! which costs two requests, one after the other. Must not read a clock.

use std::time::Duration;

use crate::fill::{HOLE_TIME, Method, Stretch};

/// The speed of the source is measured over this time.
const WINDOW: Duration = Duration::from_secs(5);

/// Transactions a second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rates {
    source: u64,
    destination: u64,
}

impl Rates {
    /// `None` if the destination keeps up with `holes` in each `time`.
    pub fn if_behind(holes: u64, time: Duration, hole_time: Duration) -> Option<Self> {
        let per_second = |count: u64, time: Duration| {
            u64::try_from(
                u128::from(count)
                    .saturating_mul(1_000_000)
                    .checked_div(time.as_micros())?,
            )
            .ok()
        };
        let (source, destination) = (per_second(holes, time)?, per_second(1, hole_time)?);
        (source > destination).then_some(Self {
            source,
            destination,
        })
    }

    pub fn found(self) -> String {
        format!(
            "the source gets about {} transactions a second in this partition, and the destination takes about {}",
            self.source, self.destination
        )
    }

    pub const fn remedy(method: Method) -> &'static str {
        match method {
            Method::Takeover => {
                "takeovers limit the lag; for fewer of them, let the producers commit less often (commit.interval.ms)"
            }
            Method::Append | Method::ControlRecords => {
                "let the producers commit less often (commit.interval.ms), or set mirror.fill.method = \"takeover\""
            }
        }
    }
}

/// The measured speeds of one partition. Times count from any fixed moment.
#[derive(Clone, Copy, Debug)]
pub struct HolePace {
    hole_time: Duration,
    sent_at: Option<Duration>,
    /// The start of the window, and the end of the source at that time.
    window: Option<(Duration, i64)>,
    /// The length of the last window, and its new offsets.
    growth: (Duration, u64),
}

impl Default for HolePace {
    fn default() -> Self {
        Self {
            hole_time: HOLE_TIME,
            sent_at: None,
            window: None,
            growth: (Duration::ZERO, 0),
        }
    }
}

impl HolePace {
    /// The control records of a narrow hole wait for their request.
    pub fn sent(&mut self, now: Duration) {
        self.sent_at = Some(now);
    }

    /// Takes their response. True at the end of a window.
    pub fn written(&mut self, now: Duration, source_end: i64) -> bool {
        if let Some(sent_at) = self.sent_at.take() {
            // The batch in front takes as long. A single pause of a broker counts little.
            let sample = now
                .saturating_sub(sent_at)
                .saturating_mul(2)
                .min(self.hole_time.max(HOLE_TIME).saturating_mul(4));
            self.hole_time = self.hole_time.saturating_mul(31).saturating_add(sample) / 32;
        }
        let (start, offset) = *self.window.get_or_insert((now, source_end));
        let is_over = now.saturating_sub(start) >= WINDOW;
        if is_over {
            self.growth = (
                now.saturating_sub(start),
                source_end.saturating_sub(offset).try_into().unwrap_or(0),
            );
            self.window = Some((now, source_end));
        }
        is_over
    }

    /// The time for the holes ahead.
    pub fn time_for(&self, stretch: Stretch) -> Duration {
        self.hole_time
            .saturating_mul(stretch.holes.try_into().unwrap_or(u32::MAX))
    }

    /// The rates, if the partition falls behind. Its `lag` has the holes of `stretch`.
    pub fn behind(&self, stretch: Stretch, lag: u64) -> Option<Rates> {
        let (time, offsets) = self.growth;
        Rates::if_behind(
            offsets.saturating_mul(stretch.holes).checked_div(lag)?,
            time,
            self.hole_time,
        )
        .filter(|_| self.time_for(stretch) > WINDOW)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fill::Kind;

    #[test]
    fn only_a_source_that_is_faster_than_the_destination_is_named() {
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
                pace.sent(now);
                pace.written(
                    now + Duration::from_millis(if step == 600 { 900 } else { 5 }),
                    i64::from(step) * offsets_in_10_ms,
                );
            }
            let rates = pace.behind(
                Stretch {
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
