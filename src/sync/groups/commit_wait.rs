//! Makes the commits of a mirror's groups wait until the copies have the records that were
//! acknowledged before them. Must not commit. `domain::groups::marks` says why this is enough.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::warn;
use truemirror_config::Groups;
use truemirror_coordinator::Unavailable;
use truemirror_domain::failover::source_liveness::RECORDS;
use truemirror_domain::groups::marks::Marks;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::consumer_groups::offsets::Logs;

use super::busy::{BusyGroups, busy_interval};
use super::confirmed_ends::ConfirmedEnds;
use super::copy_ends::{CopyState, CopyStates, copy_states, read_copy_ends, read_marks};
use super::invalid_commits::commit_of;
use super::offsets::{Copies, DestinationGroup, Offsets, OffsetsByGroup};
use super::passed_topics::PassedTopics;
use super::running_stop::RunningStop;
use super::scope::Scope;
use super::stats::RoundStats;
use super::waiting::{ReadCommit, WaitingCommits, is_ahead};
use crate::jobs::commit_age::CommitAge;
use crate::jobs::context::MirrorContext;

/// A periodic round waits this long for its own marks. Copies are mostly that close to the source,
/// and a commit that misses its round gets a whole round older.
const ROUND_WAIT: Duration = Duration::from_millis(400);

/// No later round writes the commits that a last round leaves, so it waits longer.
const LAST_ROUND_WAIT: Duration = Duration::from_secs(2);

/// The first pause before the ends of the copies are read again. Each further one is twice as long.
const FIRST_PAUSE: Duration = Duration::from_millis(25);

/// The commits of a round that wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum News {
    None,
    /// Earlier rounds have read all of them.
    KnownCommits,
    NewCommits,
}

/// The wait of one mirror's commits.
#[derive(Debug)]
pub(super) struct CommitWait {
    /// `mirror.groups.max_wait`.
    limit: Duration,
    commits: WaitingCommits,
    busy: BusyGroups,
    marks: Marks<Instant>,
    passed_topics: PassedTopics,
    /// The states at the last look at the marks.
    states: CopyStates,
    confirmed_ends: ConfirmedEnds,
    stop: RunningStop,
}

impl CommitWait {
    pub(super) fn new(settings: &Groups) -> Self {
        Self {
            limit: settings.max_wait,
            busy: BusyGroups::new(settings),
            commits: WaitingCommits::default(),
            marks: Marks::default(),
            passed_topics: PassedTopics::default(),
            states: CopyStates::new(),
            confirmed_ends: ConfirmedEnds::default(),
            stop: RunningStop::default(),
        }
    }

    /// The time and the groups of a round between two rounds for all groups, if one is needed.
    pub(super) fn next_round(&self) -> Option<(Instant, BTreeSet<Arc<str>>)> {
        let waiting = self.commits.oldest().map(|(group, _, _)| group);
        let groups: BTreeSet<_> = self.busy.to_ask().chain(waiting).cloned().collect();

        // The note of a topic goes as soon as its copy has reached the passed marks.
        let is_running = |name| matches!(self.states.get(name), Some(CopyState::Running { .. }));
        let watches_copy = !self.limit.is_zero() && self.marks.passed().any(is_running);

        let at = self.busy.round_at() + busy_interval(groups.len(), self.states.len());
        (watches_copy || !groups.is_empty()).then_some((at, groups))
    }

    pub(super) fn begin_round(&mut self) {
        self.busy.begin_round();
    }

    /// After a failed request, a group can be missing from the round although it is ahead.
    pub(super) fn end_round(&mut self, scope: &Scope, stats: &RoundStats) {
        if stats.failed > 0 {
            return;
        }
        self.busy.note_success(scope);
        self.forget_unseen(scope);
    }

    /// Forgets the commits that a periodic round for all groups has not found again.
    pub(super) fn forget_unseen(&mut self, scope: &Scope) {
        // Such a round leaves out the topics of a stop, whose last round needs their commits.
        if matches!(scope, Scope::All) {
            let is_of_stop = |name: &TopicPartition| {
                let state = self.states.get(name);
                matches!(
                    state,
                    Some(CopyState::Stopping { .. } | CopyState::Stopped { .. })
                )
            };
            self.commits.forget_unseen(self.busy.round_at(), is_of_stop);
        }
    }

    /// The age of the commits at the destination, if it is known.
    pub(super) fn age(&self) -> Option<CommitAge> {
        let waiting = self.commits.oldest();
        self.busy.age(waiting.map(|(_, _, read)| read.made_after))
    }

    /// Notices the end of a stop between two rounds.
    pub(super) fn follow_running_stop(&mut self, context: &MirrorContext) {
        self.stop.notice_end(context);
    }

    /// Takes the `pending` commits that a round has read, and finds out which commits may be
    /// written.
    #[truemirror_host::boxed]
    pub(super) async fn update(
        &mut self,
        context: &MirrorContext,
        scope: &Scope,
        pending: &OffsetsByGroup,
        at_destination: &BTreeMap<Arc<str>, DestinationGroup>,
        stats: &mut RoundStats,
    ) {
        let read_at = Instant::now();
        self.stop.follow(context);
        let adopted = self
            .passed_topics
            .adopt(context, self.stop.earlier_topics());
        let news = self.queue_commits(scope, pending, at_destination, read_at);
        if self.commits.is_empty() && self.marks.is_empty() && adopted.is_empty() {
            return;
        }

        // A request can cancel the round at each await. So the new commits get their marks before
        // the first one, or they would count as free of marks.
        self.states = copy_states(context, self.stop.earlier_topics());
        for name in self.states.keys() {
            if adopted.contains(&name.topic) {
                self.marks.expect_passed(name, read_at);
            } else if news == News::NewCommits {
                self.marks.expect(name, read_at);
            }
        }
        self.marks.retain(|name| self.states.contains_key(name));

        // Clients wait for a stop or a switch, so it reads no log for the commits of other topics.
        let is_urgent = matches!(scope, Scope::Stopped(_) | Scope::Switching(_));
        if is_urgent && news == News::None {
            return;
        }

        if !self.limit.is_zero() && !self.marks.is_empty() {
            let is_complete = self.read_logs(context, scope, read_at).await;
            if !is_complete && matches!(scope, Scope::Stopped(_)) {
                stats.note_unreached("the end offsets that offset sync waits for");
            }
        }

        // A partition is released only for commits that the source has just shown. A dead source
        // would otherwise make every partition overdue.
        if news != News::None {
            self.release(context, scope);
        }
    }

    fn queue_commits(
        &mut self,
        scope: &Scope,
        pending: &OffsetsByGroup,
        at_destination: &BTreeMap<Arc<str>, DestinationGroup>,
        read_at: Instant,
    ) -> News {
        let takes_new_commits = self.busy.takes_new_commits(scope);

        let mut news = News::None;
        for (group, offsets) in pending {
            let made_after = self.busy.asked_at(group);
            let current = at_destination.get(group).map(|current| &current.offsets);
            for (name, commit) in offsets {
                if !is_ahead(commit, current.and_then(|current| current.get(name))) {
                    continue;
                }

                let queue = self.commits.queue(group, name);
                queue.see(commit.offset, read_at);
                let read = ReadCommit {
                    commit: commit.clone(),
                    read_at,
                    made_after,
                };
                if takes_new_commits && queue.push(read) {
                    news = News::NewCommits;
                    self.busy.note_commit(group, read_at);
                } else if queue.has_waiting() {
                    news = news.max(News::KnownCommits);
                }
            }
        }
        news
    }

    /// Reads the marks, and then the ends of the copies until no short wait would help. Returns
    /// false if a broker has not answered.
    async fn read_logs(
        &mut self,
        context: &MirrorContext,
        scope: &Scope,
        read_at: Instant,
    ) -> bool {
        let has_marks = read_marks(context, &self.states, &mut self.marks).await;

        let marks_read_at = Instant::now();
        let mut pause = FIRST_PAUSE;
        loop {
            let left_out = self.stop.earlier_topics();
            let has_ends = read_copy_ends(
                context,
                left_out,
                &mut self.states,
                &mut self.confirmed_ends,
                &mut self.marks,
            )
            .await;

            let waited = marks_read_at.elapsed() + pause;
            if !has_marks || !has_ends || waited > self.short_wait(scope, read_at) {
                return has_marks && has_ends;
            }
            sleep(pause).await;
            pause = pause.saturating_mul(2);
        }
    }

    /// How long a round waits for the copies. Its commits were read at `read_at`.
    fn short_wait(&self, scope: &Scope, read_at: Instant) -> Duration {
        let can_grow = |name| !matches!(self.states.get(name), Some(CopyState::Stopped { .. }));
        let holders = self.marks.holders().filter(|(name, _)| can_grow(*name));

        match (scope, holders.map(|(_, since)| since).min()) {
            (Scope::Stopped(_), Some(_)) => LAST_ROUND_WAIT,
            // A copy that lacks the marks of an earlier round is too far behind.
            (Scope::All | Scope::Busy(_), Some(since)) if since >= read_at => ROUND_WAIT,
            // A switch repeats its round until all commits have arrived.
            _ => Duration::ZERO,
        }
    }

    fn release(&mut self, context: &MirrorContext, scope: &Scope) {
        let now = Instant::now();
        let limit = self.limit;
        let is_late = |since: Instant| now.saturating_duration_since(since) >= limit;

        if !limit.is_zero()
            && !matches!(scope, Scope::Stopped(_))
            && let Some((name, _)) = self.marks.holders().find(|(_, since)| is_late(*since))
        {
            warn!(
                mirror = %context.mirror, topic = %name.topic, partition = name.partition, ?limit,
                "offset sync is no longer waiting for this topic, because it has lagged for longer \
                 than mirror.groups.max_wait. Until it catches up, a failover may skip work; \
                 truemirror describe shows why it is lagging"
            );
        }

        let waiting_from = self.marks.release(now, |name, since| match scope {
            Scope::All | Scope::Busy(_) => is_late(since),
            // A switch is exact, whatever the topics do that stay at the source.
            Scope::Switching(topics) => is_late(since) || !topics.contains(&name.topic),
            Scope::Stopped(_) => limit.is_zero(),
        });
        self.commits.clear(waiting_from);
    }

    /// Caps each end offset before a misplaced request. Removes a log whose end cannot be read.
    pub(super) async fn limit_to_confirmed(&mut self, context: &MirrorContext, logs: &mut Logs) {
        let mut ends = logs
            .iter()
            .map(|(name, log)| (name.clone(), *log.end()))
            .collect();
        self.confirmed_ends.limit(context, &mut ends).await;

        logs.retain(|name, log| {
            let Some(end) = ends.get(name) else {
                return false;
            };
            *log = *log.start()..=*end.max(log.start());
            true
        });
    }

    /// Replaces each commit of a group that must wait by the newest one that the group may have.
    /// `current` has its commits at the destination.
    pub(super) fn delay(
        &mut self,
        group: &str,
        offsets: &mut Offsets,
        current: &Offsets,
        logs: &Logs,
        stats: &mut RoundStats,
    ) {
        for (name, commit) in offsets {
            let current = current.get(name);
            if !is_ahead(commit, current) {
                continue;
            }
            let allowed = self.commits.allowed(group, name, current);
            if allowed == *commit {
                continue;
            }

            *commit = allowed;
            if let Some(log) = logs.get(name).filter(|log| commit.offset < *log.start()) {
                *commit = commit_of(*log.start());

                // The owners delay DeleteRecords for as long as an offset can wait, but a new
                // coordinator restarts that wait. The log start can then overtake the group, which
                // moves it forward without waiting.
                if current.is_some() {
                    self.marks.pass_all(Instant::now());
                }
            }
            stats.deferred.get_or_insert_with(|| self.reason());
        }
    }

    fn reason(&self) -> String {
        match self.marks.holders().min_by_key(|(_, since)| *since) {
            Some((name, _)) => format!("offset sync is waiting for {name} to catch up"),
            None => "waiting for the next offset sync".to_owned(),
        }
    }

    /// Records the topics whose marks the next commits pass. Must precede these commits.
    pub(super) async fn record(&mut self, context: &MirrorContext) -> Result<(), Unavailable> {
        if self.marks.is_empty() && self.passed_topics.is_empty() {
            return Ok(());
        }

        let passed = self.marks.passed().map(|name| Arc::clone(&name.topic));
        self.passed_topics.record(context, &passed.collect()).await
    }

    /// Why commits in these partitions still wait, if any do.
    pub(super) fn reason_in(&self, copies: &Copies) -> Option<String> {
        let mut waiting = self.commits.oldest();
        let waits = waiting.any(|(_, name, _)| copies.contains_key(name));
        waits.then(|| self.reason())
    }

    /// True if another last round is worth its time, because commits wait for a partition that
    /// still copies its last records. All last rounds of a stop share one time limit.
    pub(super) fn awaits_stopping_partition(&mut self) -> bool {
        let waited = self.stop.waited();
        let is_stopping = |name| matches!(self.states.get(name), Some(CopyState::Stopping { .. }));

        waited < self.limit.min(RECORDS) && self.marks.holders().any(|(name, _)| is_stopping(name))
    }
}
