//! Syncs committed offsets of consumer groups: reads them at the source and commits them at the
//! destination, so that a consumer that moves there continues where it was. Must not touch record
//! data. Must not decide which offset to commit: `domain::groups` does.
//!
//! One loop for each mirror runs on the mirror's coordinator. A round reads, at both clusters, the
//! committed offsets of the source's groups, fifty groups in a request. If they differ, the
//! source's offset waits for the records that were written before it (`commit_wait`). It is then
//! cut to the range of the destination's log and committed from outside the group. A group with
//! members refuses such a commit. The state topic says which commits there are truemirror's
//! (`domain/groups/own_commits.rs`). Groups that commit often get rounds in between (`busy`).

mod busy;
mod carry;
mod commit;
mod commit_wait;
pub mod configs;
mod copy_ends;
mod deleted;
mod idle;
mod inherited;
mod invalid_commits;
mod last_round;
mod offsets;
mod passed_topics;
mod read;
pub(crate) mod records;
mod same_logs;
mod scope;
mod source_wait;
mod stats;
mod switch_rounds;
mod waiting;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::{debug, info, warn};
use truemirror_config::Groups;
use truemirror_coordinator::{Unavailable, Upstream};
use truemirror_domain::failover::forecast::repeated;
use truemirror_domain::failover::source_liveness::GROUPS_WAIT;
use truemirror_domain::state_topic::group_records::{
    GroupKey, OffsetsByPartition, all_commits, commits_key,
};
use truemirror_domain::status::JobName;
use truemirror_domain::types::{BrokerId, TopicPartition};
use truemirror_kafka::cluster::Topics;
use truemirror_kafka::cluster::tools::in_prose;
use truemirror_kafka::consumer_groups::offsets::{Logs, logs};

use self::carry::Carrier;
use self::commit::commit;
use self::commit_wait::CommitWait;
use self::deleted::SeenCommits;
use self::idle::IdleGroups;
pub use self::last_round::LastRound;
use self::last_round::{LAST_ROUND, LastRoundRequest, UNCHECKED, WHOLE_ROUND, gather_requests};
use self::offsets::{Copies, DestinationGroup, Offsets, OffsetsByGroup, OurOffsets};
pub use self::read::read_all;
use self::records::RoundRecords;
use self::same_logs::{Mismatch, SameLogs};
use self::scope::Scope;
use self::stats::RoundStats;
pub use self::switch_rounds::{SwitchRoundRequest, SwitchRounds};
use crate::jobs::RoundError;
use crate::jobs::context::MirrorContext;
use crate::jobs::source_topics::{topic_ids, unchanged};

/// Time between two searches for records of groups that the destination has forgotten.
const SWEEP_INTERVAL: Duration = Duration::from_secs(3_600);

/// Pause before a last round is repeated, because a coordinator moves or loads.
const LAST_ROUND_PAUSE: Duration = Duration::from_millis(200);

/// Most tries of a last round in which a broker does not respond.
const LAST_ROUND_TRIES: u32 = 4;

/// Syncs the selected groups until the mirror stops. If `settings` turn the sync off, only moves
/// groups back after a truncation.
#[truemirror_host::boxed]
pub async fn run(
    context: MirrorContext,
    upstream: Upstream,
    settings: Groups,
    mut last_rounds: mpsc::Receiver<LastRoundRequest>,
    mut switch_rounds: mpsc::Receiver<SwitchRoundRequest>,
) {
    let stop = context.stop.clone();
    let mut job = OffsetCopy {
        context,
        commit_wait: CommitWait::new(&settings),
        settings,
        ours: OurOffsets::new(),
        same_logs: SameLogs::default(),
        seen: SeenCommits::default(),
        idle: IdleGroups::default(),
        carrier: Carrier::new(upstream),
        inherited: BTreeMap::new(),
        started_at: Instant::now(),
        swept_at: Instant::now(),
        shares: BTreeSet::new(),
        logged_others: false,
    };

    // This loop does not use `jobs::periodic::repeat`, because the end of the mirror must not
    // cancel a last round: the stop of the topic would take that for the end of the round.
    let mut next_round_at = Instant::now();
    loop {
        let round = async {
            let scope = job.wait(next_round_at).await;
            job.round(&scope).await;
            scope
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // A request cancels the periodic round. The next round does what is left.
            Some(first) = last_rounds.recv() => {
                let requests = gather_requests(first, &mut last_rounds).await;
                job.serve_last_rounds(requests).await;
            }
            Some(SwitchRoundRequest { topics, mut done }) = switch_rounds.recv() => {
                let outcome = tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    () = done.closed() => continue,
                    outcome = Box::pin(job.switch_round(topics)) => outcome,
                };
                // The switch may have given up.
                done.send(outcome).ok();
            }
            scope = round => {
                if matches!(scope, Scope::All) {
                    next_round_at = Instant::now() + job.settings.interval;
                }
            }
        }
    }
}

/// The number of offsets that a group would read again if the source died now.
fn repeats(source: &Offsets, at_destination: &Offsets, logs: &Logs) -> i64 {
    let counts = source.iter().filter_map(|(name, committed)| {
        let at_destination = at_destination.get(name)?;
        let log = logs.get(name)?;
        Some(repeated(
            committed.offset,
            at_destination.offset,
            *log.end(),
        ))
    });
    counts.fold(0, i64::saturating_add)
}

/// Ends each log at the offset at which its partition was stopped. Returns the offsets behind it:
/// the clients of a stopped topic can have written and read records there already.
fn split_off_client_offsets(context: &MirrorContext, scope: &Scope, logs: &mut Logs) -> Logs {
    let mut of_clients = Logs::new();
    for (name, log) in logs {
        if let Some(stop) = scope.stop_offset(context, name)
            && stop < *log.end()
        {
            of_clients.insert(name.clone(), stop.saturating_add(1)..=*log.end());
            *log = *log.start()..=stop.max(*log.start());
        }
    }
    of_clients
}

/// The job that copies the committed offsets of one mirror.
struct OffsetCopy {
    context: MirrorContext,
    settings: Groups,
    commit_wait: CommitWait,
    ours: OurOffsets,
    same_logs: SameLogs,
    seen: SeenCommits,
    idle: IdleGroups,
    carrier: Carrier,
    /// The topics with inherited commits, as this job saw them last.
    inherited: BTreeMap<Arc<str>, OffsetsByPartition>,
    started_at: Instant,
    swept_at: Instant,
    /// The source's share groups, as the last round found them.
    shares: BTreeSet<Arc<str>>,
    logged_others: bool,
}

impl OffsetCopy {
    /// Waits until the next round is due, or until a topic has new inherited commits: its groups
    /// must go back at once. The round for all groups is due at `all_at`. Returns the scope of the
    /// round.
    async fn wait(&mut self, all_at: Instant) -> Scope {
        let is_reachable = self.context.source_contact.view().reachable;
        let (until, scope) = match self.commit_wait.next_round() {
            Some((at, groups)) if at < all_at && is_reachable => (at, Scope::Busy(groups)),
            _ => (all_at, Scope::All),
        };

        let MirrorContext { mirror, states, .. } = &self.context;
        let mut changes = states.model().watch();
        let mut loaded = states.watch_loaded();
        loop {
            self.commit_wait.follow_running_stop(&self.context);

            let is_inherited = |key: &GroupKey| matches!(key, GroupKey::Inherited { .. });
            let mut records = states.model().group_records(mirror, is_inherited);
            if !states.coordinates(mirror) {
                records.clear();
            }

            let due = inherited::due(&self.context, &records);
            let is_new = |(topic, ends)| self.inherited.get(topic) != Some(ends);
            let has_new = due.iter().any(is_new);
            self.inherited = due;
            if has_new {
                return Scope::All;
            }

            tokio::select! {
                biased;
                () = sleep_until(until) => return scope,
                Ok(()) = changes.changed() => {}
                Ok(()) = loaded.changed() => {}
            }
        }
    }

    /// No later round repairs the last round of a topic, so it is repeated after a retriable error.
    /// True if all commits have arrived.
    async fn copy_last_commits(&mut self, scope: &Scope) -> bool {
        let mut unreached_rounds = 0_u32;
        while unreached_rounds < LAST_ROUND_TRIES {
            let has_failed = unreached_rounds > 0;
            if self.is_source_silent(has_failed).await {
                break;
            }

            match self.round(scope).await {
                Some(Err(RoundError::Passing(_))) => {}
                Some(Err(RoundError::Unreached(_))) => {
                    unreached_rounds = unreached_rounds.saturating_add(1)
                }
                Some(Ok(())) | None => return self.context.source_contact.view().reachable,
                Some(Err(RoundError::Failed(_) | RoundError::Said(_))) => return false,
            }
            sleep(LAST_ROUND_PAUSE).await;
        }
        false
    }

    /// Runs one last round for the topics of all `requests`, and responds to them.
    async fn serve_last_rounds(&mut self, mut requests: Vec<LastRoundRequest>) {
        let topics: Vec<_> = requests
            .iter()
            .map(|(topic, _)| Arc::clone(topic))
            .collect();
        source_wait::until_answer(&self.context, &topics).await;
        let scope = Scope::Stopped(topics.into_iter().collect());

        // If no stop waits any more, the round must end: other clients may write to the topics,
        // and may commit their own offsets.
        let abandoned = join_all(requests.iter_mut().map(|(_, done)| done.closed()));
        tokio::select! {
            biased;
            _ = abandoned => {}
            outcome = timeout(WHOLE_ROUND, self.last_round(&scope)) => {
                if outcome.is_err() {
                    warn!(mirror = %self.context.mirror, limit = ?WHOLE_ROUND, "{UNCHECKED}");
                }
            }
        }

        self.seen.retain(&Scope::All.copies(&self.context));
        for (topic, done) in requests {
            self.same_logs.retain(|name| name.topic != topic);
            // The stop may have given up.
            done.send(()).ok();
        }
    }

    /// Copies the last commits of stopped topics if the source responds, and leaves no copied group
    /// outside of their logs.
    async fn last_round(&mut self, scope: &Scope) {
        let (is_copied, wait_reason) = loop {
            let is_copied = timeout(LAST_ROUND, self.copy_last_commits(scope)).await == Ok(true);
            let wait_reason = self.commit_wait.reason_in(&scope.copies(&self.context));
            if !is_copied || wait_reason.is_none() || !self.commit_wait.awaits_stopping_partition()
            {
                break (is_copied, wait_reason);
            }
        };

        let copies = scope.copies(&self.context);
        if is_copied && let Some(reason) = wait_reason {
            warn!(
                mirror = %self.context.mirror, reason,
                "the stop leaves out the last commits of some groups, because the copies lack \
                 records that were written before them. These groups read their input again"
            );
        }
        if !is_copied && let Some(first) = copies.keys().next() {
            warn!(
                mirror = %self.context.mirror, topic = %first.topic, partitions = copies.len(),
                "the stop cannot copy the last group offsets, so groups continue at the offsets of \
                 an earlier round. A group that began to read a topic after that round has no \
                 offset here: start it with auto.offset.reset=earliest"
            );
        }

        loop {
            let repair = invalid_commits::repair(&self.context, &copies, &self.shares, is_copied);
            match Box::pin(repair).await {
                Ok(()) => return,
                Err(RoundError::Passing(_) | RoundError::Unreached(_)) => {
                    self.context.destination.request_refresh();
                    sleep(LAST_ROUND_PAUSE).await;
                }
                Err(RoundError::Failed(error) | RoundError::Said(error)) => {
                    return warn!(mirror = %self.context.mirror, error, "{UNCHECKED}");
                }
            }
        }
    }

    /// Succeeds only if every commit has arrived.
    async fn switch_round(&mut self, topics: BTreeSet<Arc<str>>) -> Result<(), RoundError> {
        let scope = Scope::Switching(topics);
        let mut stats = RoundStats::default();
        if let Err(reason) = self.sync(&scope, &mut stats).await {
            return Err(RoundError::Passing(reason.to_string()));
        }

        stats.outcome()?;
        let deferred = stats.deferred.map(RoundError::Passing);
        deferred.map_or(Ok(()), Err)
    }

    /// True if the source has not responded lately, and does not respond now. A failover must not
    /// wait for it.
    async fn is_source_silent(&self, has_failed: bool) -> bool {
        let contact = &self.context.source_contact;
        let last_contact = contact.view();
        let limit = match last_contact.since_last_answer {
            _ if has_failed || last_contact.error.is_some() => GROUPS_WAIT,
            Some(since) if since < LAST_ROUND => return false,
            Some(_) => GROUPS_WAIT,
            // A process that has just started has no connection yet.
            None => LAST_ROUND
                .saturating_sub(self.started_at.elapsed())
                .max(GROUPS_WAIT),
        };

        let probe = async || {
            let no_topics = Topics::Named(Vec::new());
            self.context.source.refresh(no_topics).await.is_ok()
        };
        // A single lost connection proves nothing.
        let probe_twice = async { probe().await || probe().await };
        let has_responded = timeout(limit, probe_twice).await == Ok(true);

        if has_responded {
            contact.answered();
        }
        !has_responded
    }

    /// Returns the outcome, or `None` if there was nothing to do.
    async fn round(&mut self, scope: &Scope) -> Option<Result<(), RoundError>> {
        if !self.context.states.coordinates(&self.context.mirror) {
            self.ours = OurOffsets::new();
            self.same_logs = SameLogs::default();
            self.idle = IdleGroups::default();
            self.commit_wait = CommitWait::new(&self.settings);
            self.context.jobs.rest(JobName::Groups);
            self.context.jobs.show_repeats(None);
            self.context.jobs.show_commit_age(None);

            // A coordinator also loads its state again after a lost response, and then goes on with
            // a stop.
            let reason = "this process does not coordinate the mirror now";
            return Some(Err(RoundError::Passing(reason.to_owned())));
        }

        let begun = Instant::now();
        let mut stats = RoundStats::default();
        match self.sync(scope, &mut stats).await {
            Ok(false) => return None,
            Ok(true) => {}
            Err(reason) => stats.without_response("records of groups in the state topic", &reason),
        }

        self.count_commits(&stats);
        // The success of a few groups must not hide the error of another one.
        if !matches!(scope, Scope::Busy(_)) {
            self.report(&stats, begun);
        }
        Some(stats.outcome())
    }

    /// Returns false if there was nothing to do.
    async fn sync(&mut self, scope: &Scope, stats: &mut RoundStats) -> Result<bool, Unavailable> {
        self.commit_wait.begin_round();
        let mut records = RoundRecords::read(&self.context).await?;
        // This must precede the move of groups: the new record of a group can equal its record
        // from before the truncation.
        self.ours.forget_outdated(&records.all);
        let asks_all_groups = !matches!(scope, Scope::Busy(_));
        let took_over =
            asks_all_groups && inherited::take_over(&self.context, &mut records, stats).await?;

        let copies = scope.copies(&self.context);
        let is_periodic = matches!(scope, Scope::All);
        if is_periodic {
            self.same_logs.retain(|name| copies.contains_key(name));
            self.seen.retain(&copies);
            self.sweep(&mut records).await?;
        }

        // The source's contact reports an unreachable source.
        let is_reachable = self.context.source_contact.view().reachable;
        // A model that is read only in part can lack partitions for which a commit must wait. A
        // stop cannot wait for it.
        let knows_copies = !is_periodic || self.context.states.model().is_loaded();
        let has_copies = self.settings.sync && knows_copies && !copies.is_empty();
        if !has_copies || !is_reachable {
            if is_periodic && !has_copies {
                self.context.jobs.show_commit_age(None);
            }
            if is_reachable {
                // The notes of earlier rounds go when their copies have caught up.
                let (no_commits, no_groups) = (OffsetsByGroup::new(), BTreeMap::new());
                let wait = &mut self.commit_wait;
                wait.update(&self.context, scope, &no_commits, &no_groups, stats)
                    .await;
                wait.record(&self.context).await?;
                wait.end_round(scope, stats);
            }
            stats.deferred =
                Some("the source is unreachable, or no partition is MIRRORING".to_owned());
            return Ok(took_over);
        }

        let mut at_source = self.read_source(scope, &copies, stats).await;
        if asks_all_groups {
            inherited::leave_to_copy(&mut records, &at_source).await?;
            self.follow_deletions(&copies, &at_source, &records, stats)
                .await;
        }

        if took_over {
            self.idle = IdleGroups::default();
        }
        self.idle.leave_out_of(scope, &mut at_source);
        self.copy_commits(scope, &copies, at_source, &mut records, stats)
            .await?;

        let carrying = self.carrier.carry(
            &self.context,
            scope,
            &self.shares,
            &mut self.commit_wait,
            &mut records,
            stats,
        );
        carrying.await?;

        if is_periodic && stats.failed == 0 {
            self.context.jobs.show_repeats(Some(stats.repeats));
        }
        self.commit_wait.end_round(scope, stats);
        self.context.jobs.show_commit_age(self.commit_wait.age());
        Ok(true)
    }

    /// Compares the commits `at_source` with those at the destination, and writes the ones that need
    /// not wait.
    #[truemirror_host::boxed]
    async fn copy_commits(
        &mut self,
        scope: &Scope,
        copies: &Copies,
        at_source: OffsetsByGroup,
        records: &mut RoundRecords,
        stats: &mut RoundStats,
    ) -> Result<(), Unavailable> {
        let groups: Vec<Arc<str>> = at_source.keys().cloned().collect();
        let at_destination =
            read::read_destination(&self.context, &groups, &self.shares, stats).await;
        self.ours.load(&records.all, &at_source, &at_destination);
        let mut pending = self.ours.differing(&at_source, &at_destination);
        self.note_idle_groups(at_source, &pending, &at_destination);

        if !pending.is_empty() {
            self.retain_mirrored(&mut pending, stats).await;
        }
        self.commit_wait
            .update(&self.context, scope, &pending, &at_destination, stats)
            .await;

        let mut commits = self
            .choose_commits(scope, pending, &at_destination, stats)
            .await;
        self.leave_out_active(&mut commits, &at_destination, stats)
            .await;

        self.commit_wait.record(&self.context).await?;
        self.record_intentions(&commits, &at_destination, records)
            .await?;
        self.retain_in_scope(&mut commits, scope, copies);
        commit(
            &self.context,
            commits,
            &at_destination,
            &self.shares,
            &mut self.ours,
            stats,
        )
        .await;
        Ok(())
    }

    /// In a pair, removes the copies of commits that the source has lost. After a failed request
    /// `at_source` is incomplete, and a missing commit proves nothing.
    async fn follow_deletions(
        &mut self,
        copies: &Copies,
        at_source: &OffsetsByGroup,
        records: &RoundRecords,
        stats: &mut RoundStats,
    ) {
        if stats.failed > 0 || self.context.states.pairing(&self.context.mirror).is_none() {
            return;
        }

        let removal = self
            .seen
            .follow(&self.context, copies, at_source, &records.all);
        if !Box::pin(removal).await {
            stats.deferred = Some("the commits of a deleted group are not removed yet".to_owned());
        }
    }

    /// Remembers the groups whose commits are equal at both clusters, so later rounds skip them.
    fn note_idle_groups(
        &mut self,
        at_source: OffsetsByGroup,
        pending: &OffsetsByGroup,
        at_destination: &BTreeMap<Arc<str>, DestinationGroup>,
    ) {
        for (group, offsets) in at_source {
            let is_equal = |at_destination: &DestinationGroup| {
                offsets
                    .iter()
                    .all(|(name, committed)| at_destination.offsets.get(name) == Some(committed))
            };
            if !pending.contains_key(&group) && at_destination.get(&group).is_some_and(is_equal) {
                self.idle.found_equal(&group, &offsets);
            }
        }
    }

    /// Writes to the state topic which offsets truemirror is about to commit.
    async fn record_intentions(
        &mut self,
        commits: &OffsetsByGroup,
        at_destination: &BTreeMap<Arc<str>, DestinationGroup>,
        records: &mut RoundRecords,
    ) -> Result<(), Unavailable> {
        let no_commits = Offsets::new();
        let changes = at_destination.iter().flat_map(|(group, at_destination)| {
            let commits = commits.get(group).unwrap_or(&no_commits);
            self.ours.intend(group, &at_destination.offsets, commits)
        });
        records.write(changes.collect()).await
    }

    /// Drops the commits for topics that were stopped or paused during the round.
    fn retain_in_scope(
        &self,
        commits: &mut OffsetsByGroup,
        scope: &Scope,
        copies_at_start: &Copies,
    ) {
        if commits.is_empty() {
            return;
        }

        let copies = scope.copies(&self.context);
        for offsets in commits.values_mut() {
            offsets.retain(|name, _| copies.get(name) == copies_at_start.get(name));
        }
    }

    /// Removes the records of stopped topics, and now and then the records of groups that the
    /// destination has forgotten.
    async fn sweep(&mut self, records: &mut RoundRecords) -> Result<(), Unavailable> {
        let mut existing = None;
        if self.swept_at.elapsed() >= SWEEP_INTERVAL && !records.all.is_empty() {
            self.swept_at = Instant::now();
            let brokers = self.context.destination.leaders();
            let listed =
                read::list_destination(&self.context, brokers.brokers.keys().copied()).await;
            existing = listed.into_iter().collect::<Result<Vec<_>, _>>().ok();
        }

        let is_gone = |group: &Arc<str>| {
            let brokers = existing.as_ref();
            brokers.is_some_and(|brokers| !brokers.iter().any(|groups| groups.contains_key(group)))
        };

        let given_back = self
            .context
            .states
            .model()
            .pick_topics(&self.context.mirror, |topic| {
                inherited::is_given_back(topic).then_some(())
            });

        // A record with limits stays, because its group must still be moved back.
        let outdated = all_commits(&records.all).filter(|(topic, group, own)| {
            own.limits.is_empty() && (is_gone(group) || given_back.contains_key(*topic))
        });
        let removals = outdated.map(|(topic, group, _)| (commits_key(topic, group), None));
        records.write(removals.collect()).await
    }

    /// The offsets that the source's groups have committed for these partitions.
    async fn read_source(
        &mut self,
        scope: &Scope,
        copies: &Copies,
        stats: &mut RoundStats,
    ) -> OffsetsByGroup {
        let source = &self.context.source;
        let limit = self.context.request_timeout;
        let mut responses = if let Scope::Busy(groups) = scope {
            let groups = Vec::from_iter(groups.iter().cloned());
            read::read_named(source, &groups, &self.shares, limit, stats).await
        } else {
            let is_selected = |group: &str| self.settings.filter.matches(group);
            let responses = read_all(source, is_selected, limit).await;
            self.shares.clear();
            responses
        };
        self.carrier.sort_out(&self.context, &mut responses).await;

        let copied: HashSet<_> = copies.keys().collect();
        let mut at_source = OffsetsByGroup::new();
        for (broker, response) in responses {
            let response = match response {
                Ok(response) => response,
                Err(error) => {
                    stats.unreached(&format!("groups of source broker {}", broker.0), &error);
                    continue;
                }
            };

            stats.others += response.others;
            stats.unstable += response.unstable;
            self.shares.extend(response.shares);

            for (group, offsets) in response.offsets {
                let mut offsets = match offsets {
                    Ok(offsets) => offsets,
                    Err(code) => {
                        let what = format!("group {} at the source", in_prose(&group));
                        stats.of_group(&self.context.source, &group, &what, code);
                        continue;
                    }
                };

                // A group without finished commits may be about to commit in these topics.
                let is_new = offsets.is_empty();
                offsets.retain(|name, _| copied.contains(name));
                let reads_copied_topics = !offsets.is_empty();

                if (is_new || reads_copied_topics) && response.open.contains(&group) {
                    let group = in_prose(&group);
                    stats.deferred =
                        Some(format!("group {group} has a commit in an open transaction"));
                }
                if reads_copied_topics {
                    at_source.insert(group, offsets);
                }
            }
        }

        stats.groups = at_source.len();
        at_source
    }

    /// Drops offsets of a topic that was replaced: at either cluster, another topic may have its
    /// name by now. Drops all offsets if a cluster does not respond.
    async fn retain_mirrored(&self, pending: &mut OffsetsByGroup, stats: &mut RoundStats) {
        let context = &self.context;
        let records = context.states.model().topics(&context.mirror);
        let mirrored = pending
            .values()
            .flat_map(BTreeMap::keys)
            .map(|name| {
                let ids = records.get(&name.topic).map(topic_ids);
                (Arc::clone(&name.topic), ids.unwrap_or_default())
            })
            .collect();

        let same = unchanged(context.clusters(), &mirrored).await;
        let same = same.unwrap_or_else(|error| {
            stats.without_response("topics of both clusters", &error);
            BTreeSet::new()
        });

        pending.retain(|_, offsets| {
            offsets.retain(|name, _| same.contains(&name.topic));
            !offsets.is_empty()
        });
    }

    /// The ranges of the destination's logs in which `pending` has offsets.
    async fn read_logs(&self, pending: &OffsetsByGroup, stats: &mut RoundStats) -> Logs {
        let names: BTreeSet<&TopicPartition> = pending.values().flat_map(BTreeMap::keys).collect();
        let limit = self.context.request_timeout;
        let (logs, silent) =
            logs(&self.context.destination, names.into_iter().cloned(), limit).await;

        for (leader, error) in silent {
            let what = format!("ends of logs at destination broker {}", leader.0);
            stats.unreached(&what, &error);
        }
        for offsets in pending.values() {
            if let Some(name) = offsets.keys().find(|name| !logs.contains_key(*name)) {
                stats.deferred = Some(format!("the destination gives no end of {name}"));
            }
        }
        logs
    }

    /// Decides which of the source's `pending` offsets are committed, and cuts them to the logs.
    async fn choose_commits(
        &mut self,
        scope: &Scope,
        pending: OffsetsByGroup,
        at_destination: &BTreeMap<Arc<str>, DestinationGroup>,
        stats: &mut RoundStats,
    ) -> OffsetsByGroup {
        let mut logs = self.read_logs(&pending, stats).await;
        let of_clients = split_off_client_offsets(&self.context, scope, &mut logs);

        let mut commits = OffsetsByGroup::new();
        let mut changed = Logs::new();
        let destination_offset = |group: &str, name: &TopicPartition| {
            Some(at_destination.get(group)?.offsets.get(name)?.offset)
        };
        for (group, mut offsets) in pending {
            let Some(at_destination) = at_destination.get(&group) else {
                continue;
            };

            // A group that has read records of the destination's own clients keeps its offset.
            offsets.retain(|name, _| {
                let position = of_clients.get(name).zip(destination_offset(&group, name));
                position.is_none_or(|(of_clients, offset)| !of_clients.contains(&offset))
            });

            let current = &at_destination.offsets;
            let repeats = repeats(&offsets, current, &logs);
            stats.repeats = stats.repeats.saturating_add(repeats);

            self.commit_wait
                .hold_back(&group, &mut offsets, current, &logs, stats);
            let (chosen, ahead) = self.ours.to_commit(&group, &offsets, current, &logs);
            stats.ahead += ahead;

            for (name, commit) in &chosen {
                if destination_offset(&group, name) != Some(commit.offset) {
                    changed.extend(logs.get(name).map(|log| (name.clone(), log.clone())));
                }
            }
            commits.insert(group, chosen);
        }

        // An offset of the source means the same record in the copy only if both logs end alike.
        let mismatches = self.same_logs.mismatches(&self.context, changed).await;
        commits.retain(|group, offsets| {
            offsets.retain(|name, commit| match mismatches.get(name) {
                None => true,
                // The group keeps its commit. A group without one gets the start of the log,
                // because it would otherwise go to the end and skip records.
                Some(Mismatch::Differs) => {
                    let log_start = logs.get(name).map_or(0, |log| *log.start());
                    *commit = invalid_commits::commit_of(log_start);
                    destination_offset(group, name).is_none()
                }
                // A lower offset only repeats records. A higher one could skip some, so it waits.
                Some(Mismatch::Unknown) => {
                    let rises =
                        destination_offset(group, name).is_some_and(|at| at < commit.offset);
                    if rises {
                        let message = format!(
                            "{name}: the last record of the copy cannot be read at both clusters"
                        );
                        stats.note_retriable(message);
                    }
                    !rises
                }
            });
            !offsets.is_empty()
        });
        commits
    }

    /// Drops the commits of groups with members at the destination, so that they cause no records.
    /// If a broker does not list its groups, the commits stay, and the broker refuses them.
    async fn leave_out_active(
        &self,
        commits: &mut OffsetsByGroup,
        at_destination: &BTreeMap<Arc<str>, DestinationGroup>,
        stats: &mut RoundStats,
    ) {
        let brokers = commits.keys().filter_map(|group| at_destination.get(group));
        let brokers: BTreeSet<BrokerId> = brokers
            .map(|at_destination| at_destination.coordinator)
            .collect();
        let listed = read::list_destination(&self.context, brokers.into_iter()).await;

        for (group, has_members) in listed.into_iter().flatten().flatten() {
            if has_members && let Some(offsets) = commits.remove(&group) {
                stats.has_members(&group, &offsets, at_destination.get(&group));
            }
        }
    }

    fn count_commits(&self, stats: &RoundStats) {
        let committed = &self.context.metrics.group_offsets_committed;
        committed
            .with_label_values(&[&*self.context.mirror])
            .inc_by(stats.committed);
    }

    fn report(&mut self, stats: &RoundStats, begun: Instant) {
        let mirror = &self.context.mirror;
        debug!(
            %mirror, groups = stats.groups, committed = stats.committed, active = stats.active,
            ahead = stats.ahead, unstable = stats.unstable, failed = stats.failed,
            took = ?begun.elapsed(), "group offsets synced"
        );

        if stats.others > 0 && !self.logged_others {
            self.logged_others = true;
            info!(
                %mirror, groups = stats.others,
                "truemirror does not copy the offsets of groups that are not consumer groups, \
                 share groups or streams groups"
            );
        }

        let metrics = &self.context.metrics;
        let of_mirror: [&str; 1] = [mirror];
        metrics
            .groups
            .with_label_values(&of_mirror)
            .set(i64::try_from(stats.groups).unwrap_or(i64::MAX));
        let skipped = [
            ("active", stats.active),
            ("unstable", stats.unstable),
            ("ahead", stats.ahead),
        ];
        for (reason, count) in skipped {
            metrics
                .group_offsets_skipped
                .with_label_values(&[mirror, reason])
                .inc_by(count);
        }

        self.context
            .jobs
            .ended(JobName::Groups, begun, stats.outcome());
    }
}
