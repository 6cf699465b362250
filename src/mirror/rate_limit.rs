//! Enforces `max_bytes_per_second` by delaying a mirror's Fetch or Produce requests. `Pace`
//! computes the delay, and this file sets the timer.

use std::sync::Arc;
use std::time::Duration;

use bytesize::ByteSize;
use parking_lot::Mutex;
use tokio::time::Instant;
use truemirror_domain::side::Side;
use truemirror_domain::throughput::rate_limit::Pace;

use super::effects::{Effects, Timer};

/// For this long after a delay, the status attributes any lag to the rate limit.
const EXPLAINS_FOR: Duration = Duration::from_secs(5);

/// Counts the bytes that a mirror has transferred. It is shared because a second task also copies
/// records while truemirror leads destination partitions as a broker, and both count against the
/// same limit.
#[derive(Clone, Debug)]
pub(crate) struct SharedPace {
    pace: Arc<Mutex<Pace>>,
    started_at: Instant,
}

impl SharedPace {
    pub(crate) fn count(&self, bytes: usize) {
        self.pace.lock().count(bytes, self.started_at.elapsed());
    }

    pub(crate) fn request_bytes(&self, usual_bytes: usize) -> usize {
        self.pace.lock().request_bytes(usual_bytes)
    }

    /// The time until the next request may go.
    pub(crate) fn wait(&self) -> Duration {
        self.pace.lock().wait(self.started_at.elapsed())
    }
}

/// The limit for one cluster.
#[derive(Debug)]
pub(crate) struct RateLimit {
    side: Side,
    pace: SharedPace,
    has_timer: bool,
    waited_at: Option<Instant>,
}

impl RateLimit {
    pub(crate) fn new(side: Side, bytes_per_second: Option<usize>) -> Self {
        Self {
            side,
            pace: SharedPace {
                pace: Arc::new(Mutex::new(Pace::new(bytes_per_second))),
                started_at: Instant::now(),
            },
            has_timer: false,
            waited_at: None,
        }
    }

    pub(crate) fn pace(&self) -> SharedPace {
        self.pace.clone()
    }

    pub(crate) fn count(&mut self, bytes: usize) {
        self.pace.count(bytes);
    }

    pub(crate) fn request_bytes(&self, usual_bytes: usize) -> usize {
        self.pace.request_bytes(usual_bytes)
    }

    /// True if the next request must wait for [`Timer::RateLimit`].
    pub(crate) fn must_wait(&mut self, effects: &mut Effects) -> bool {
        let wait = self.pace.wait();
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

    /// Returns the status text that explains a lag, if the limit has recently delayed a request.
    pub(crate) fn reason(&self) -> Option<String> {
        let limit = self.pace.pace.lock().bytes_per_second()?;
        let limit = ByteSize(u64::try_from(limit).unwrap_or(u64::MAX));
        let table = match self.side {
            Side::Source => "fetch",
            Side::Destination => "append",
        };
        (self.waited_at?.elapsed() < EXPLAINS_FOR).then(|| {
            format!(
                "throttled: mirror.{table}.max_bytes_per_second allows this process {limit} per \
                 second"
            )
        })
    }
}
