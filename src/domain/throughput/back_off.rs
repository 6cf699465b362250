//! Slows down catch-up so that the other clients of a destination broker keep their latency. It
//! sizes and paces the Produce requests on one connection to the broker. Only the backlog is slowed
//! down. Times are passed in as durations since any fixed moment.
//!
//! A *probe* is a request that costs the broker nothing. Its response is late only if the broker's
//! threads or cores are busy, and then all other clients wait too. Late probes raise a score (the
//! *strain*). While it is high, the connection backs off: it sends small requests with pauses
//! between them. While other producers write to the broker, it starts slowly and tolerates fewer
//! late probes. Without other producers, only our own load makes the probes late, and it does not
//! back off.

use std::time::Duration;

use super::other_producers::Producers;

/// The size of a request at full speed. Larger requests cost the broker more garbage collection.
const REQUEST_BYTES: usize = 1 << 20;

/// The number of requests in flight to a nearby broker at full speed. Partitions that are caught up
/// have to queue after them.
const REQUESTS: usize = 4;

/// The size of a request while backing off. It leaves room for headers below 512 KiB: with Kafka's
/// default heap, larger requests cause three times as many garbage collection pauses.
const SMALL_REQUEST_BYTES: usize = 480 << 10;

/// A probe is late if it takes longer than twice the round trip plus this time.
const TOLERANCE: Duration = Duration::from_millis(2);

/// A late probe raises the strain by `LATE`.
const LATE: u32 = 400;
const MAX_STRAIN: u32 = 4 * LATE;

/// The amount by which a timely probe lowers the strain. So the strain grows if more than 2 % of
/// the probes are late.
const RELIEF: u32 = LATE / 50;

/// Replaces `RELIEF` while other producers are writing, so that only 0.25 % of the probes may be
/// late. This is stricter because a garbage collection pause makes only one probe late, but delays
/// several of their records.
const SHARED_RELIEF: u32 = LATE / 400;

/// A shorter pause is not taken. Timers are coarse, and would make it last longer than the request
/// before it.
const SHORTEST_PAUSE: Duration = Duration::from_millis(1);

/// The longest pause. Pauses grow with the time of a request, and one that has timed out would
/// otherwise cause a long pause, although it says nothing about the broker's speed.
const LONGEST_PAUSE: Duration = Duration::from_millis(100);

/// The backlog in flight on one connection, and the strain on its broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BackOff {
    /// The network round trip, estimated as the time of the quickest probe.
    round_trip: Option<Duration>,
    strain: u32,
    in_flight_bytes: usize,
    /// The end of the current pause.
    free_at: Duration,
    /// The sum of the pauses that were too short for a timer.
    owed: Duration,
    producers: Producers,
}

impl BackOff {
    /// True while the connection backs off. A single late probe is not enough for that.
    pub fn is_active(&self) -> bool {
        self.strain > LATE
    }

    /// True if the last check found that other producers write to the broker.
    pub fn is_shared(&self) -> bool {
        self.producers == Producers::Present
    }

    /// Restarts the round trip estimate with the time of the first request on a new connection,
    /// which may take a different route.
    pub fn connected(&mut self, took: Duration) {
        self.round_trip = Some(took);
    }

    /// Updates the strain with the time that a probe took.
    pub fn probed(&mut self, took: Duration) {
        let round_trip = self.round_trip.map_or(took, |quickest| quickest.min(took));
        self.round_trip = Some(round_trip);

        let is_late = took > round_trip.saturating_mul(2).saturating_add(TOLERANCE);
        self.strain = match self.producers {
            Producers::Absent => 0,
            _ if is_late => (self.strain + LATE).min(MAX_STRAIN),
            Producers::Possible => self.strain.saturating_sub(RELIEF),
            Producers::Present => self.strain.saturating_sub(SHARED_RELIEF),
        };
    }

    /// Records whether there are other producers that the broker's load would affect.
    pub fn beside(&mut self, producers: Producers) {
        match producers {
            Producers::Absent => self.strain = 0,
            // By the time a probe is late, the other producers have already been delayed. So
            // catch-up starts slowly, and timely probes speed it up.
            Producers::Present if !self.is_shared() => self.strain = MAX_STRAIN,
            Producers::Present | Producers::Possible => {}
        }
        self.producers = producers;
    }

    /// Returns how many bytes of backlog the next request may carry; 0 if the backlog must wait.
    pub fn request_bytes(&self, now: Duration) -> usize {
        let (requests, bytes) = if self.is_active() {
            (1, SMALL_REQUEST_BYTES)
        } else {
            (REQUESTS, REQUEST_BYTES)
        };

        // Requests to a distant broker may be larger, because bytes in transit are no load for it.
        let distance = self.round_trip.unwrap_or_default().as_millis() / 4;
        let bytes = bytes * (1 + usize::try_from(distance.min(7)).unwrap_or(0));

        let has_room = self.in_flight_bytes < requests * bytes - bytes / 2;
        if has_room && now >= self.free_at {
            bytes
        } else {
            0
        }
    }

    /// Records a request with this many bytes of backlog.
    pub fn sent(&mut self, bytes: usize) {
        self.in_flight_bytes = self.in_flight_bytes.saturating_add(bytes);
    }

    /// Records the response to a request with this many bytes of backlog. Returns the pause that
    /// begins now: at most half of the time that the broker has worked on the request.
    pub fn answered(&mut self, bytes: usize, took: Duration, now: Duration) -> Option<Duration> {
        self.in_flight_bytes = self.in_flight_bytes.saturating_sub(bytes);
        if bytes == 0 || !self.is_active() {
            return None;
        }

        let worked = took.saturating_sub(self.round_trip.unwrap_or_default());
        let pause = (worked.saturating_mul(self.strain) / MAX_STRAIN / 2).min(LONGEST_PAUSE);
        let pause = pause.saturating_add(std::mem::take(&mut self.owed));
        if pause < SHORTEST_PAUSE {
            if self.is_shared() {
                self.owed = pause;
            }
            return None;
        }

        self.free_at = now.saturating_add(pause);
        Some(pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn after(probes: &[u64]) -> BackOff {
        let mut back_off = BackOff::default();
        for took in probes {
            back_off.probed(ms(*took));
        }
        back_off
    }

    #[test]
    fn only_repeated_late_latency_probes_slow_down_catch_up() {
        let recovered = [[0, 9, 9, 9, 9, 9].as_slice(), &[1; 150]].concat();
        for (probes, is_active) in [
            ([0, 1, 2, 1].as_slice(), false),
            (&[0, 90, 0], false),
            (&[0, 3, 0, 3], true),
            (&[30, 45, 60, 50], false),
            (&[30, 70, 70], true),
            (&recovered, false),
        ] {
            assert_eq!(after(probes).is_active(), is_active, "{probes:?}");
        }
    }

    #[test]
    fn an_overloaded_broker_gets_a_small_request_and_then_a_pause() {
        let mut lane = after(&[0, 9, 9, 9, 9]);
        let bytes = lane.request_bytes(ms(0));
        assert_eq!(bytes, SMALL_REQUEST_BYTES);
        lane.sent(bytes);
        assert_eq!(lane.request_bytes(ms(1)), 0);
        assert_eq!(lane.answered(bytes, ms(8), ms(8)), Some(ms(4)));
        assert_eq!(lane.request_bytes(ms(11)), 0);
        // A request without backlog, from partitions that keep up, causes no pause. Otherwise such
        // requests would starve the backlog.
        assert_eq!(lane.answered(0, ms(8), ms(11)), None);
        assert_eq!(lane.request_bytes(ms(12)), bytes);
    }

    fn beside(producers: Producers) -> BackOff {
        let mut lane = after(&[0]);
        lane.beside(producers);
        lane
    }

    #[test]
    fn catch_up_never_backs_off_without_other_producers() {
        let mut lane = after(&[0, 9, 9, 9, 9]);
        lane.beside(Producers::Absent);
        for _ in 0..4 {
            assert_eq!(lane.request_bytes(ms(0)), REQUEST_BYTES);
            assert_eq!(lane.answered(1, ms(8), ms(0)), None);
            lane.probed(ms(9));
        }
        lane.beside(Producers::Present);
        assert_eq!(lane.request_bytes(ms(0)), SMALL_REQUEST_BYTES);
    }

    #[test]
    fn rare_late_probes_cause_a_backoff_only_if_others_produce_to_the_broker() {
        for (producers, is_active) in [
            (Producers::Absent, false),
            (Producers::Possible, false),
            (Producers::Present, true),
        ] {
            let mut lane = beside(producers);
            lane.strain = 0;
            for probe in 1..=1_000 {
                lane.probed(ms(if probe % 200 == 0 { 10 } else { 0 }));
            }
            assert_eq!(lane.is_active(), is_active, "{producers:?}");
        }
    }

    #[test]
    fn catch_up_uses_small_requests_on_a_shared_broker_until_it_responds_quickly() {
        assert!(!beside(Producers::Possible).is_active());
        let mut lane = beside(Producers::Present);
        assert_eq!(lane.request_bytes(ms(0)), SMALL_REQUEST_BYTES);
        for _ in 0..1_200 {
            lane.probed(ms(0));
        }
        lane.beside(Producers::Present);
        assert_eq!(lane.request_bytes(ms(0)), REQUEST_BYTES);
    }

    #[test]
    fn pauses_too_short_for_a_timer_are_added_up_while_other_producers_are_writing() {
        for (producers, second_pause) in [
            (Producers::Possible, None),
            (Producers::Present, Some(ms(1))),
        ] {
            let mut lane = beside(producers);
            for _ in 0..4 {
                lane.probed(ms(9));
            }
            assert_eq!(lane.answered(1, ms(1), ms(1)), None);
            assert_eq!(lane.answered(1, ms(1), ms(2)), second_pause);
        }
    }

    #[test]
    fn a_fast_broker_gets_several_requests_without_a_pause() {
        let mut lane = after(&[0]);
        for _ in 0..REQUESTS {
            assert_eq!(lane.request_bytes(ms(0)), REQUEST_BYTES);
            lane.sent(REQUEST_BYTES);
        }
        assert_eq!(lane.request_bytes(ms(0)), 0);
        assert_eq!(lane.answered(REQUEST_BYTES, ms(8), ms(8)), None);
        assert_eq!(lane.request_bytes(ms(8)), REQUEST_BYTES);
    }
}
