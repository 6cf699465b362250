//! Divides the partitions of a fetcher among its fetch sessions.
//!
//! A broker reads every partition of a session for each request, and each new record ends a request.
//! So one busy partition makes the broker read thousands of others again and again. The partitions
//! without recent records therefore go into *quiet* sessions, which wait much longer. That delays no
//! record, because the first one ends the wait. All others are in the *busy* session.

use std::time::Duration;

use crate::partition::TimePoint;

/// The first record of a quiet partition makes the broker read its whole session again.
const PARTITIONS_PER_QUIET_SESSION: usize = 250;

/// Each session takes a connection, and one of the broker's 1,000 session slots.
const MAX_QUIET_SESSIONS: usize = 8;

/// A quiet session is given up if its response is this late.
const OVERDUE_AFTER: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Session {
    Busy,
    /// The number is below [`SessionRules::quiet_sessions`].
    Quiet(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionRules {
    /// A partition is busy for this long after a record.
    pub busy_time: Duration,
    /// The maximum wait of a quiet session.
    pub quiet_wait: Duration,
    /// A fetcher with fewer partitions costs its broker too little to be worth another connection.
    pub min_partitions: usize,
}

impl Default for SessionRules {
    fn default() -> Self {
        Self {
            busy_time: Duration::from_secs(60),
            quiet_wait: Duration::from_secs(10),
            min_partitions: 32,
        }
    }
}

/// What decides the session of a partition.
#[derive(Clone, Copy, Debug)]
pub struct Activity {
    /// A number that the partition keeps, so that it returns to the same quiet session.
    pub key: u64,
    /// The partition is caught up, and waits for nothing but the next record.
    pub is_idle: bool,
    /// `None` if this process has fetched no record of the partition.
    pub since_record: Option<Duration>,
}

impl SessionRules {
    /// The number of quiet sessions of a fetcher with this many partitions.
    pub fn quiet_sessions(&self, partitions: usize) -> usize {
        if partitions < self.min_partitions {
            return 0;
        }
        partitions
            .div_ceil(PARTITIONS_PER_QUIET_SESSION)
            .min(MAX_QUIET_SESSIONS)
    }

    /// Returns the session in which each partition of a fetcher belongs.
    pub fn place(&self, partitions: &[Activity]) -> Vec<(u64, Session)> {
        let is_quiet = |partition: &Activity| {
            let has_recent_record = partition
                .since_record
                .is_some_and(|since| since < self.busy_time);
            partition.is_idle && !has_recent_record
        };

        // One quiet partition stays in the busy session. That session then always has a request to
        // send, and its responses show that the broker is alive.
        let staying = partitions.iter().rposition(is_quiet);
        let sessions = self.quiet_sessions(partitions.len());

        let placed = partitions.iter().enumerate().map(|(index, partition)| {
            let number = usize::try_from(partition.key)
                .unwrap_or(0)
                .checked_rem(sessions);
            let number = number.filter(|_| is_quiet(partition) && Some(index) != staying);
            (partition.key, number.map_or(Session::Busy, Session::Quiet))
        });
        placed.collect()
    }
}

/// The long poll of one quiet session. `T` is a point in time.
#[derive(Clone, Copy, Debug)]
pub struct QuietPoll<T> {
    /// When the request in flight was sent, and its maximum wait.
    in_flight: Option<(T, Duration)>,
    /// False after a request that ended early, and before the first one.
    has_waited_in_full: bool,
    /// After a failure, the session gets no partitions until this time.
    avoided_until: Option<T>,
}

impl<T> Default for QuietPoll<T> {
    fn default() -> Self {
        Self {
            in_flight: None,
            has_waited_in_full: false,
            avoided_until: None,
        }
    }
}

impl<T: TimePoint> QuietPoll<T> {
    /// The maximum wait of the next request. `busy_wait` is that of the busy session. A short wait
    /// follows an early response, which proves little about the time of its end offsets.
    pub fn next_wait(&self, rules: &SessionRules, busy_wait: Duration) -> Duration {
        if self.has_waited_in_full {
            rules.quiet_wait.max(busy_wait)
        } else {
            busy_wait
        }
    }

    pub fn sent(&mut self, now: T, max_wait: Duration) {
        self.in_flight = Some((now, max_wait));
    }

    /// Called for a response that took `took`. Returns the maximum age of its end offsets. If it
    /// `has_news`, the broker may have responded at once, and the network may have taken the rest.
    pub fn responded(&mut self, took: Duration, has_news: bool) -> Duration {
        let max_wait = self.in_flight.take().map(|(_, max_wait)| max_wait);
        let full_wait = max_wait.filter(|max_wait| !has_news && took >= *max_wait);

        self.has_waited_in_full = full_wait.is_some();
        took.saturating_sub(full_wait.unwrap_or_default())
    }

    pub fn failed(&mut self, now: T, rules: &SessionRules) {
        *self = Self {
            avoided_until: Some(now + rules.busy_time),
            ..Self::default()
        };
    }

    /// False if the partitions of this session must move to the busy one, for example because the
    /// broker accepts no further connection.
    pub fn is_working(&self, now: T) -> bool {
        let is_overdue = self
            .in_flight
            .is_some_and(|(sent_at, max_wait)| sent_at + max_wait + OVERDUE_AFTER < now);
        !is_overdue && self.avoided_until <= Some(now)
    }

    /// True if a new record would end the request in flight, provided that the broker is alive.
    pub fn is_listening(&self, now: T) -> bool {
        self.in_flight.is_some() && self.is_working(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const BUSY_WAIT: Duration = Duration::from_millis(500);

    fn idle(count: u64) -> Vec<Activity> {
        let activity = |key| Activity {
            key,
            is_idle: true,
            since_record: None,
        };
        (0..count).map(activity).collect()
    }

    fn busy_keys(partitions: &[Activity]) -> Vec<u64> {
        let placed = SessionRules::default().place(partitions).into_iter();
        let busy = placed.filter(|(_, session)| *session == Session::Busy);
        busy.map(|(key, _)| key).collect()
    }

    #[test]
    fn the_number_of_quiet_sessions_is_bounded() {
        for (partitions, sessions) in [(0, 0), (31, 0), (32, 1), (251, 2), (100_000, 8)] {
            assert_eq!(SessionRules::default().quiet_sessions(partitions), sessions);
        }
        assert_eq!(busy_keys(&idle(31)).len(), 31);
    }

    #[test]
    fn the_busy_session_has_the_partitions_with_work_or_recent_records_and_one_more() {
        let mut partitions = idle(600);
        partitions[3].since_record = Some(59 * SECOND);
        partitions[4].since_record = Some(60 * SECOND);
        partitions[599].is_idle = false;

        assert_eq!(busy_keys(&partitions), [3, 598, 599]);
    }

    #[test]
    fn only_a_full_wait_makes_end_offsets_newer_than_their_request() {
        for (took, has_news, age, next_wait) in [
            (11, false, 1, 10 * SECOND),
            (11, true, 11, BUSY_WAIT),
            (4, false, 4, BUSY_WAIT),
        ] {
            let mut poll = QuietPoll::default();
            poll.sent(Duration::ZERO, 10 * SECOND);

            assert_eq!(poll.responded(took * SECOND, has_news), age * SECOND);
            assert_eq!(
                poll.next_wait(&SessionRules::default(), BUSY_WAIT),
                next_wait
            );
        }
    }

    #[test]
    fn a_quiet_session_does_not_work_while_it_is_overdue_and_after_a_failure() {
        let mut poll = QuietPoll::default();
        poll.sent(Duration::ZERO, 10 * SECOND);
        assert!(poll.is_listening(12 * SECOND));
        assert!(!poll.is_working(13 * SECOND));

        poll.failed(20 * SECOND, &SessionRules::default());
        assert!(!poll.is_working(79 * SECOND));
        assert!(poll.is_working(80 * SECOND) && !poll.is_listening(80 * SECOND));
    }
}
