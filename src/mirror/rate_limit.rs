//! Holds back the requests of a mirror that has moved more bytes than `max_bytes_per_second` allows. Must not decide how long.

use std::time::Duration;

use bytesize::ByteSize;
use tokio::time::Instant;

use super::effects::{Effects, Timer};
use crate::domain::throughput::rate_limit::Pace;
use crate::kafka::cluster::Side;

/// For this long after a pause, a lag is explained by the limit.
const EXPLAINS_FOR: Duration = Duration::from_secs(5);

/// The limit for one cluster.
#[derive(Debug)]
pub(crate) struct RateLimit {
    side: Side,
    pace: Pace,
    started_at: Instant,
    has_timer: bool,
    waited_at: Option<Instant>,
}

impl RateLimit {
    pub(crate) fn new(side: Side, bytes_per_second: Option<usize>) -> Self {
        Self {
            side,
            pace: Pace::new(bytes_per_second),
            started_at: Instant::now(),
            has_timer: false,
            waited_at: None,
        }
    }

    pub(crate) fn count(&mut self, bytes: usize) {
        self.pace.count(bytes, self.started_at.elapsed());
    }

    pub(crate) fn request_bytes(&self, usual_bytes: usize) -> usize {
        self.pace.request_bytes(usual_bytes)
    }

    /// True if the next request must wait for [`Timer::RateLimit`].
    pub(crate) fn must_wait(&mut self, effects: &mut Effects) -> bool {
        let wait = self.pace.wait(self.started_at.elapsed());
        if wait.is_zero() {
            return false;
        }
        self.waited_at = Some(Instant::now());
        if !std::mem::replace(&mut self.has_timer, true) {
            effects.wake_in(wait, Timer::RateLimit(self.side));
        }
        true
    }

    pub(crate) fn timer_fired(&mut self) {
        self.has_timer = false;
    }

    /// The reason of a lag, if requests have just waited.
    pub(crate) fn reason(&self) -> Option<String> {
        let limit = ByteSize(u64::try_from(self.pace.bytes_per_second()?).unwrap_or(u64::MAX));
        let table = match self.side {
            Side::Source => "fetch",
            Side::Destination => "append",
        };
        (self.waited_at?.elapsed() < EXPLAINS_FOR).then(|| {
            format!("lags because mirror.{table}.max_bytes_per_second allows this process {limit} a second")
        })
    }
}
