//! Delays syncing a consumer offset until the records that were written before it have been
//! mirrored. Otherwise a failover could keep an application's progress but lose its output, and the
//! application would skip work.
//!
//! After reading new consumer offsets, a round reads their marks. A consumer offset may be
//! committed once the destination's logs have reached its marks. After `Groups::wait_limit`, a
//! lagging topic is passed (`passed_topics`). `domain::groups::marks` explains why this is enough.
//! The caller commits the offsets.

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
use super::offsets::{Copies, DestinationGroup, Offsets, OffsetsByGroup, commit_of};
use super::passed_topics::PassedTopics;
use super::running_stop::RunningStop;
use super::scope::Scope;
use super::stats::RoundStats;
use super::waiting::{ObservedOffset, WaitingOffsets, is_ahead};
use crate::jobs::commit_age::CommitAge;
use crate::jobs::context::MirrorContext;

/// How long a periodic round waits for the destination to reach the marks that it has just read.
/// The destination is usually this close to the source, and an offset that misses its round is
/// delayed by a whole interval.
const ROUND_WAIT: Duration = Duration::from_millis(400);

/// The final round for a topic whose mirroring stops waits longer, because no later round will
/// commit the offsets that it leaves out.
const LAST_ROUND_WAIT: Duration = Duration::from_secs(2);

/// The first pause before the destination's end offsets are read again. It doubles each time.
const FIRST_PAUSE: Duration = Duration::from_millis(25);

/// Whether a round has found source offsets that must wait, and whether any of them are new.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PendingOffsets {
    None,
    /// Earlier rounds have read all of them.
    OnlyKnown,
    SomeNew,
}

/// Holds back the consumer offsets of one mirror until their marks are reached.
#[derive(Debug)]
pub(super) struct CommitWait {
    /// See [`Groups::wait_limit`].
    limit: Duration,
    consumer_offsets: WaitingOffsets,
    busy: BusyGroups,
    marks: Marks<Instant>,
    passed_topics: PassedTopics,
    /// The partition states when the marks were last checked.
    states: CopyStates,
    confirmed_ends: ConfirmedEnds,
    /// Tells the topics of a switch or failover in progress from those that were stopped earlier.
    stop: RunningStop,
}

impl CommitWait {
    pub(super) fn new(settings: &Groups) -> Self {
        Self {
            limit: settings.wait_limit(),
            busy: BusyGroups::new(settings),
            consumer_offsets: WaitingOffsets::default(),
            marks: Marks::default(),
            passed_topics: PassedTopics::default(),
            states: CopyStates::new(),
            confirmed_ends: ConfirmedEnds::default(),
            stop: RunningStop::default(),
        }
    }

    /// Returns when an extra round is due before the next round for all groups, and which groups it
    /// reads. Returns `None` if none is needed.
    pub(super) fn next_round(&self) -> Option<(Instant, BTreeSet<Arc<str>>)> {
        let waiting = self.consumer_offsets.oldest().map(|(group, _, _)| group);
        let groups: BTreeSet<_> = self.busy.to_ask().chain(waiting).cloned().collect();

        // The state topic lists the passed topics for the operator. Extra rounds keep checking
        // them, so that an entry is removed as soon as its topic has caught up.
        let is_running = |name| matches!(self.states.get(name), Some(CopyState::Running { .. }));
        let watches_copy = !self.limit.is_zero() && self.marks.passed().any(is_running);

        let at = self.busy.round_at() + busy_interval(groups.len(), self.states.len());
        (watches_copy || !groups.is_empty()).then_some((at, groups))
    }

    pub(super) fn begin_round(&mut self) {
        self.busy.begin_round();
    }

    /// Called at the end of a round. It does nothing after a failed request, because a group can
    /// then be missing from the round although it has offsets to sync.
    pub(super) fn end_round(&mut self, scope: &Scope, stats: &RoundStats) {
        if stats.failed > 0 {
            return;
        }
        self.busy.note_success(scope);
        self.forget_unseen(scope);
    }

    /// After a periodic round for all groups, forgets the waiting offsets that it no longer found.
    pub(super) fn forget_unseen(&mut self, scope: &Scope) {
        // Such a round skips the topics whose mirroring is being stopped. Their waiting offsets are
        // kept, because their final round needs them.
        if matches!(scope, Scope::All) {
            let is_of_stop = |name: &TopicPartition| {
                let state = self.states.get(name);
                matches!(
                    state,
                    Some(CopyState::Stopping { .. } | CopyState::Stopped { .. })
                )
            };
            self.consumer_offsets
                .forget_unseen(self.busy.round_at(), is_of_stop);
        }
    }

    /// The age of the committed offsets on the destination, if it is known.
    pub(super) fn age(&self) -> Option<CommitAge> {
        let waiting = self.consumer_offsets.oldest();
        self.busy.age(waiting.map(|(_, _, read)| read.made_after))
    }

    /// Called between rounds, to notice when a switch or failover has stopped all of its topics.
    pub(super) fn follow_running_stop(&mut self, context: &MirrorContext) {
        self.stop.notice_end(context);
    }

    /// Takes the `pending` offsets that a round has read, and determines which may be committed.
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
        if self.consumer_offsets.is_empty() && self.marks.is_empty() && adopted.is_empty() {
            return;
        }

        // A request for an immediate round can cancel this one at any await. So the marks of new
        // offsets are registered, still unread, before the first await. Otherwise those offsets
        // would appear to have nothing to wait for.
        self.states = copy_states(context, self.stop.earlier_topics());
        for name in self.states.keys() {
            if adopted.contains(&name.topic) {
                self.marks.expect_passed(name, read_at);
            } else if news == PendingOffsets::SomeNew {
                self.marks.expect(name, read_at);
            }
        }
        self.marks.retain(|name| self.states.contains_key(name));

        // Clients are waiting during a switch or failover. If none of the offsets of its topics has
        // to wait, no end offsets are read on behalf of other topics.
        let is_urgent = matches!(scope, Scope::Stopped(_) | Scope::Switching(_));
        if is_urgent && news == PendingOffsets::None {
            return;
        }

        if !self.limit.is_zero() && !self.marks.is_empty() {
            let is_complete = self.read_logs(context, scope, read_at).await;
            if !is_complete && matches!(scope, Scope::Stopped(_)) {
                stats.note_unreached("the end offsets that offset sync waits for");
            }
        }

        // Let offsets through, and give up on lagging partitions, only if the source has just
        // returned offsets. Otherwise every partition would exceed the limit while the source is
        // down.
        if news != PendingOffsets::None {
            self.release(context, scope);
        }
    }

    fn queue_commits(
        &mut self,
        scope: &Scope,
        pending: &OffsetsByGroup,
        at_destination: &BTreeMap<Arc<str>, DestinationGroup>,
        read_at: Instant,
    ) -> PendingOffsets {
        let takes_new_offsets = self.busy.takes_new_offsets(scope);

        let mut news = PendingOffsets::None;
        for (group, offsets) in pending {
            let made_after = self.busy.asked_at(group);
            let current = at_destination.get(group).map(|current| &current.offsets);
            for (name, commit) in offsets {
                if !is_ahead(commit, current.and_then(|current| current.get(name))) {
                    continue;
                }

                let queue = self.consumer_offsets.queue(group, name);
                queue.see(commit.offset, read_at);
                let read = ObservedOffset {
                    commit: commit.clone(),
                    read_at,
                    made_after,
                };
                if takes_new_offsets && queue.push(read) {
                    news = PendingOffsets::SomeNew;
                    self.busy.note_commit(group, read_at);
                } else if queue.has_waiting() {
                    news = news.max(PendingOffsets::OnlyKnown);
                }
            }
        }
        news
    }

    /// Reads the marks, and then polls the destination's end offsets until a short wait would no
    /// longer help. Returns false if a broker did not respond.
    async fn read_logs(
        &mut self,
        context: &MirrorContext,
        scope: &Scope,
        read_at: Instant,
    ) -> bool {
        let mut has_marks = read_marks(context, &self.states, &mut self.marks).await;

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

            // The marks of a halted partition are not read. If it has started or is being stopped
            // by now, it would hold the offsets back although its copy may be complete.
            if has_marks && has_ends && self.marks.has_unread_holder() {
                has_marks = read_marks(context, &self.states, &mut self.marks).await;
                continue;
            }

            let waited = marks_read_at.elapsed() + pause;
            if !has_marks || !has_ends || waited > self.short_wait(scope, read_at) {
                return has_marks && has_ends;
            }
            sleep(pause).await;
            pause = pause.saturating_mul(2);
        }
    }

    /// Returns how long a round waits for the destination to catch up. The round read its consumer
    /// offsets at `read_at`.
    fn short_wait(&self, scope: &Scope, read_at: Instant) -> Duration {
        let can_grow = |name| !matches!(self.states.get(name), Some(CopyState::Stopped { .. }));
        let holders = self.marks.holders().filter(|(name, _)| can_grow(*name));

        match (scope, holders.map(|(_, since)| since).min()) {
            (Scope::Stopped(_), Some(_)) => LAST_ROUND_WAIT,
            // Wait only if the marks of all earlier rounds are reached. A partition that is still
            // short of those lags too much for a short wait to help.
            (Scope::All | Scope::Busy(_), Some(since)) if since >= read_at => ROUND_WAIT,
            // A planned switch need not wait here, because it repeats its round until all offsets
            // are synced.
            _ => Duration::ZERO,
        }
    }

    /// Lets through the offsets whose marks are reached, and stops waiting for partitions that have
    /// lagged for too long.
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
                "offset sync is no longer waiting for this topic, because it has lagged for too \
                 long. Until it catches up, a failover may skip work; \
                 truemirror describe shows why it is lagging"
            );
        }

        let waiting_from = self.marks.release(now, |name, since| match scope {
            Scope::All | Scope::Busy(_) => is_late(since),
            // A planned switch must sync exact offsets, so it does not wait for lagging topics that
            // stay on the source.
            Scope::Switching(topics) => is_late(since) || !topics.contains(&name.topic),
            Scope::Stopped(_) => limit.is_zero(),
        });
        self.consumer_offsets.clear(waiting_from);
    }

    /// Lowers each end offset in `logs` to exclude a Produce request that was appended at the wrong
    /// offset after a leader change. Removes a log whose end cannot be read.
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

    /// Replaces each of a group's offsets that must wait with the newest one that may already be
    /// committed. `current` has the group's offsets on the destination.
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
            let allowed = self.consumer_offsets.allowed(group, name, current);
            if allowed == *commit {
                continue;
            }

            *commit = allowed;
            if let Some(log) = logs.get(name).filter(|log| commit.offset < *log.start()) {
                *commit = commit_of(*log.start());

                // The processes that mirror the partitions delay DeleteRecords for as long as an
                // offset can wait. But that wait starts over when another process takes over the
                // offset sync. The log start offset can then overtake the group, which moves the
                // group forward without waiting for any marks. So all lagging topics count as
                // passed.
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

    /// Stores the list of passed topics in the state topic. Must be called before committing
    /// offsets that have not waited for them.
    pub(super) async fn record(&mut self, context: &MirrorContext) -> Result<(), Unavailable> {
        if self.marks.is_empty() && self.passed_topics.is_empty() {
            return Ok(());
        }

        let passed = self.marks.passed().map(|name| Arc::clone(&name.topic));
        self.passed_topics.record(context, &passed.collect()).await
    }

    /// Returns why offsets in these partitions are still waiting, if any are.
    pub(super) fn reason_in(&self, copies: &Copies) -> Option<String> {
        let mut waiting = self.consumer_offsets.oldest();
        let waits = waiting.any(|(_, name, _)| copies.contains_key(name));
        waits.then(|| self.reason())
    }

    /// Returns true if the final round for stopped topics is worth repeating, because offsets are
    /// waiting for a partition that is still mirroring its last records. All final rounds of one
    /// switch or failover share one timeout. That is not `max_wait`: an operator sets it to get
    /// fresher offsets, and a final round that gives up leaves older ones.
    pub(super) fn awaits_stopping_partition(&mut self) -> bool {
        let waited = self.stop.waited();
        let is_stopping = |name| matches!(self.states.get(name), Some(CopyState::Stopping { .. }));

        waited < RECORDS && self.marks.holders().any(|(name, _)| is_stopping(name))
    }
}
