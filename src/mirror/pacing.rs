//! Holds back the requests of a mirror that has moved more bytes than `max_bytes_per_second` allows. Must not decide how long.

use std::time::Duration;

use bytesize::ByteSize;
use tokio::time::Instant;

use super::{Alarm, Mirror};
use crate::domain::throughput::rate_limit::Pace;
use crate::kafka::cluster::Side;

/// For this long after a pause, a lag is explained by the limit.
const AT_WORK: Duration = Duration::from_secs(5);

/// The limit for one cluster.
#[derive(Debug)]
pub(super) struct Paced {
    pace: Pace,
    begun: Instant,
    /// An alarm will wake the requests that wait.
    alarmed: bool,
    held_at: Option<Instant>,
}

impl Paced {
    pub(super) fn new(bytes_per_second: Option<usize>, now: Instant) -> Self {
        Self {
            pace: Pace::new(bytes_per_second),
            begun: now,
            alarmed: false,
            held_at: None,
        }
    }

    pub(super) fn count(&mut self, bytes: usize) {
        self.pace.count(bytes, self.begun.elapsed());
    }

    pub(super) fn request_bytes(&self, usual_bytes: usize) -> usize {
        self.pace.request_bytes(usual_bytes)
    }
}

impl Mirror {
    fn paced(&mut self, side: Side) -> &mut Paced {
        match side {
            Side::Source => &mut self.fetch_pace,
            Side::Destination => &mut self.append_pace,
        }
    }

    /// True if the next request to a cluster must wait. An alarm looks again in time.
    pub(super) fn must_wait(&mut self, side: Side) -> bool {
        let paced = self.paced(side);
        let wait = paced.pace.wait(paced.begun.elapsed());
        if wait.is_zero() {
            return false;
        }
        paced.held_at = Some(Instant::now());
        if !std::mem::replace(&mut paced.alarmed, true) {
            self.wake_in(wait, Alarm::Paced(side));
        }
        true
    }

    /// Wakes the requests that waited.
    pub(super) fn go_on_paced(&mut self, side: Side) {
        self.paced(side).alarmed = false;
        match side {
            Side::Source => self.eager_fetchers.extend(self.fetchers.keys()),
            Side::Destination => self.eager_lanes.extend(self.lanes.keys()),
        }
    }

    /// The limit that makes partitions lag, in words.
    pub(super) fn limit_at_work(&self, now: Instant) -> Option<String> {
        let keys = [(&self.fetch_pace, "fetch"), (&self.append_pace, "append")];
        keys.into_iter().find_map(|(paced, table)| {
            let limit = paced.pace.bytes_per_second()?;
            let since = now.saturating_duration_since(paced.held_at?);
            let limit = ByteSize(u64::try_from(limit).unwrap_or(u64::MAX));
            (since < AT_WORK).then(|| {
                format!("lags because mirror.{table}.max_bytes_per_second allows this process {limit} a second")
            })
        })
    }
}
