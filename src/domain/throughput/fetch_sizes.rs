//! Chooses the number and size of the Fetch requests with which lagging partitions catch up, from
//! the measured round trip and bandwidth to a source broker.
//!
//! A connection carries one response per round trip, and the broker's send buffer may limit it
//! further. So a distant source needs more connections and larger responses. A low-bandwidth link
//! needs small responses, or they would exceed the request timeout.

use std::time::Duration;

/// Bytes in flight for each millisecond of a round trip: enough for 1 GB/s.
pub(super) const BYTES_PER_MILLISECOND: usize = 1 << 20;

/// Bytes in flight from a source nearby.
const NEARBY_BYTES: usize = 6 << 20;

/// The number of requests in flight to a nearby source, and the maximum for any source.
const NEARBY_REQUESTS: usize = 2;
const MAX_REQUESTS: usize = 32;

/// Smaller requests cost a broker more than they gain.
const MIN_BYTES: usize = 256 << 10;

/// A response should take at most this much longer than a round trip.
const TRANSFER: Duration = Duration::from_secs(1);

/// The measured round trip and bandwidth to a source broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Distance {
    round_trip: Option<Duration>,
    /// The bytes that a connection carries in `TRANSFER`.
    transfer_bytes: usize,
    /// The size of the largest recent batch. A broker sends at least a whole batch, even if the
    /// request asks for less.
    batch_bytes: usize,
}

/// The Fetch requests with which lagging partitions catch up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Requests {
    /// Requests in flight, at least 1.
    pub count: usize,
    /// The size of each response.
    pub bytes: usize,
}

impl Distance {
    /// Records the time of any request. The shortest time is the round trip.
    pub fn measured(&mut self, took: Duration) {
        self.round_trip = Some(self.round_trip.map_or(took, |shortest| shortest.min(took)));
    }

    /// Updates the bandwidth estimate from a response with records. `batch_bytes` is the size of
    /// its largest batch.
    pub fn answered(&mut self, bytes: usize, batch_bytes: usize, took: Duration) {
        let aim = TRANSFER.saturating_add(self.round_trip.unwrap_or_default());
        let carried = bytes.saturating_mul(millis(aim)) / millis(took).max(1);
        // A small, quick response must not lower the estimate, because it did not use all of the
        // bandwidth.
        if took > aim || carried > self.transfer_bytes {
            self.transfer_bytes = carried;
        }

        self.batch_bytes = batch_bytes.max(self.batch_bytes - self.batch_bytes / 8);
    }

    /// Returns the round trip if it is the bottleneck, because only `memory_bytes` can be fetched
    /// per round trip. Returns `None` if the link has low bandwidth. Also returns `None` if fewer
    /// than half of the possible requests are `in_flight`: the memory is then full of records that
    /// wait for the destination.
    pub fn limiting_round_trip(
        &self,
        partitions: usize,
        memory_bytes: usize,
        in_flight: usize,
    ) -> Option<Duration> {
        let round_trip = self.round_trip?;
        let count = self.requests(partitions, memory_bytes).count;
        let per_millisecond = self.transfer_bytes / millis(TRANSFER.saturating_add(round_trip));
        let per_round_trip = per_millisecond.saturating_mul(millis(round_trip));
        let fills_memory = per_round_trip.saturating_mul(count) >= memory_bytes / 4;
        (fills_memory && in_flight >= count.div_ceil(2)).then_some(round_trip)
    }

    /// Returns the number and size of the requests for this many lagging `partitions`. Together
    /// they ask for at most `memory_bytes`.
    pub fn requests(&self, partitions: usize, memory_bytes: usize) -> Requests {
        let round_trip = millis(self.round_trip.unwrap_or_default());
        let in_flight = round_trip.saturating_mul(BYTES_PER_MILLISECOND);
        let in_flight = in_flight.max(NEARBY_BYTES).min(memory_bytes);

        let least = MIN_BYTES.max(self.batch_bytes);
        let count = (round_trip / 2).clamp(NEARBY_REQUESTS, MAX_REQUESTS);
        let count = count.min(partitions).min(in_flight / least).max(1);

        // Even a single request gets only half of the bytes, because the next response is fetched
        // while the last one is still being appended.
        let bytes = (in_flight / count.max(2)).min(self.transfer_bytes);
        Requests {
            count,
            bytes: bytes.max(least).min(memory_bytes).max(1),
        }
    }
}

pub(super) fn millis(time: Duration) -> usize {
    usize::try_from(time.as_millis()).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: usize = 1 << 10;
    const MIB: usize = 1 << 20;

    #[test]
    fn fetch_count_and_size_adapt_to_round_trip_bandwidth_and_memory() {
        // round trip and time of 4 MiB in ms, largest batch, partitions, memory; requests and their
        // size
        for (case, round_trip, took, batch, partitions, memory, count, bytes) in [
            ("nearby", 0, 4, KIB, 100, 32 * MIB, 2, 3 * MIB),
            ("next region", 20, 30, KIB, 100, 32 * MIB, 10, 2 * MIB),
            ("overseas", 100, 110, KIB, 100, 32 * MIB, 32, MIB),
            ("few partitions", 100, 110, KIB, 4, 32 * MIB, 4, 8 * MIB),
            ("one partition", 100, 110, KIB, 1, 32 * MIB, 1, 16 * MIB),
            ("thin link", 100, 8_800, KIB, 4, 32 * MIB, 4, 512 * KIB),
            (
                "large batches",
                100,
                110,
                8 * MIB,
                100,
                32 * MIB,
                4,
                8 * MIB,
            ),
            ("little memory", 100, 110, KIB, 100, 9 * KIB, 1, 9 * KIB),
        ] {
            let mut distance = Distance::default();
            distance.measured(Duration::from_millis(round_trip));
            distance.measured(Duration::from_millis(took));
            distance.answered(4 * MIB, batch, Duration::from_millis(took));
            let found = distance.requests(partitions, memory);
            assert_eq!(found, Requests { count, bytes }, "{case}");
        }
    }

    #[test]
    fn the_round_trip_is_the_bottleneck_only_with_high_bandwidth_and_a_fast_destination() {
        // time of 8 MiB in ms, partitions, requests in flight
        for (case, took, partitions, in_flight, limits) in [
            ("wide link", 180, 4, 4, true),
            ("thin link", 4_000, 4, 4, false),
            ("slow destination", 180, 4, 1, false),
            ("no backlog", 180, 0, 0, false),
        ] {
            let mut distance = Distance::default();
            let round_trip = Duration::from_millis(100);
            distance.measured(round_trip);
            distance.answered(8 * MIB, KIB, Duration::from_millis(took));
            let found = distance.limiting_round_trip(partitions, 39 * MIB, in_flight);
            assert_eq!(found, limits.then_some(round_trip), "{case}");
        }
    }

    #[test]
    fn only_a_slow_response_makes_fetch_requests_smaller() {
        let mut distance = Distance::default();
        for (bytes, took, next) in [(MIB, 10, 3 * MIB), (10, 10, 3 * MIB), (3 * MIB, 3_000, MIB)] {
            distance.answered(bytes, 10, Duration::from_millis(took));
            assert_eq!(distance.requests(9, 32 * MIB).bytes, next);
        }
    }
}
