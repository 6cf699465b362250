//! Proves that `keep_deleted` has passed, without trusting the host's wall clock. That clock can be
//! days ahead, for example after a bad time server or a restored virtual machine.

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::OnceCell;
use tokio::time::Instant;

use crate::topics::context::Context;

/// When this process first read each stored time from which records are kept.
#[derive(Clone, Debug, Default)]
pub(super) struct Stopwatches(BTreeMap<i64, Instant>);

impl Stopwatches {
    /// Starts a stopwatch for each new time, and drops those of all other times.
    pub(super) fn follow(&mut self, times_ms: &BTreeSet<i64>) {
        self.0.retain(|time_ms, _| times_ms.contains(time_ms));
        for time_ms in times_ms {
            self.0.entry(*time_ms).or_insert_with(Instant::now);
        }
    }

    /// The least that the time can be now, given that it has once been `since_ms`.
    fn earliest_now_ms(&self, since_ms: i64) -> i64 {
        let elapsed = self.0.get(&since_ms).map(Instant::elapsed);
        let elapsed_ms = elapsed.unwrap_or_default().as_millis();
        since_ms.saturating_add(elapsed_ms.try_into().unwrap_or(0))
    }
}

/// The time during one check of the copies.
pub(super) struct Clock {
    stopwatches: Stopwatches,
    broker_time_ms: OnceCell<Option<i64>>,
}

impl Clock {
    pub(super) fn new(stopwatches: Stopwatches) -> Self {
        Self {
            stopwatches,
            broker_time_ms: OnceCell::new(),
        }
    }

    /// Returns a time that has certainly been reached, to compare with `expires_ms`. After a
    /// restart the stopwatch falls short, so a broker is asked. If it does not reveal its time, the
    /// records stay until this process has run for the whole of `keep_deleted`.
    pub(super) async fn proven_time_ms(
        &self,
        context: &Context,
        since_ms: i64,
        expires_ms: i64,
    ) -> i64 {
        let measured_ms = self.stopwatches.earliest_now_ms(since_ms);
        if measured_ms >= expires_ms {
            return measured_ms;
        }

        let read = || context.states.broker_time_ms(&context.mirror);
        let broker_time_ms = self.broker_time_ms.get_or_init(read).await;
        broker_time_ms.unwrap_or(measured_ms)
    }
}
