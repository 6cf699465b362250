//! Syncs committed offsets of consumer groups: reads them at the source and commits them at the
//! destination, so that a consumer that moves there continues where it was. Must not touch record
//! data. Must not decide which offset to commit: `domain::groups` does.
//!
//! One loop for each mirror runs on the mirror's coordinator. A round reads, at both clusters, the
//! committed offsets of the source's groups, fifty groups in a request. If they differ, the
//! source's offset is cut to the range of the destination's log and committed from outside the
//! group. A group with members refuses such a commit. The state topic says which commits there are
//! truemirror's (`domain/groups/own_commits.rs`).

mod commit;
pub mod configs;
mod deleted;
mod idle;
mod inherited;
mod invalid_commits;
mod last_round;
mod offsets;
mod read;
pub(crate) mod records;
mod same_logs;
mod stats;
mod switch_rounds;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::{debug, info, warn};
use truemirror_config::NameFilter;
use truemirror_coordinator::Unavailable;
use truemirror_domain::failover::forecast::repeated;
use truemirror_domain::failover::source_liveness::GROUPS_WAIT;
use truemirror_domain::state_topic::group_records::{Ends, GroupKey, all_commits, commits_key};
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::values::{MirrorPartition, PartitionValue};
use truemirror_domain::status::JobName;
use truemirror_domain::types::{BrokerId, TopicPartition};
use truemirror_kafka::cluster::tools::in_prose;
use truemirror_kafka::cluster::{Lane, Topics};
use truemirror_kafka::consumer_groups::offsets::{
    GroupCallError, Logs, has_members, list_groups, logs,
};

use self::commit::commit;
use self::deleted::SeenCommits;
use self::idle::IdleGroups;
pub use self::last_round::LastRound;
use self::last_round::{LAST_ROUND, UNCHECKED, Wanted, waiting};
use self::offsets::{Copies, Here, Offsets, OurOffsets};
pub use self::read::read_all;
use self::records::Recorded;
use self::same_logs::{Mismatch, SameLogs};
use self::stats::RoundStats;
use self::switch_rounds::SwitchRound;
pub use self::switch_rounds::SwitchRounds;
use crate::jobs::RoundError;
use crate::jobs::context::MirrorContext;
use crate::jobs::source_topics::unchanged;

/// Time between two searches for records of groups that the destination has forgotten.
const SWEEP_INTERVAL: Duration = Duration::from_secs(3_600);

/// Pause before a last round is repeated, because a coordinator moves or loads.
const LAST_ROUND_PAUSE: Duration = Duration::from_millis(200);

/// Most tries of a last round in which a broker does not respond.
const LAST_ROUND_TRIES: u32 = 4;

/// Syncs the groups that fit `filter` every `interval` until the mirror stops.
/// Without a `filter`, only moves groups back after a truncation.
#[truemirror_host::boxed]
pub async fn run(
    context: MirrorContext,
    filter: Option<NameFilter>,
    interval: Duration,
    (mut wanted, mut switches): (mpsc::Receiver<Wanted>, mpsc::Receiver<SwitchRound>),
) {
    let stop = context.stop.clone();
    let mut job = OffsetCopy {
        context,
        filter,
        ours: OurOffsets::new(),
        same_logs: SameLogs::default(),
        seen: SeenCommits::default(),
        idle: IdleGroups::default(),
        inherited: BTreeMap::new(),
        started_at: Instant::now(),
        swept_at: Instant::now(),
        shares: BTreeSet::new(),
        logged_others: false,
    };
    // Not `repeat`: the end of the mirror must not cancel a last round, because its stop would take
    // that for the end of the round.
    let mut next = Instant::now();
    loop {
        let round = async {
            job.wait(next).await;
            job.round(&Scope::All).await;
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            // Cancel the current round. The next one does what is left.
            Some(first) = wanted.recv() => {
                let mut waiting = waiting(first, &mut wanted).await;
                let topics = waiting.iter().map(|(topic, _)| Arc::clone(topic)).collect();
                let scope = Scope::Stopped(topics);
                tokio::select! {
                    biased;
                    // Nobody waits any more: other clients may write to the topics now, and may
                    // commit their own offsets.
                    _ = join_all(waiting.iter_mut().map(|(_, done)| done.closed())) => {}
                    () = job.last_round(&scope) => {}
                }
                job.seen.retain(&job.copies(&Scope::All));
                for (topic, done) in waiting {
                    job.same_logs.retain(|name| name.topic != topic);
                    // The waiter may be gone.
                    done.send(()).ok();
                }
            }
            Some((topics, mut done)) = switches.recv() => {
                let outcome = tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    () = done.closed() => continue,
                    outcome = Box::pin(job.switch_round(topics)) => outcome,
                };
                // The switch may have given up.
                done.send(outcome).ok();
            }
            () = round => next = Instant::now() + interval,
        }
    }
}

/// The partitions that a round syncs.
enum Scope {
    /// All partitions that are mirrored.
    All,
    /// The stopped partitions of these topics, before other clients may write to the topics.
    Stopped(BTreeSet<Arc<str>>),
    /// The mirrored partitions of these topics, before their switch stops them.
    Switching(BTreeSet<Arc<str>>),
}

/// The number of offsets that a group would read again if the source died now.
fn repeats(source: &Offsets, here: &Offsets, logs: &Logs) -> i64 {
    let counts = source.iter().filter_map(|(name, committed)| {
        let known = here.get(name)?;
        let log = logs.get(name)?;
        Some(repeated(committed.offset, known.offset, *log.end()))
    });
    counts.fold(0, i64::saturating_add)
}

struct OffsetCopy {
    context: MirrorContext,
    /// `None` if no offsets are copied.
    filter: Option<NameFilter>,
    ours: OurOffsets,
    same_logs: SameLogs,
    seen: SeenCommits,
    idle: IdleGroups,
    /// The topics with inherited commits, as this job saw them last.
    inherited: BTreeMap<Arc<str>, Ends>,
    started_at: Instant,
    swept_at: Instant,
    /// The source's share groups, as the last round found them.
    shares: BTreeSet<Arc<str>>,
    logged_others: bool,
}

impl OffsetCopy {
    /// Waits until the next round is due, or until a topic has new inherited commits: its groups
    /// must go back at once.
    async fn wait(&mut self, until: Instant) {
        let MirrorContext { mirror, states, .. } = &self.context;
        let mut changes = states.model().watch();
        let mut loaded = states.watch_loaded();
        loop {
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
                return;
            }
            tokio::select! {
                biased;
                () = sleep_until(until) => return,
                Ok(()) = changes.changed() => {}
                Ok(()) = loaded.changed() => {}
            }
        }
    }

    /// No later round repairs the last round of a topic, so it is repeated after a retriable error.
    /// True if all commits have arrived.
    async fn copy_last_commits(&mut self, scope: &Scope) -> bool {
        let mut unreached = 0_u32;
        while unreached < LAST_ROUND_TRIES && !self.is_source_silent(unreached > 0).await {
            match self.round(scope).await {
                Some(Err(RoundError::Passing(_))) => {}
                Some(Err(RoundError::Unreached(_))) => unreached = unreached.saturating_add(1),
                Some(Ok(())) | None => return self.context.source_contact.view().reachable,
                Some(Err(RoundError::Failed(_) | RoundError::Said(_))) => return false,
            }
            sleep(LAST_ROUND_PAUSE).await;
        }
        false
    }

    /// Copies the last commits of stopped topics if the source responds, and leaves no copied group
    /// outside of their logs.
    async fn last_round(&mut self, scope: &Scope) {
        let is_copied = timeout(LAST_ROUND, self.copy_last_commits(scope)).await == Ok(true);
        let copies = self.copies(scope);
        if !is_copied && let Some(first) = copies.keys().next() {
            warn!(
                mirror = %self.context.mirror, topic = %first.topic, partitions = copies.len(),
                "the stop cannot copy the last group offsets, so groups continue at the offsets of an earlier round. A group that began \
                 to read a topic after that round has no offset here: start it with auto.offset.reset=earliest"
            );
        }
        loop {
            match Box::pin(invalid_commits::repair(
                &self.context,
                &copies,
                &self.shares,
                is_copied,
            ))
            .await
            {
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
        let seen = contact.view();
        let limit = match seen.since_last_answer {
            _ if has_failed || seen.error.is_some() => GROUPS_WAIT,
            Some(since) if since < LAST_ROUND => return false,
            Some(_) => GROUPS_WAIT,
            // A process that has just started has no connection yet.
            None => LAST_ROUND
                .saturating_sub(self.started_at.elapsed())
                .max(GROUPS_WAIT),
        };
        let request = async || {
            self.context
                .source
                .refresh(Topics::Named(Vec::new()))
                .await
                .is_ok()
        };
        // A single lost connection proves nothing.
        let responses =
            timeout(limit, async { request().await || request().await }).await == Ok(true);
        if responses {
            contact.answered();
        }
        !responses
    }

    /// Returns the outcome, or `None` if there was nothing to do.
    async fn round(&mut self, scope: &Scope) -> Option<Result<(), RoundError>> {
        if !self.context.states.coordinates(&self.context.mirror) {
            self.ours = OurOffsets::new();
            self.same_logs = SameLogs::default();
            self.idle = IdleGroups::default();
            self.context.jobs.rest(JobName::Groups);
            self.context.jobs.show_repeats(None);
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
        self.report(&stats, begun);
        Some(stats.outcome())
    }

    /// Returns false if there was nothing to do.
    async fn sync(&mut self, scope: &Scope, stats: &mut RoundStats) -> Result<bool, Unavailable> {
        let mut records = Recorded::read(&self.context).await?;
        // Before groups are moved back: the new record of a group can equal its record from before
        // the truncation.
        self.ours.forget_outdated(&records.all);
        let took_over = inherited::take_over(&self.context, &mut records, stats).await?;
        let copies = self.copies(scope);
        if matches!(scope, Scope::All) {
            self.same_logs.retain(|name| copies.contains_key(name));
            self.seen.retain(&copies);
            self.sweep(&mut records).await?;
        }
        // The source's contact reports an unreachable source.
        let is_reachable = self.context.source_contact.view().reachable;
        if self.filter.is_none() || copies.is_empty() || !is_reachable {
            stats.deferred =
                Some("the source is unreachable, or no partition is MIRRORING".to_owned());
            return Ok(took_over);
        }
        let mut found = self.read_source(&copies, stats).await;
        let follows_deletions =
            stats.failed == 0 && self.context.states.pairing(&self.context.mirror).is_some();
        if follows_deletions
            && !Box::pin(
                self.seen
                    .follow(&self.context, &copies, &found, &records.all),
            )
            .await
        {
            stats.deferred = Some("the commits of a deleted group are not removed yet".to_owned());
        }
        if took_over || !matches!(scope, Scope::All) {
            self.idle = IdleGroups::default();
        }
        self.idle.leave_out(&mut found);
        let groups: Vec<Arc<str>> = found.keys().cloned().collect();
        let here = read::read_destination(&self.context, &groups, &self.shares, stats).await;
        self.ours.load(&records.all, &found, &here);
        let mut pending = self.ours.differing(&found, &here);
        for (group, offsets) in found
            .into_iter()
            .filter(|(group, _)| !pending.contains_key(group))
        {
            let is_equal = |here: &Here| {
                offsets
                    .iter()
                    .all(|(name, one)| here.offsets.get(name) == Some(one))
            };
            if here.get(&group).is_some_and(is_equal) {
                self.idle.found_equal(&group, &offsets);
            }
        }
        if !pending.is_empty() {
            self.retain_mirrored(&mut pending, stats).await;
        }
        let mut commits = self.wanted(scope, pending, &here, stats).await;
        self.leave_active(&mut commits, &here, stats).await;
        let none = Offsets::new();
        let changes = here.iter().flat_map(|(group, here)| {
            let commits = commits.get(group).unwrap_or(&none);
            self.ours.intend(group, &here.offsets, commits)
        });
        records.write(changes.collect()).await?;
        // Topics may have been stopped or paused meanwhile: commit nothing for them.
        let still = if commits.is_empty() {
            Copies::new()
        } else {
            self.copies(scope)
        };
        for offsets in commits.values_mut() {
            offsets.retain(|name, _| still.get(name) == copies.get(name));
        }
        let context = &self.context;
        let shares = &self.shares;
        commit(context, commits, &here, shares, &mut self.ours, stats).await;
        if matches!(scope, Scope::All) && stats.failed == 0 {
            self.context.jobs.show_repeats(Some(stats.repeats));
        }
        Ok(true)
    }

    /// Removes the records of stopped topics, and now and then the records of groups that the
    /// destination has forgotten.
    async fn sweep(&mut self, records: &mut Recorded) -> Result<(), Unavailable> {
        let mut existing = None;
        if self.swept_at.elapsed() >= SWEEP_INTERVAL && !records.all.is_empty() {
            self.swept_at = Instant::now();
            let brokers = self.context.destination.leaders();
            let listed = self.list_destination(brokers.brokers.keys().copied()).await;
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
        let old = all_commits(&records.all).filter(|(topic, group, own)| {
            own.limits.is_empty() && (is_gone(group) || given_back.contains_key(*topic))
        });
        let removals = old.map(|(topic, group, _)| (commits_key(topic, group), None));
        records.write(removals.collect()).await
    }

    /// For each of these brokers of the destination: its groups, and whether they have members.
    async fn list_destination(
        &self,
        brokers: impl Iterator<Item = BrokerId>,
    ) -> Vec<Result<BTreeMap<Arc<str>, bool>, GroupCallError>> {
        let requested = brokers.map(|broker| async move {
            let connection = self
                .context
                .destination
                .broker(broker, Lane::Groups)
                .await?;
            let listed = list_groups(&connection, self.context.request_timeout).await?;
            let groups = listed.iter();
            Ok(groups
                .map(|group| (group.group_id.as_str().into(), has_members(group)))
                .collect())
        });
        join_all(requested).await
    }

    fn copies(&self, scope: &Scope) -> Copies {
        let model = self.context.states.model();
        let mirror = &self.context.mirror;
        let topics = model.pick_topics(mirror, |topic| {
            Some((topic.desired, topic.destination_topic_id))
        });
        let is_meant = |name: &TopicPartition, value: &PartitionValue| {
            let flows = match value.state {
                PartitionState::Mirroring | PartitionState::EpochFencing => true,
                // A bulk fill copies records in this state.
                PartitionState::LogTruncation => value.fill_stage.needs_cleaner(),
                _ => false,
            };
            match scope {
                Scope::All => {
                    flows
                        && topics
                            .get(&name.topic)
                            .is_none_or(|(desired, _)| *desired == DesiredState::Mirroring)
                }
                Scope::Switching(switched) => flows && switched.contains(&name.topic),
                Scope::Stopped(topics) => {
                    topics.contains(&name.topic) && value.state == PartitionState::Stopped
                }
            }
        };
        let all = model.partitions_of(mirror).into_iter();
        all.filter(|(key, value)| is_meant(&key.partition, value))
            .map(|(key, _)| {
                let topic = topics.get(&key.partition.topic);
                let topic_id = topic.map(|(_, topic_id)| *topic_id);
                (key.partition, topic_id.unwrap_or_default())
            })
            .collect()
    }

    /// The offsets that the source's groups have committed for these partitions.
    async fn read_source(
        &mut self,
        copies: &Copies,
        stats: &mut RoundStats,
    ) -> BTreeMap<Arc<str>, Offsets> {
        let wanted =
            |group: &str| (self.filter.as_ref()).is_some_and(|filter| filter.matches(group));
        let responses = read_all(&self.context.source, wanted, self.context.request_timeout).await;
        self.shares.clear();
        let copied: HashSet<_> = copies.keys().collect();
        let mut found: BTreeMap<Arc<str>, Offsets> = BTreeMap::new();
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
                match offsets {
                    Ok(mut offsets) => {
                        // A group without finished commits may be about to commit in these topics.
                        let is_new = offsets.is_empty();
                        offsets.retain(|name, _| copied.contains(name));
                        if (is_new || !offsets.is_empty()) && response.open.contains(&group) {
                            let group = in_prose(&group);
                            stats.deferred =
                                Some(format!("group {group} has a commit in an open transaction"));
                        }
                        // Skip a group that reads none of these topics.
                        if !offsets.is_empty() {
                            found.insert(group, offsets);
                        }
                    }
                    Err(code) => {
                        let what = format!("group {} at the source", in_prose(&group));
                        stats.of_group(&self.context.source, &group, &what, code);
                    }
                }
            }
        }
        stats.groups = found.len();
        found
    }

    /// Drops offsets of a topic that was replaced: at either cluster, another topic may have its
    /// name by now. Drops all offsets if a cluster does not respond.
    async fn retain_mirrored(
        &self,
        pending: &mut BTreeMap<Arc<str>, Offsets>,
        stats: &mut RoundStats,
    ) {
        let known = self.context.states.model().topics(&self.context.mirror);
        let names = pending.values().flat_map(BTreeMap::keys);
        let requested = names.map(|name| {
            let topic = known.get(&name.topic);
            let ids = topic.map(|topic| (topic.source_topic_id, topic.destination_topic_id));
            (Arc::clone(&name.topic), ids.unwrap_or_default())
        });
        let same = unchanged(
            &self.context.source,
            &self.context.destination,
            &requested.collect(),
        )
        .await;
        let same = same.unwrap_or_else(|error| {
            stats.without_response("topics of both clusters", &error);
            BTreeSet::new()
        });
        pending.retain(|_, offsets| {
            offsets.retain(|name, _| same.contains(&name.topic));
            !offsets.is_empty()
        });
    }

    /// The offset at which a partition was stopped. Later offsets of the two logs mean different
    /// records.
    fn stopped_at(&self, scope: &Scope, name: &TopicPartition) -> Option<i64> {
        if !matches!(scope, Scope::Stopped(_)) {
            return None;
        }
        let key = MirrorPartition::new(&self.context.mirror, &name.topic, name.partition);
        let stop = self.context.states.model().last_mirror(&key)?;
        Some(stop.last_mirror_offset).filter(|offset| *offset >= 0)
    }

    /// The commits of a round, by group.
    async fn wanted(
        &mut self,
        scope: &Scope,
        pending: BTreeMap<Arc<str>, Offsets>,
        here: &BTreeMap<Arc<str>, Here>,
        stats: &mut RoundStats,
    ) -> BTreeMap<Arc<str>, Offsets> {
        let names: BTreeSet<&TopicPartition> = pending.values().flat_map(BTreeMap::keys).collect();
        let limit = self.context.request_timeout;
        let (mut logs, silent) =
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
        // The clients of a stopped topic can have written and read records already.
        let mut of_clients = Logs::new();
        for (name, log) in &mut logs {
            if let Some(end) = self.stopped_at(scope, name).filter(|end| end < log.end()) {
                of_clients.insert(name.clone(), end.saturating_add(1)..=*log.end());
                *log = *log.start()..=end.max(*log.start());
            }
        }
        let mut commits = BTreeMap::new();
        let mut changed = Logs::new();
        let offset_here =
            |group: &str, name: &TopicPartition| Some(here.get(group)?.offsets.get(name)?.offset);
        for (group, mut offsets) in pending {
            let Some(here) = here.get(&group) else {
                continue;
            };
            offsets.retain(|name, _| {
                let found = of_clients.get(name).zip(offset_here(&group, name));
                found.is_none_or(|(log, offset)| !log.contains(&offset))
            });
            let (wanted, ahead) = self.ours.wanted(&group, &offsets, &here.offsets, &logs);
            stats.ahead += ahead;
            stats.repeats = (stats.repeats).saturating_add(repeats(&offsets, &here.offsets, &logs));
            for (name, commit) in &wanted {
                if offset_here(&group, name) != Some(commit.offset) {
                    changed.extend(logs.get(name).map(|log| (name.clone(), log.clone())));
                }
            }
            commits.insert(group, wanted);
        }
        let mismatches = self.same_logs.mismatches(&self.context, changed).await;
        commits.retain(|group, offsets| {
            offsets.retain(|name, commit| match mismatches.get(name) {
                None => true,
                // Without any commit the group would go to the end of the log.
                Some(Mismatch::Differs) => {
                    *commit =
                        invalid_commits::commit_of(logs.get(name).map_or(0, |log| *log.start()));
                    offset_here(group, name).is_none()
                }
                Some(Mismatch::Unknown) => {
                    let rises = offset_here(group, name).is_some_and(|at| at < commit.offset);
                    if rises {
                        let message = format!(
                            "{name}: the last record of the copy cannot be read at both clusters"
                        );
                        stats.failed(message, true);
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
    async fn leave_active(
        &self,
        commits: &mut BTreeMap<Arc<str>, Offsets>,
        here: &BTreeMap<Arc<str>, Here>,
        stats: &mut RoundStats,
    ) {
        let brokers = commits.keys().filter_map(|group| here.get(group));
        let brokers: BTreeSet<BrokerId> = brokers.map(|here| here.coordinator).collect();
        let listed = self.list_destination(brokers.into_iter()).await;
        for (group, has_members) in listed.into_iter().flatten().flatten() {
            if has_members && let Some(offsets) = commits.remove(&group) {
                stats.has_members(&group, &offsets, here.get(&group));
            }
        }
    }

    fn report(&mut self, stats: &RoundStats, begun: Instant) {
        let mirror = &self.context.mirror;
        debug!(
            %mirror, groups = stats.groups, committed = stats.committed, active = stats.active, ahead = stats.ahead,
            unstable = stats.unstable, failed = stats.failed, took = ?begun.elapsed(), "group offsets synced"
        );
        if stats.others > 0 && !self.logged_others {
            self.logged_others = true;
            info!(
                %mirror, groups = stats.others,
                "truemirror does not copy the offsets of groups that are not consumer groups, share groups or streams groups"
            );
        }
        let metrics = &self.context.metrics;
        let of_mirror: [&str; 1] = [mirror];
        metrics
            .groups
            .with_label_values(&of_mirror)
            .set(i64::try_from(stats.groups).unwrap_or(i64::MAX));
        metrics
            .group_offsets_committed
            .with_label_values(&of_mirror)
            .inc_by(stats.committed);
        for (reason, count) in [
            ("active", stats.active),
            ("unstable", stats.unstable),
            ("ahead", stats.ahead),
        ] {
            metrics
                .group_offsets_skipped
                .with_label_values(&[mirror, reason])
                .inc_by(count);
        }
        (self.context.jobs).ended(JobName::Groups, begun, stats.outcome());
    }
}
