//! Backoff with jitter and a deadline, for code that polls until a broker or another process has
//! applied a change. The caller does the polling.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use truemirror_domain::backoff::Backoff;
use truemirror_host::random::random;

/// The usual pauses between polls.
pub(crate) const PAUSES: Backoff = Backoff {
    first: Duration::from_millis(50),
    cap: Duration::from_secs(1),
};

/// The backoff state and the deadline of one polling loop.
pub(crate) struct Polls {
    pauses: Backoff,
    deadline: Instant,
    count: u32,
}

impl Polls {
    pub(crate) fn new(pauses: Backoff, limit: Duration) -> Self {
        Self {
            pauses,
            deadline: Instant::now() + limit,
            count: 0,
        }
    }

    /// Waits until the next poll is due. False after the deadline.
    pub(crate) async fn next(&mut self) -> bool {
        if Instant::now() >= self.deadline {
            return false;
        }
        self.count = self.count.saturating_add(1);
        sleep(self.pauses.pause(self.count, random())).await;
        true
    }
}
