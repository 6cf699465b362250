//! The fetch sessions of one fetcher, and the partitions in each.
//! `domain::throughput::fetch_sessions` decides where a partition belongs.
//!
//! A request in flight cannot be changed. So a partition moves only when its new session is about to
//! send, and its old session serves it until then. That way no record waits for the move.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::time::Duration;

use tokio::time::Instant;
use truemirror_domain::throughput::fetch_sessions::{Activity, QuietPoll, Session};
use truemirror_kafka::cluster::Lane;
use truemirror_kafka::records::fetcher::{FetchOutcome, Fetched, Fetcher};

use super::backlog::Backlog;
use super::request::{FetchConnection, Request, may_fetch};
use crate::context::Context;
use crate::keys::PartitionKey;
use crate::partition::{Partition, Partitions};
use crate::response::Requested;

/// The maximum wait of a long poll that leaves out a partition with a full queue or a backlog. It
/// is short, because that partition may need to rejoin the long poll at any moment.
pub(super) const CROWDED_WAIT: Duration = Duration::from_millis(20);

/// How often the work that goes through the quiet partitions is done, at most. The busy session can
/// have a thousand responses a second.
const REVIEW_EVERY: Duration = Duration::from_millis(250);

/// A response of a quiet session may have this fraction of the bytes of the busy one. Records that do
/// not fit are fetched as a backlog.
const QUIET_BYTES_DIVISOR: usize = 32;

#[derive(Debug)]
pub(super) struct Sessions {
    polls: BTreeMap<Session, LongPoll>,
    /// When the quiet partitions last got the news that their broker is alive.
    contact_shared_at: Instant,
}

#[derive(Debug)]
struct LongPoll {
    members: BTreeSet<PartitionKey>,
    lane: Lane,
    /// `None` while a request is in flight.
    fetcher: Option<Fetcher>,
    polled_at: Instant,
    /// When the session last got the partitions that belong in it. `None` if that is due.
    regrouped_at: Option<Instant>,
    /// Partitions have joined since the last request.
    has_grown: bool,
    /// The partitions that left while the last request was in flight, so that its response was
    /// ignored for them.
    ignored: Vec<PartitionKey>,
    /// `None` for the busy session.
    quiet: Option<QuietPoll<Instant>>,
}

impl LongPoll {
    fn new(session: Session, lane: Lane) -> Self {
        Self {
            members: BTreeSet::new(),
            lane,
            fetcher: Some(Fetcher::default()),
            polled_at: Instant::now(),
            regrouped_at: None,
            has_grown: false,
            ignored: Vec::new(),
            quiet: (session != Session::Busy).then(QuietPoll::default),
        }
    }

    const fn is_ready(&self) -> bool {
        self.fetcher.is_some()
    }
}

impl Default for Sessions {
    fn default() -> Self {
        Self {
            polls: BTreeMap::new(),
            contact_shared_at: Instant::now(),
        }
    }
}

/// The size limit for a response of `session`, if that of the busy session is `busy_bytes`.
pub(super) const fn response_bytes(session: Session, busy_bytes: usize) -> usize {
    match session {
        Session::Busy => busy_bytes,
        Session::Quiet(_) => busy_bytes / QUIET_BYTES_DIVISOR,
    }
}

/// True if the broker had a reason to respond before the maximum wait was over.
fn has_news(outcome: &FetchOutcome) -> bool {
    let is_news = |fetched: &Fetched| {
        !fetched.batches.is_empty()
            || fetched.fault.is_some()
            || fetched.diverging.is_some()
            || !fetched.error_code.is_none()
    };
    outcome.partitions.iter().any(is_news)
}

impl Sessions {
    /// Replaces the partitions of the fetcher. New ones begin in the busy session.
    pub(super) fn set_members(
        &mut self,
        mut members: BTreeSet<PartitionKey>,
        mut next_lane: impl FnMut() -> Lane,
        cx: &Context,
    ) {
        let quiet_sessions = cx.parts.fetch_sessions.quiet_sessions(members.len());
        for session in (0..quiet_sessions)
            .map(Session::Quiet)
            .chain([Session::Busy])
        {
            let poll = self.polls.entry(session);
            poll.or_insert_with(|| LongPoll::new(session, next_lane()));
        }

        for poll in self.polls.values_mut().filter(|poll| poll.quiet.is_some()) {
            poll.members.retain(|key| members.remove(key));
        }
        if let Some(busy) = self.polls.get_mut(&Session::Busy) {
            busy.members = members;
            busy.regrouped_at = None;
        }
    }

    /// True without partitions and without requests in flight.
    pub(super) fn is_unused(&self) -> bool {
        let mut polls = self.polls.values();
        polls.all(|poll| poll.is_ready() && poll.members.is_empty())
    }

    pub(super) fn lanes(&self) -> impl Iterator<Item = Lane> {
        self.polls.values().map(|poll| poll.lane)
    }

    /// The sessions without a request in flight, each with the time of its last one.
    pub(super) fn ready(&self) -> impl Iterator<Item = (Instant, Session)> {
        let ready = self.polls.iter().filter(|(_, poll)| poll.is_ready());
        ready.map(|(session, poll)| (poll.polled_at, *session))
    }

    /// Called when a partition may have work. If it is quiet, the busy session takes it over with
    /// its next request.
    pub(super) fn wake_for(&mut self, key: PartitionKey) {
        if let Some(busy) = self.polls.get_mut(&Session::Busy)
            && !busy.members.contains(&key)
        {
            busy.regrouped_at = None;
        }
    }

    /// Gives each session without a request in flight the partitions that belong in it.
    pub(super) fn regroup(&mut self, partitions: &Partitions, cx: &Context) {
        let now = Instant::now();
        let is_due = |poll: &LongPoll| {
            poll.is_ready() && poll.regrouped_at.is_none_or(|at| at + REVIEW_EVERY <= now)
        };
        if self.polls.len() <= 1 || !self.polls.values().any(is_due) {
            return;
        }

        for (key, wanted) in self.placement(partitions, now, cx) {
            let is_working = |poll: &LongPoll| poll.quiet.is_none_or(|quiet| quiet.is_working(now));
            let session = if self.polls.get(&wanted).is_some_and(is_working) {
                wanted
            } else {
                Session::Busy
            };
            self.move_if_ready(key, session);
        }
        for poll in self.polls.values_mut().filter(|poll| poll.is_ready()) {
            poll.regrouped_at = Some(now);
        }
    }

    fn placement(
        &self,
        partitions: &Partitions,
        now: Instant,
        cx: &Context,
    ) -> Vec<(PartitionKey, Session)> {
        // A switch needs the current log start offsets for its last trims.
        let switch = cx.parts.states.model().switch(&cx.name);
        let switch = switch.filter(|switch| !switch.step.is_over());
        let is_switching = |partition: &Partition| {
            switch
                .as_ref()
                .is_some_and(|switch| switch.has(&partition.name().topic))
        };

        let keys = self.polls.values().flat_map(|poll| &poll.members);
        let members = keys.filter_map(|key| partitions.get(*key));
        let activities = members.map(|partition| Activity {
            key: partition.key(),
            is_idle: partition.is_idle()
                && partition.unfetched() <= 0
                && may_fetch(partition, cx)
                && !is_switching(partition),
            since_record: partition.source.since_record(now),
        });

        let mut activities: Vec<_> = activities.collect();
        activities.sort_by_key(|activity| activity.key);
        cx.parts.fetch_sessions.place(&activities)
    }

    fn move_if_ready(&mut self, key: PartitionKey, session: Session) {
        let target = self.polls.get_mut(&session).filter(|poll| poll.is_ready());
        let Some(target) = target else {
            return;
        };
        if !target.members.insert(key) {
            return;
        }
        target.has_grown = true;

        for (_, other) in self
            .polls
            .iter_mut()
            .filter(|(other, _)| **other != session)
        {
            other.members.remove(&key);
        }
    }

    /// Builds the long poll of a session. `busy_bytes` is the size limit for a response of the busy
    /// session.
    pub(super) fn next_poll(
        &mut self,
        session: Session,
        busy_bytes: usize,
        backlog: &Backlog,
        partitions: &Partitions,
        cx: &Context,
    ) -> Option<(Request, FetchConnection)> {
        let poll = self.polls.get_mut(&session)?;
        let config = cx.parts.config.fetch;
        let (_, full_queue_bytes) = config.sizes(busy_bytes);
        let (max_bytes, partition_bytes) = config.sizes(response_bytes(session, busy_bytes));

        let (min_bytes, max_wait) = match poll.quiet {
            Some(quiet) => (
                1,
                quiet.next_wait(&cx.parts.fetch_sessions, config.max_wait),
            ),
            // The partitions that come from a quiet session need current offsets.
            None if poll.has_grown => (config.min_bytes, config.max_wait.min(CROWDED_WAIT)),
            None => (config.min_bytes, config.max_wait),
        };
        let mut request = Request {
            members: Vec::new(),
            max_bytes,
            reserved_bytes: max_bytes,
            partition_bytes,
            min_bytes,
            max_wait,
        };

        for partition in poll.members.iter().filter_map(|key| partitions.get(*key)) {
            if !may_fetch(partition, cx) {
                request.max_wait = request.max_wait.min(config.max_wait);
            } else if partition.queue.bytes() >= full_queue_bytes || backlog.has(partition.key()) {
                request.max_wait = request.max_wait.min(CROWDED_WAIT);
            } else {
                request.members.push(partition.key());
            }
        }
        if request.members.is_empty() {
            return None;
        }

        // The broker does not repeat offsets that it has reported in this session.
        let mut fetcher = poll.fetcher.take()?;
        if take(&mut poll.ignored)
            .iter()
            .any(|key| poll.members.contains(key))
        {
            fetcher.renew_session();
        }

        poll.polled_at = Instant::now();
        poll.has_grown = false;
        if let Some(quiet) = &mut poll.quiet {
            quiet.sent(poll.polled_at, request.max_wait);
        }
        let lane = poll.lane;
        Some((request, FetchConnection { lane, fetcher }))
    }

    /// The session that uses `lane`. `None` for a lane of the backlog.
    pub(super) fn on_lane(&self, lane: Lane) -> Option<Session> {
        let found = self.polls.iter().find(|(_, poll)| poll.lane == lane);
        found.map(|(session, _)| *session)
    }

    /// Takes back the connection of a request that has ended, and removes the partitions from
    /// `requested` that have left the session. Their new session may have reported newer offsets.
    pub(super) fn release(
        &mut self,
        session: Session,
        fetcher: Fetcher,
        requested: &mut Vec<Requested>,
    ) {
        let Some(poll) = self.polls.get_mut(&session) else {
            return;
        };

        poll.fetcher = Some(fetcher);
        let left = requested.extract_if(.., |entry| !poll.members.contains(&entry.key));
        poll.ignored = left.map(|entry| entry.key).collect();

        if poll.quiet.is_some() {
            for poll in self.polls.values_mut() {
                poll.regrouped_at = None;
            }
        }
    }

    /// Called for a response of `session`. Returns the maximum age of its end offsets if the session
    /// is quiet.
    pub(super) fn responded(
        &mut self,
        session: Session,
        outcome: &FetchOutcome,
        is_throttled: bool,
        took: Duration,
    ) -> Option<Duration> {
        let quiet = self.polls.get_mut(&session)?.quiet.as_mut()?;
        Some(quiet.responded(took, is_throttled || has_news(outcome)))
    }

    pub(super) fn failed(&mut self, session: Session, cx: &Context) {
        if let Some(quiet) = self
            .polls
            .get_mut(&session)
            .and_then(|poll| poll.quiet.as_mut())
        {
            quiet.failed(Instant::now(), &cx.parts.fetch_sessions);
        }
    }

    /// Called when the broker has responded. It would also have responded to a quiet session if that
    /// had a record, so its partitions do not count as silent. Their end offsets keep their time,
    /// which bounds the loss of a failover.
    pub(super) fn share_contact(&mut self, partitions: &mut Partitions, cx: &Context) {
        let now = Instant::now();
        let pause = REVIEW_EVERY.min(cx.parts.config.fetch.max_wait / 2);
        if now < self.contact_shared_at + pause {
            return;
        }
        self.contact_shared_at = now;

        let is_listening =
            |poll: &&LongPoll| poll.quiet.is_some_and(|quiet| quiet.is_listening(now));
        for key in self
            .polls
            .values()
            .filter(is_listening)
            .flat_map(|poll| &poll.members)
        {
            if let Some(partition) = partitions.get_mut(*key) {
                partition.source.responded(now);
            }
        }
    }

    /// The connection of the busy session, and whether its request is in flight.
    #[cfg(test)]
    pub(super) fn busy_poll(&self) -> (Lane, bool) {
        let busy = &self.polls[&Session::Busy];
        (busy.lane, !busy.is_ready())
    }
}
