//! One round of consumer offset sync. It reads the committed offsets on both clusters, lets
//! `choice` pick the ones to commit, lists them in state records, and then commits them on the
//! destination. A `Scope` says which groups and topics the round covers. Retrying a failed round is
//! up to the caller.

mod source_offsets;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::OptionFuture;
use tokio::time::{Instant, sleep_until};
use tracing::{debug, info};
use truemirror_config::Groups;
use truemirror_coordinator::Unavailable;
use truemirror_domain::state_topic::group_records::{
    GroupKey, OffsetsByPartition, all_recorded_offsets, group_offsets_key,
};
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::status::JobName;
use truemirror_kafka::consumer_groups::commit_lanes::CommitLanes;
use truemirror_kafka::consumer_groups::listing::GroupListing;

use super::carry::Carrier;
use super::choice::OffsetChoice;
use super::commit::commit;
use super::commit_wait::CommitWait;
use super::deleted::SeenOffsets;
use super::idle::IdleGroups;
use super::kept_offsets::KeptOffsets;
use super::offsets::{
    Copies, DestinationGroup, Offsets, OffsetsByGroup, OurOffsets, has_higher_offset,
};
use super::records::RoundRecords;
use super::same_logs::SameLogs;
use super::scope::Scope;
use super::stats::RoundStats;
use super::switch_rounds::SwitchRound;
use super::switch_starts::LogStarts;
use super::{inherited, read};
use crate::jobs::RoundError;
use crate::jobs::context::MirrorContext;
use crate::jobs::reads::SyncedGroups;
use crate::jobs::source_topics::{topic_ids, unchanged};

/// The time between two searches for state records of groups that the destination no longer has.
const SWEEP_INTERVAL: Duration = Duration::from_secs(3_600);

/// The job that copies the committed offsets of one mirror.
pub(super) struct OffsetCopy {
    pub(super) context: MirrorContext,
    settings: Groups,
    pub(super) commit_wait: CommitWait,
    /// The offsets on the destination that truemirror committed itself.
    ours: OurOffsets,
    same_logs: SameLogs,
    seen: SeenOffsets,
    idle: IdleGroups,
    kept_offsets: KeptOffsets,
    /// Syncs offsets from mirrored topics back to their originals, when both clusters are active.
    carrier: Carrier,
    /// The topics whose consumer offsets predate this period of mirroring, so that groups may need
    /// rewinding, as this job last saw them.
    inherited: BTreeMap<Arc<str>, OffsetsByPartition>,
    swept_at: Instant,
    /// The source's share groups, as the last round found them.
    pub(super) shares: BTreeSet<Arc<str>>,
    /// The source's groups from the last round that could read all of them; `None` before the first
    /// such round.
    listed_groups: Option<BTreeSet<Arc<str>>>,
    /// How many rounds in a row could not read all of the source's groups. It starts over after a
    /// round that has waited for the full request timeout.
    short_waits: u32,
    /// See [`RoundStats::has_unsynced_offsets`]. The age of those offsets is unknown.
    has_unsynced_offsets: bool,
    /// True once it has been logged that some groups are of a kind that is not synced.
    logged_others: bool,
}

impl OffsetCopy {
    pub(super) fn new(context: MirrorContext, settings: Groups) -> Self {
        Self {
            context,
            commit_wait: CommitWait::new(&settings),
            settings,
            ours: OurOffsets::new(),
            same_logs: SameLogs::default(),
            seen: SeenOffsets::default(),
            idle: IdleGroups::default(),
            kept_offsets: KeptOffsets::default(),
            carrier: Carrier::new(),
            inherited: BTreeMap::new(),
            swept_at: Instant::now(),
            shares: BTreeSet::new(),
            listed_groups: None,
            short_waits: 0,
            has_unsynced_offsets: false,
            logged_others: false,
        }
    }

    /// Waits until the next round is due, and returns its scope. The round for all groups is due at
    /// `all_at`. Returns early if a topic is newly marked as `Inherited`: its consumer offsets
    /// predate this period of mirroring, and its groups must be rewound immediately.
    pub(super) async fn wait(&mut self, all_at: Instant) -> Scope {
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

    /// Forgets the partitions that are no longer mirrored, after their final offset sync. If they
    /// are mirrored again, tracking starts from scratch.
    pub(super) fn forget_stopped(&mut self) {
        let copies = Scope::All.copies(&self.context);
        self.seen.retain(&copies);
        self.same_logs.retain(|name| copies.contains_key(name));
    }

    /// Runs a round for the topics of a planned switch.
    pub(super) async fn switch_round(
        &mut self,
        topics: BTreeSet<Arc<str>>,
    ) -> Result<SwitchRound, RoundError> {
        let scope = Scope::Switching(topics);
        let mut stats = RoundStats::default();
        if let Err(reason) = self.sync(&scope, &mut stats).await {
            return Err(RoundError::Retriable(reason.to_string()));
        }

        stats.outcome_of_switch()?;
        Ok(SwitchRound {
            deferred: stats.deferred,
            may_skip: stats.may_skip,
            warning: stats.warning,
        })
    }

    /// Runs one round. Returns its outcome, or `None` if there was nothing to do.
    pub(super) async fn round(&mut self, scope: &Scope) -> Option<Result<(), RoundError>> {
        if !self.context.states.coordinates(&self.context.mirror) {
            self.ours = OurOffsets::new();
            self.same_logs = SameLogs::default();
            self.listed_groups = None;
            self.idle = IdleGroups::default();
            self.commit_wait = CommitWait::new(&self.settings);
            self.context.jobs.rest(JobName::Groups);
            self.context.jobs.show_repeats(None);
            self.context.jobs.show_commit_age(None);

            // The error is retriable, because this can be temporary. The coordinating process also
            // gets here while it reloads the state topic after a lost response, and afterwards
            // continues to stop its topics.
            let reason = "this process does not coordinate the mirror now";
            return Some(Err(RoundError::Retriable(reason.to_owned())));
        }

        let begun = Instant::now();
        let mut stats = RoundStats::default();
        match self.sync(scope, &mut stats).await {
            Ok(false) => return None,
            Ok(true) => {}
            Err(reason) => stats.without_response("records of groups in the state topic", &reason),
        }

        self.count_committed_offsets(&stats);
        // A round for only the busy groups is not reported, because its success must not hide the
        // error of another group.
        if !matches!(scope, Scope::Busy(_)) {
            self.report(&stats, begun);
        }
        Some(stats.outcome())
    }

    /// Does the work of a round. Returns false if there was nothing to do.
    async fn sync(&mut self, scope: &Scope, stats: &mut RoundStats) -> Result<bool, Unavailable> {
        self.commit_wait.begin_round();
        let mut records = RoundRecords::read(&self.context).await?;
        // This must happen before groups are rewound. A rewind can write the same state record that
        // the group had before the truncation, and the outdated tracking would then go unnoticed.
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
            Box::pin(self.kept_offsets.renew(&self.context, &self.settings)).await;
        }

        // An unreachable source is already reported through `source_contact`.
        let is_reachable = self.context.source_contact.view().reachable;
        // Until the state topic has been read completely, partitions that an offset must wait for
        // may be unknown, so a periodic round syncs nothing. The rounds of a switch or failover
        // cannot wait for that.
        let knows_copies = !is_periodic || self.context.states.model().is_loaded();
        let has_copies = self.settings.sync && knows_copies && !copies.is_empty();
        if !has_copies || !is_reachable {
            if is_periodic && !has_copies {
                self.context.jobs.show_commit_age(None);
                if !took_over {
                    self.context.jobs.clear_error(JobName::Groups);
                }
            }
            if is_reachable {
                self.follow_marks(scope, stats).await?;
            }
            stats.deferred =
                Some("the source is unreachable, or no partition is MIRRORING".to_owned());
            return Ok(took_over);
        }

        let context = self.context.clone();
        let is_switching = matches!(scope, Scope::Switching(_));
        let (mut at_source, log_starts) = tokio::join!(
            self.read_source(scope, &copies, &records, stats),
            OptionFuture::from(is_switching.then(|| Box::pin(LogStarts::read(&context, &copies))))
        );
        if asks_all_groups {
            inherited::leave_to_offset_sync(&self.context, &mut records, &at_source).await?;
            self.follow_deletions(&copies, &at_source, &records, stats)
                .await;
        }

        if let Some(log_starts) = log_starts {
            log_starts.compare(&copies, stats);
            stats.warning = log_starts.raise(&context, &mut at_source);
        }
        if took_over {
            self.idle = IdleGroups::default();
        }
        self.idle.leave_out_of(scope, &mut at_source);
        self.sync_offsets(scope, &copies, at_source, &mut records, stats)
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
            self.context.jobs.last_reads().synced_groups(SyncedGroups {
                topics: Arc::new(copies.into_keys().map(|name| name.topic).collect()),
                other_inputs: std::mem::take(&mut stats.other_inputs),
            });
        }
        self.commit_wait.end_round(scope, stats);
        if is_periodic {
            self.has_unsynced_offsets = stats.has_unsynced_offsets;
            let unequal = (stats.failed == 0).then(|| std::mem::take(&mut stats.unequal));
            self.context
                .jobs
                .last_reads()
                .compared_groups(unequal, stats.active + stats.ahead);
        }
        let age = self.commit_wait.age();
        let known_age = if self.has_unsynced_offsets { None } else { age };
        self.context.jobs.show_commit_age(known_age);
        Ok(true)
    }

    /// Runs a round with nothing to commit. The state topic lists the lagging topics that offsets
    /// have stopped waiting for, and this removes those that have caught up.
    async fn follow_marks(
        &mut self,
        scope: &Scope,
        stats: &mut RoundStats,
    ) -> Result<(), Unavailable> {
        let no_offsets = OffsetsByGroup::new();
        self.commit_wait
            .update(&self.context, scope, &no_offsets, &BTreeMap::new(), stats)
            .await;
        self.commit_wait.forget_unseen(scope);
        self.commit_wait.record(&self.context).await
    }

    /// Compares the offsets in `at_source` with those on the destination, and commits the ones that
    /// need not wait.
    #[truemirror_host::boxed]
    async fn sync_offsets(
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
        if let Scope::Switching(topics) = scope {
            self.ours.settle(topics);
            stats.may_skip |= has_higher_offset(&at_source, &at_destination);
        }

        let mut pending = self.ours.differing(&at_source, &at_destination);
        self.leave_out_staying_groups(&mut pending, &at_destination);
        stats.unequal = self.note_idle_groups(at_source, &pending, &at_destination);

        if !pending.is_empty() {
            self.retain_mirrored(&mut pending, stats).await;
        }
        let choice = OffsetChoice {
            context: &self.context,
            scope,
            at_destination: &at_destination,
            ours: &self.ours,
            same_logs: &mut self.same_logs,
            commit_wait: &mut self.commit_wait,
        };
        let mut consumer_offsets = choice.consumer_offsets(pending, stats).await;

        self.commit_wait.record(&self.context).await?;
        self.record_intentions(&consumer_offsets, &at_destination, records)
            .await?;
        self.retain_in_scope(&mut consumer_offsets, scope, copies);

        // Only the round of a planned switch uses several connections. Any other round can be
        // cancelled, and later reads must still see the offsets that it committed. That holds only
        // if commits and reads share one connection.
        let lanes = match scope {
            Scope::Switching(_) => CommitLanes::for_burst(consumer_offsets.len()),
            Scope::All | Scope::Busy(_) | Scope::Stopped(_) => CommitLanes::SHARED,
        };
        commit(
            &self.context,
            consumer_offsets,
            lanes,
            &at_destination,
            &self.shares,
            &mut self.ours,
            stats,
        )
        .await;
        Ok(())
    }

    /// Drops the offsets of groups that have not moved with their topic. After a planned switch,
    /// such a group keeps consuming the topic on what is now the destination. Its offset on the
    /// source is only the one that the switch copied there, and must not replace its progress
    /// since.
    fn leave_out_staying_groups(
        &self,
        pending: &mut OffsetsByGroup,
        at_destination: &BTreeMap<Arc<str>, DestinationGroup>,
    ) {
        let pairing = self
            .context
            .states
            .pairing(&self.context.mirror)
            .filter(|_| !pending.is_empty());
        let Some(pair) = pairing
            .as_deref()
            .and_then(|pairing| pairing.records().migrating_pair())
        else {
            return;
        };

        pending.retain(|group, offsets| {
            offsets.retain(|name, committed| {
                let current = at_destination
                    .get(group)
                    .and_then(|own| own.offsets.get(name));

                // If truemirror itself has rewound the group below the source's offset, after
                // removing diverged records, the group has no progress to protect. It had consumed
                // the records up to the source's offset before the switch.
                let has_progress = current.is_some_and(|current| {
                    current.offset >= committed.offset
                        || !self.ours.has_committed(group, name, current.offset)
                });
                !(has_progress && pair.has_copied(group, name, committed.offset))
            });
            !offsets.is_empty()
        });
    }

    /// Deletes synced offsets that have disappeared from the source. It does nothing
    /// after a failed request, because `at_source` is then incomplete, and
    /// a missing offset proves nothing.
    async fn follow_deletions(
        &mut self,
        copies: &Copies,
        at_source: &OffsetsByGroup,
        records: &RoundRecords,
        stats: &mut RoundStats,
    ) {
        if stats.failed > 0 {
            return;
        }

        self.seen
            .recall(&self.context, &records.all, &self.settings.filter);
        let removal = self
            .seen
            .follow(&self.context, copies, at_source, &records.all);
        if !Box::pin(removal).await {
            stats.deferred =
                Some("the offsets of a deleted group have not been removed yet".to_owned());
        }
    }

    /// Remembers the groups whose offsets are in sync, so that later rounds skip them. Returns the
    /// other groups.
    fn note_idle_groups(
        &mut self,
        at_source: OffsetsByGroup,
        pending: &OffsetsByGroup,
        at_destination: &BTreeMap<Arc<str>, DestinationGroup>,
    ) -> BTreeSet<Arc<str>> {
        let mut unequal = BTreeSet::new();
        for (group, offsets) in at_source {
            let is_equal = |at_destination: &DestinationGroup| {
                offsets
                    .iter()
                    .all(|(name, committed)| at_destination.offsets.get(name) == Some(committed))
            };
            if !pending.contains_key(&group) && at_destination.get(&group).is_some_and(is_equal) {
                self.idle.found_equal(&group, &offsets);
            } else {
                unequal.insert(group);
            }
        }
        unequal
    }

    /// Writes to the state topic which offsets truemirror is about to commit.
    async fn record_intentions(
        &mut self,
        consumer_offsets: &OffsetsByGroup,
        at_destination: &BTreeMap<Arc<str>, DestinationGroup>,
        records: &mut RoundRecords,
    ) -> Result<(), Unavailable> {
        let no_offsets = Offsets::new();
        let changes = at_destination.iter().flat_map(|(group, at_destination)| {
            let consumer_offsets = consumer_offsets.get(group).unwrap_or(&no_offsets);
            self.ours
                .intend(group, &at_destination.offsets, consumer_offsets)
        });
        records.write(changes.collect()).await
    }

    /// Drops the offsets of topics that were stopped or paused during the round.
    fn retain_in_scope(
        &self,
        consumer_offsets: &mut OffsetsByGroup,
        scope: &Scope,
        copies_at_start: &Copies,
    ) {
        if consumer_offsets.is_empty() {
            return;
        }

        let copies = scope.copies(&self.context);
        for offsets in consumer_offsets.values_mut() {
            offsets.retain(|name, _| copies.get(name) == copies_at_start.get(name));
        }
    }

    /// Removes the state records of topics that are no longer mirrored. Once per `SWEEP_INTERVAL`,
    /// also removes those of groups that the destination no longer has.
    async fn sweep(&mut self, records: &mut RoundRecords) -> Result<(), Unavailable> {
        let mut existing = None;
        if self.swept_at.elapsed() >= SWEEP_INTERVAL && !records.all.is_empty() {
            self.swept_at = Instant::now();
            existing = self.existing_groups(&records.groups()).await;
        }
        let is_gone = |group: &Arc<str>| {
            existing
                .as_ref()
                .is_some_and(|existing| !existing.contains(group))
        };

        let mut given_back = self
            .context
            .pick(|topic| inherited::is_given_back(topic).then_some(()));

        // Keep the state records of topics that a planned switch has moved. A later switch may
        // bring over a group's further progress, and it overwrites only offsets that these records
        // list as truemirror's.
        let switched = self.context.noted_topics(NoteKind::Switched);
        given_back.retain(|topic, ()| !switched.contains(topic));

        // A state record with `limits` stays, because its group must still be rewound to them.
        let outdated = all_recorded_offsets(&records.all).filter(|(topic, group, own)| {
            own.limits.is_empty() && (is_gone(group) || given_back.contains_key(*topic))
        });
        let removals = outdated.map(|(topic, group, _)| (group_offsets_key(topic, group), None));
        records.write(removals.collect()).await
    }

    /// Returns those of `groups` that the destination has, or `None` unless all of its group
    /// coordinators respond.
    async fn existing_groups(&self, groups: &BTreeSet<Arc<str>>) -> Option<BTreeSet<Arc<str>>> {
        let is_wanted = |group: &str| groups.contains(group);
        let limit = self.context.request_timeout;
        let listing =
            GroupListing::read(&self.context.destination, &is_wanted, groups, limit).await;

        let listed = listing.complete().ok()?.offsets.into_iter();
        Some(listed.map(|(group, _)| group).collect())
    }

    /// Drops the offsets of topics that were recreated on either cluster. The offsets were read by
    /// name, so they may belong to a different topic. Drops all offsets if a cluster does not
    /// respond.
    async fn retain_mirrored(&self, pending: &mut OffsetsByGroup, stats: &mut RoundStats) {
        let context = &self.context;
        let records = context.records();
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

    fn count_committed_offsets(&self, stats: &RoundStats) {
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
                "truemirror syncs offsets only for consumer groups, share groups and streams groups"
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
