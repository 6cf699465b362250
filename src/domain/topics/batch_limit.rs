//! Handles a destination cluster that caps `max.message.bytes` below the source's value. The
//! mirrored topic then gets the largest value that the cluster accepts, and only a larger batch
//! fails.

use super::desired::{MAX_MESSAGE_BYTES, SourceConfigs, Values, max_message_bytes};
use crate::side::BySide;

/// Kafka's default of `max.message.bytes`.
pub const DEFAULT_BATCH_LIMIT: i64 = 1_048_588;

/// Returns the `max.message.bytes` of both topics, if the destination's is lower than the source's.
pub fn lower_limit(effective: BySide<&Values>) -> Option<BySide<i64>> {
    let source = max_message_bytes(effective.source)?;
    let destination = max_message_bytes(effective.destination)?;
    (destination < source).then_some(BySide {
        source,
        destination,
    })
}

/// Returns the source's configs with `max.message.bytes` lowered to `limit`, so that the
/// destination topic is not required to accept larger batches.
pub fn capped(mut source: SourceConfigs, limit: i64) -> SourceConfigs {
    if max_message_bytes(&source.effective).is_some_and(|bytes| bytes > limit) {
        source
            .effective
            .insert(MAX_MESSAGE_BYTES.into(), limit.to_string().into());
    }
    source
}

/// A binary search for the largest value that a cluster accepts. No request reveals the cap.
#[derive(Debug)]
pub struct LimitSearch {
    accepted: i64,
    rejected: i64,
    /// Likely results, which end the search after one or two requests.
    guesses: [i64; 3],
}

impl LimitSearch {
    /// Starts a search between the topic's `current` value, which counts as accepted, and a
    /// `rejected` one. `earlier` is the result for another topic, or 0.
    pub const fn new(current: i64, rejected: i64, earlier: i64) -> Self {
        Self {
            accepted: current,
            rejected,
            guesses: [
                earlier,
                earlier.saturating_add(1),
                current.saturating_add(1),
            ],
        }
    }

    /// The next value to try; `None` at the end of the search.
    pub fn next_value(&self) -> Option<i64> {
        let middle = self.accepted.midpoint(self.rejected);
        let mut candidates = self.guesses.into_iter().chain([middle]);
        candidates.find(|value| self.accepted < *value && *value < self.rejected)
    }

    pub const fn tried(&mut self, value: i64, is_accepted: bool) {
        if is_accepted {
            self.accepted = value;
        } else {
            self.rejected = value;
        }
    }

    pub const fn largest(&self) -> i64 {
        self.accepted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The result and the number of requests.
    fn search(cap: i64, current: i64, earlier: i64) -> (i64, usize) {
        let mut search = LimitSearch::new(current, 10 << 20, earlier);
        let mut requests = 0;
        while let Some(value) = search.next_value() {
            search.tried(value, value <= cap);
            requests += 1;
        }
        (search.largest(), requests)
    }

    #[test]
    fn the_search_finds_the_exact_message_size_cap_despite_a_wrong_guess() {
        for cap in [DEFAULT_BATCH_LIMIT + 1, 2_000_000, 8 << 20, (10 << 20) - 1] {
            for earlier in [0, 1_500_000, 9 << 20, i64::MAX] {
                let (found, requests) = search(cap, DEFAULT_BATCH_LIMIT, earlier);
                assert_eq!(found, cap);
                assert!(requests <= 27, "{requests} requests for {cap}");
            }
        }
    }

    #[test]
    fn a_known_or_fixed_message_size_cap_takes_at_most_two_requests() {
        assert_eq!(search(8 << 20, DEFAULT_BATCH_LIMIT, 8 << 20), (8 << 20, 2));
        assert_eq!(search(8 << 20, 8 << 20, 0), (8 << 20, 1));
        assert_eq!(search(0, DEFAULT_BATCH_LIMIT, 0), (DEFAULT_BATCH_LIMIT, 1));
    }
}
