//! The async methods that read and change a mirror's records in the state topic. They work only in
//! the mirror's coordinator, which is the only writer of those state records.
//!
//! Each method runs a function on the `Draft`, which is the current state plus the changes that are
//! not yet appended, and returns once those changes are written. The rules are in `Draft`; this
//! file only forwards to them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use truemirror_domain::access::acls::AclRule;
use truemirror_domain::access::quotas::QuotaValue;
use truemirror_domain::failback::planner::Standby;
use truemirror_domain::shard::{
    Command, EpochChange, FailoverFacts, FenceChange, Refusal, Selected, StopOptions,
    SwitchRefusal, UnmirroredChange,
};
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::beginning::Beginning;
use truemirror_domain::state_topic::commands::Commands;
use truemirror_domain::state_topic::differences::NotedDifferences;
use truemirror_domain::state_topic::early_rescue::{EarlyRescue, EarlyRescues};
use truemirror_domain::state_topic::failover::FailoverResult;
use truemirror_domain::state_topic::finished::Finished;
use truemirror_domain::state_topic::group_records::{
    GroupKey, GroupRecords, GroupValue, OffsetsByPartition,
};
use truemirror_domain::state_topic::late_start::{LateStart, Start};
use truemirror_domain::state_topic::log_offsets::LogOffsets;
use truemirror_domain::state_topic::notes::{Note, NoteKind, kinds};
use truemirror_domain::state_topic::permit::RepairPermit;
use truemirror_domain::state_topic::retention::Retention;
use truemirror_domain::state_topic::selection::SelectionNote;
use truemirror_domain::state_topic::source_watch::SourceWatch;
use truemirror_domain::state_topic::switch::{SwitchOptions, SwitchStep, SwitchValue};
use truemirror_domain::state_topic::unmirrored::{KeptCopy, Unmirrored};
use truemirror_domain::state_topic::values::{Addition, MirrorValue, TopicValue};
use truemirror_domain::topics::desired::{ConfigChange, Values};
use truemirror_domain::topics::fence::{FenceKind, Listing};
use truemirror_domain::topics::restoration::RecordedConfigs;
use truemirror_domain::topics::wipe::WipeChange;
use truemirror_domain::types::TopicId;

use super::handle::{Handle, Unavailable};

/// A topic whose configs must change temporarily, because truemirror is about to fill many of its
/// offsets in bulk.
#[derive(Debug)]
pub struct FillTopic {
    pub name: Arc<str>,
    pub destination_topic_id: TopicId,
    /// The configs that are currently set on the destination topic.
    pub own: Values,
}

/// Turns each function into an async method of [`Handle`]. The method takes the arguments after
/// `draft`, and runs the body in the task that writes the mirror's partition of the state topic. It
/// fails unless this process coordinates the mirror.
///
/// That task runs a body only while recent heartbeats show that the partition is still assigned to
/// this process, and it responds after its appends. So any response, even to a read, proves that
/// this process coordinated the mirror at that moment, and authorizes the caller to act.
macro_rules! decisions {
    ($(
        $(#[$doc:meta])*
        fn $name:ident(
            $draft:ident, $mirror:ident: $text:ty $(, $argument:ident: $kind:ty)*
        ) -> $result:ty $body:block
    )*) => {
        impl Handle {$(
            $(#[$doc])*
            pub async fn $name(
                &self, $mirror: $text $(, $argument: $kind)*
            ) -> Result<$result, Unavailable> {
                self.decide(&$mirror, move |$draft, $mirror| $body).await
            }
        )*}
    };
}

decisions! {
    /// Returns the ACLs that the mirror has recorded as its own.
    fn copied_acls_here(draft, mirror: Arc<str>) -> BTreeSet<AclRule> {
        draft.copied_acls(mirror)
    }

    /// Records ACLs as the mirror's before it creates them. See `Draft::own_acls`.
    fn own_acls(draft, mirror: Arc<str>, rules: Vec<AclRule>, time_ms: i64) -> Result<(), Refusal> {
        draft.own_acls(mirror, rules, time_ms)
    }

    /// Removes the state records that mark these ACLs as the mirror's.
    fn forget_acls(draft, mirror: Arc<str>, rules: Vec<AclRule>) -> () {
        draft.forget_acls(mirror, rules)
    }

    /// Writes the state record of a topic, before the mirror works on the topic.
    fn remember_topic(draft, mirror: Arc<str>, topic: Arc<str>, value: TopicValue) -> () {
        draft.remember_topic(mirror, &topic, value)
    }

    /// Records the ID of a destination topic, and whether truemirror is recreating it. See
    /// `Draft::mark_topic`.
    fn mark_topic(
        draft, mirror: Arc<str>, topic: Arc<str>, ids: BySide<TopicId>, recreating: bool
    ) -> bool {
        draft.mark_topic(mirror, &topic, ids.source, ids.destination, recreating)
    }

    /// Assigns a topic to the mirror, unless the mirror has already started on it.
    fn begin_topic(draft, mirror: Arc<str>, topic: Arc<str>) -> () {
        draft.begin_topic(mirror, &topic)
    }

    /// Removes the state record of a topic that does not belong to the mirror.
    fn forget_topic(draft, mirror: Arc<str>, topic: Arc<str>) -> () {
        draft.forget_topic(mirror, &topic)
    }

    /// Records, for each topic independently, the values that `stop` restores for overridden
    /// configs. The result says for each topic whether its overrides are in effect. See
    /// `Draft::renew_restored`.
    fn renew_restored(
        draft,
        mirror: Arc<str>,
        topics: Vec<(Arc<str>, Vec<ConfigChange>)>
    ) -> Vec<bool> {
        topics.into_iter()
            .map(|(topic, restored)| draft.renew_restored(mirror, &topic, restored))
            .collect()
    }

    /// Like `remember_within_turn`. If the state record is written, also notes the retention of the
    /// source topic.
    fn remember_with_retention(
        draft, mirror: &Arc<str>, topic: Arc<str>, seen: TopicValue, retention: Retention
    ) -> bool {
        let is_written = draft.remember_within_turn(mirror, &topic, seen);
        if is_written {
            draft.set_note(mirror, &topic, Note::SourceRetention(retention));
        }
        is_written
    }

    /// Updates the noted retention of these source topics. See `Draft::renew_source_retention`.
    fn renew_source_retention(draft, mirror: &Arc<str>, topics: Vec<(Arc<str>, Retention)>) -> () {
        for (topic, retention) in topics {
            draft.renew_source_retention(mirror, &topic, retention);
        }
    }

    /// Returns the config values to restore and the source's retention, for those of `topics` whose
    /// configs the mirror overrides.
    fn recorded_configs(
        draft, mirror: &Arc<str>, topics: Vec<Arc<str>>
    ) -> BTreeMap<Arc<str>, RecordedConfigs> {
        let recorded = topics.into_iter().filter_map(|topic| {
            let note = draft.note(&NoteKind::SourceRetention.of(mirror, &topic));
            let configs = RecordedConfigs {
                restored: draft.topic(mirror, &topic)?.restored_configs.clone(),
                source_retention: note.and_then(Note::value::<kinds::SourceRetention>).cloned(),
            };
            (!configs.restored.is_empty()).then_some((topic, configs))
        });
        recorded.collect()
    }

    /// Stops reporting the configs that a stop could not restore, where an operator has changed
    /// them since. See `Draft::end_changed_mismatches`.
    fn end_changed_mismatches(draft, mirror: &Arc<str>, topics: Vec<(Arc<str>, Values)>) -> () {
        for (topic, effective) in topics {
            draft.end_changed_mismatches(mirror, &topic, &effective);
        }
    }

    /// Returns those of `topics` that are currently mirrored with config overrides. The response
    /// authorizes changes to their configs.
    fn held_topics(draft, mirror: Arc<str>, topics: Vec<Arc<str>>) -> BTreeSet<Arc<str>> {
        topics.into_iter()
            .filter(|topic| draft.topic(mirror, topic).is_some_and(TopicValue::is_held))
            .collect()
    }

    /// Returns the state record of a topic. The response authorizes the caller to act on it.
    fn topic_here(draft, mirror: Arc<str>, topic: Arc<str>) -> Option<TopicValue> {
        draft.topic(mirror, &topic).cloned()
    }

    /// Records the name of a topic's rescue topic. See `Draft::name_rescue_topic`.
    fn name_rescue_topic(
        draft,
        mirror: Arc<str>,
        topic: Arc<str>,
        rescue_topic: Option<Arc<str>>
    ) -> () {
        draft.name_rescue_topic(mirror, &topic, rescue_topic)
    }

    /// Returns the progress of all early rescues.
    fn early_rescues(draft, mirror: &Arc<str>) -> EarlyRescues {
        draft.early_rescues(mirror)
    }

    /// Records the progress of an early rescue. See `Draft::note_early_rescue`.
    fn note_early_rescue(
        draft, mirror: &Arc<str>, rescue_topic: Arc<str>, rescue: EarlyRescue
    ) -> bool {
        draft.note_early_rescue(mirror, &rescue_topic, rescue)
    }

    /// Records that the records saved by an early rescue are gone from these topics, or are about
    /// to be truncated. See `Draft::note_rescued_as_removed`.
    fn note_rescued_as_removed(draft, mirror: &Arc<str>, topics: Vec<Arc<str>>) -> () {
        for topic in topics {
            draft.note_rescued_as_removed(mirror, &topic);
        }
    }

    /// Records that the saved records have been truncated from the topic, so that the next repair
    /// gets a new rescue topic. See `Draft::close_rescue`.
    fn close_rescue(draft, mirror: Arc<str>, topic: Arc<str>) -> () {
        draft.close_rescue(mirror, &topic)
    }

    /// Records the source cluster id at the first contact, or the id that an operator confirmed,
    /// and the fingerprint of the configuration.
    fn remember_mirror(
        draft,
        mirror: Arc<str>,
        source_cluster_id: Arc<str>,
        confirmed: bool,
        fingerprint: i64
    ) -> () {
        draft.remember_mirror(mirror, &source_cluster_id, confirmed, fingerprint)
    }

    /// Like `stop_topics`, for an operator's command. Also writes the note that tracks each stop.
    /// See `Draft::fail_over_topics`.
    fn fail_over_topics(
        draft,
        mirror: Arc<str>,
        topics: Vec<(Arc<str>, Option<Addition>)>,
        options: StopOptions,
        command: Option<Command>,
        facts: FailoverFacts
    ) -> Vec<Result<(), Refusal>> {
        draft.fail_over_topics(mirror, &topics, options, command.as_ref(), &facts)
    }

    /// Tells the running stops of these topics not to wait for the source any longer. See
    /// `Draft::abandon_source`.
    fn abandon_source(draft, mirror: &Arc<str>, topics: Vec<Arc<str>>) -> () {
        for topic in &topics {
            draft.abandon_source(mirror, topic);
        }
    }

    /// Records the result of each topic's failover. See `Draft::record_failover_result`.
    fn record_failover_results(
        draft,
        mirror: &Arc<str>,
        results: BTreeMap<Arc<str>, FailoverResult>
    ) -> () {
        for (topic, result) in results {
            draft.record_failover_result(mirror, &topic, result);
        }
    }

    /// Records these topics as stopped, each independently. See `Draft::stop_topics`.
    fn stop_topics(
        draft,
        mirror: Arc<str>,
        topics: Vec<(Arc<str>, Option<Addition>)>,
        options: StopOptions,
        command: Option<Command>
    ) -> Vec<Result<(), Refusal>> {
        draft.stop_topics(mirror, &topics, options, command.as_ref())
    }

    /// Records that the mirror's config overrides are applied to the topic. See `Draft::note_held`.
    fn note_held(draft, mirror: &Arc<str>, topic: Arc<str>) -> () {
        draft.note_held(mirror, &topic);
    }

    /// Removes the recorded switch and failover commands of topics that no longer exist. See
    /// `Draft::forget_commands`.
    fn forget_commands(draft, mirror: &Arc<str>, topics: BTreeMap<Arc<str>, Commands>) -> () {
        draft.forget_commands(mirror, topics);
    }

    /// Records a topic that the mirror does not know yet as stopped, if all of its other topics
    /// are. See `Draft::leave_topic`.
    fn leave_topic(draft, mirror: Arc<str>, topic: Arc<str>) -> bool {
        draft.leave_topic(mirror, &topic)
    }

    /// Lets stops proceed that were waiting for the destination to get topics or partitions which
    /// the source had just added. The flag of each topic is true if the mirror has created or
    /// accepted the destination topic. See `Draft::end_additions`.
    fn end_additions(draft, mirror: Arc<str>, topics: Vec<(Arc<str>, bool)>) -> () {
        for (topic, exists) in &topics {
            draft.end_additions(mirror, topic, *exists);
        }
    }

    /// Changes the leader epochs in the state records of many topics, with one append.
    fn change_epochs(draft, mirror: &Arc<str>, changes: Vec<(Arc<str>, EpochChange)>) -> () {
        for (topic, change) in changes {
            draft.change_epochs(mirror, &topic, change);
        }
    }

    /// Records the current configs of topics before a fill changes them. Returns the topics whose
    /// configs may change now, each with the values to restore.
    fn record_fill_configs(
        draft,
        mirror: &Arc<str>,
        topics: Vec<FillTopic>
    ) -> Vec<(FillTopic, Vec<ConfigChange>)> {
        let recorded = topics.into_iter().filter_map(|topic| {
            let FillTopic { name, destination_topic_id, own } = &topic;
            let restored = draft.record_fill_configs(mirror, name, *destination_topic_id, own)?;
            Some((topic, restored))
        });
        recorded.collect()
    }

    /// Records that these topics have their usual configs again after a fill.
    fn forget_fill_configs(draft, mirror: &Arc<str>, topics: Vec<Arc<str>>) -> () {
        for topic in topics {
            draft.forget_fill_configs(mirror, &topic);
        }
    }

    /// Records what is known about producers that still write to the source after a stop. Each
    /// entry has the topic, and the version (`state_epoch`) of the state record that it was
    /// computed from. See `Draft::record_watch`.
    fn record_watches(
        draft,
        mirror: &Arc<str>,
        watches: Vec<(Arc<str>, i32, SourceWatch)>
    ) -> Vec<bool> {
        watches.into_iter()
            .map(|(topic, epoch, watch)| draft.record_watch(mirror, &topic, epoch, watch))
            .collect()
    }

    /// Dismisses the warnings about these topics. See `Draft::acknowledge`.
    fn acknowledge(draft, mirror: &Arc<str>, topics: Vec<Arc<str>>) -> () {
        for topic in &topics {
            draft.acknowledge(mirror, topic);
        }
    }

    /// Sets the same note on each of these topics.
    fn set_notes(draft, mirror: &Arc<str>, topics: Vec<Arc<str>>, note: Note) -> () {
        for topic in &topics {
            draft.set_note(mirror, topic, note.clone());
        }
    }

    /// Removes a note from each of these topics.
    fn remove_notes(draft, mirror: &Arc<str>, topics: Vec<Arc<str>>, kind: NoteKind) -> () {
        for topic in &topics {
            draft.remove_note(kind.of(mirror, topic));
        }
    }

    /// Sets a separate note on each topic.
    fn set_each_note(draft, mirror: &Arc<str>, notes: Vec<(Arc<str>, Note)>) -> () {
        for (topic, note) in notes {
            draft.set_note(mirror, &topic, note);
        }
    }

    /// Called when a cluster is back after a failover. Grants a permit for each topic, up to the
    /// given log end offsets. The `i32` numbers the current turn, which gets at most one such
    /// permit. See `Draft::note_return`.
    fn note_returns(draft, mirror: &Arc<str>, topics: Vec<(Arc<str>, i32, LogOffsets)>) -> () {
        for (topic, turn, log_ends) in topics {
            draft.note_return(mirror, &topic, turn, log_ends);
        }
    }

    /// Lets a repair remove records from these topics, although the safety checks would prevent it.
    /// See `Draft::allow_repair`.
    fn allow_repairs(draft, mirror: &Arc<str>, topics: BTreeSet<Arc<str>>) -> () {
        for topic in topics {
            draft.allow_repair(mirror, &topic);
        }
    }

    /// Lowers a topic's permit to the end offsets that a truncation has left. See
    /// `Draft::narrow_permit`.
    fn narrow_permit(
        draft, mirror: &Arc<str>, topic: Arc<str>, new_ends: OffsetsByPartition
    ) -> () {
        draft.narrow_permit(mirror, &topic, &new_ends);
    }

    /// Removes these permits, unless they have been replaced meanwhile. See `Draft::end_permit`.
    fn end_permits(draft, mirror: &Arc<str>, permits: BTreeMap<Arc<str>, RepairPermit>) -> () {
        for (topic, permit) in &permits {
            draft.end_permit(mirror, topic, permit);
        }
    }

    /// Records the log start offsets that these topics had when they became writable. See
    /// `Draft::note_active_from`.
    fn note_active_from(draft, mirror: &Arc<str>, starts: BTreeMap<Arc<str>, LogOffsets>) -> () {
        for (topic, log_starts) in starts {
            draft.note_active_from(mirror, &topic, log_starts);
        }
    }

    /// Records, by partition, offsets that this cluster deleted before they were mirrored or saved
    /// to a rescue topic. See `Draft::note_expired`.
    fn note_expired(
        draft, mirror: &Arc<str>, topic: Arc<str>, lost: BTreeMap<i32, Range<i64>>
    ) -> () {
        draft.note_expired(mirror, &topic, lost);
    }

    /// Returns a topic's current note of this kind.
    fn note_here(draft, mirror: &Arc<str>, kind: NoteKind, topic: Arc<str>) -> Option<Note> {
        draft.note(&kind.of(mirror, &topic)).cloned()
    }

    /// Records the patterns by which the mirror selects its topics.
    fn note_selection(draft, mirror: &Arc<str>, selection: SelectionNote) -> () {
        draft.note_selection(mirror, selection);
    }

    /// Stores or removes the note that the source looks wiped.
    fn change_wipe(draft, mirror: &Arc<str>, change: WipeChange) -> () {
        draft.change_wipe(mirror, change);
    }

    /// Records when the mirror first had these topics.
    fn note_first_seen(draft, mirror: &Arc<str>, topics: Vec<Arc<str>>, now_ms: i64) -> () {
        draft.note_first_seen(mirror, topics, now_ms);
    }

    /// Records that an operator has restarted mirroring while applications were using the
    /// destination. See `Note::TakenBack`.
    fn note_taken_back(draft, mirror: &Arc<str>) -> () {
        draft.note_taken_back(mirror);
    }

    /// Replaces the stored list of persistent differences between the mirror's two clusters.
    fn note_differences(draft, mirror: &Arc<str>, differences: NotedDifferences) -> () {
        draft.note_differences(mirror, differences);
    }

    /// Records that `truemirror finish` has permanently ended the mirroring of topics. See
    /// `Draft::note_finished`.
    fn note_finished(draft, mirror: &Arc<str>, finished: Finished) -> bool {
        draft.note_finished(mirror, &finished)
    }

    /// Takes the next cleanup step for topics after `truemirror finish`: stops each topic, or has
    /// its state records removed. See `Draft::wind_down`.
    fn wind_down(draft, mirror: &Arc<str>, topics: BTreeSet<Arc<str>>) -> () {
        for topic in &topics {
            draft.wind_down(mirror, topic);
        }
    }

    /// Undoes `truemirror finish` for these topics, and returns those for which that succeeded. See
    /// `Draft::resume_finished`.
    fn resume_finished(draft, mirror: &Arc<str>, topics: Vec<Arc<str>>) -> Vec<Arc<str>> {
        topics.into_iter().filter(|topic| draft.resume_finished(mirror, topic)).collect()
    }

    /// Undoes `truemirror finish` for topics for which the other site has undone it. See
    /// `Draft::follow_resumption`.
    fn follow_resumptions(draft, mirror: &Arc<str>, topics: Vec<Arc<str>>) -> () {
        for topic in &topics {
            draft.follow_resumption(mirror, topic);
        }
    }

    /// Makes the mirror responsible again for the ACLs that deny writes to these topics, which
    /// `truemirror finish` had left in place. See `Draft::take_left_fence`.
    fn take_left_fences(draft, mirror: &Arc<str>, topics: Vec<Arc<str>>) -> () {
        for topic in &topics {
            draft.take_left_fence(mirror, topic);
        }
    }

    /// Updates the notes about topics that are no longer mirrored, such as deleted ones. See
    /// `Draft::change_unmirrored`.
    fn change_unmirrored(draft, mirror: &Arc<str>, changes: Vec<UnmirroredChange>) -> () {
        for change in changes {
            draft.change_unmirrored(mirror, change);
        }
    }

    /// Records what is known about a destination topic whose source topic was deleted. See
    /// `Draft::note_kept_copy`.
    fn note_kept_copy(
        draft, mirror: &Arc<str>, topic: Arc<str>, note: Unmirrored, kept: KeptCopy
    ) -> bool {
        draft.note_kept_copy(mirror, &topic, &note, kept)
    }

    /// Records the source's end offsets at the mirror's first run with this value of
    /// `mirror.topics.start`. See `Draft::note_beginning`.
    fn note_beginning(draft, mirror: &Arc<str>, start: Start, beginning: Beginning) -> () {
        draft.note_beginning(mirror, start, beginning);
    }

    /// Records the first offsets of a destination topic that skips the source's older records,
    /// unless they are already recorded for these topic `ids`. Replaces a note about earlier topics
    /// of the same name. True if the note was written.
    fn note_late_start(
        draft,
        mirror: &Arc<str>,
        topic: Arc<str>,
        ids: BySide<TopicId>,
        offsets: OffsetsByPartition
    ) -> bool {
        let noted = draft.note(&NoteKind::LateStart.of(mirror, &topic));
        if noted.and_then(Note::value::<kinds::LateStart>).is_some_and(|start| start.is_about(ids)) {
            return false;
        }

        let start = LateStart::new(offsets, ids.source, ids.destination);
        draft.set_note(mirror, &topic, Note::LateStart(start));
        true
    }

    /// Sets the notes of these quotas; `None` removes a note.
    fn note_quotas(draft, mirror: &Arc<str>, notes: Vec<(Arc<str>, Option<QuotaValue>)>) -> () {
        for (name, value) in notes {
            match value {
                Some(value) => draft.set_note(mirror, &name, Note::Quota(value)),
                None => draft.remove_note(NoteKind::Quota.of(mirror, &name)),
            }
        }
    }

    /// Marks topics as ended, so that all of their state records are removed. Skips a topic whose
    /// state record has a version (`state_epoch`) other than the given one, because the caller's
    /// decision was based on stale data. `None` stands for a topic that has only partition states.
    fn end_topics(draft, mirror: &Arc<str>, topics: Vec<(Arc<str>, Option<i32>)>) -> () {
        for (topic, state_epoch) in &topics {
            let record = draft.topic(mirror, topic);
            if record.map(|record| record.state_epoch) == *state_epoch {
                draft.set_note(mirror, topic, Note::Ended);
            }
        }
    }

    /// Returns the state record of the mirror's planned switch. The response authorizes the caller
    /// to act on it.
    fn switch_here(draft, mirror: &Arc<str>) -> Option<SwitchValue> {
        draft.switch(mirror).cloned()
    }

    /// Begins a planned switch of the selected topics, or finds the running switch that has them.
    /// See `Draft::begin_switch`.
    fn begin_switch(
        draft,
        mirror: &Arc<str>,
        options: SwitchOptions,
        is_selected: impl Fn(&Arc<str>) -> bool + Send + 'static,
        dry_run: bool
    ) -> Result<Selected, SwitchRefusal> {
        draft.begin_switch(mirror, options, is_selected, dry_run)
    }

    /// Updates the state record of a switch, if it is still at the step `from`. See
    /// `Draft::advance_switch`.
    fn advance_switch(draft, mirror: &Arc<str>, from: SwitchStep, value: SwitchValue) -> bool {
        draft.advance_switch(mirror, from, value)
    }

    /// Returns a consistent view of the state records of the mirror and of its topics. The response
    /// authorizes the caller to act on them.
    fn records_here(
        draft,
        mirror: &Arc<str>
    ) -> (Option<MirrorValue>, BTreeMap<Arc<str>, TopicValue>) {
        (draft.mirror(mirror).cloned(), draft.all_topics(mirror))
    }

    /// Updates what is recorded about write fences. See `Draft::change_fences`.
    fn record_fences(
        draft,
        mirror: &Arc<str>,
        changes: Vec<(Arc<str>, FenceChange)>
    ) -> BTreeMap<Arc<str>, TopicValue> {
        draft.change_fences(mirror, changes)
    }

    /// Returns the deny ACLs that a fence of the standby lists for these topics.
    fn fence_listing(draft, mirror: &Arc<str>, kind: FenceKind, topics: Vec<Arc<str>>) -> Listing {
        draft.fence_listing(mirror, kind, &topics)
    }

    /// Lists deny ACLs before they are created. See `Draft::list_denials`.
    fn list_denials(
        draft,
        mirror: &Arc<str>,
        kind: FenceKind,
        rules: BTreeSet<AclRule>,
        standbys: BTreeMap<Arc<str>, Standby>
    ) -> BTreeSet<AclRule> {
        draft.list_denials(mirror, kind, rules, &standbys)
    }

    /// Reverses `list_denials`.
    fn delist_denials(draft, mirror: &Arc<str>, kind: FenceKind, rules: BTreeSet<AclRule>) -> () {
        draft.delist_denials(mirror, kind, rules)
    }

    /// Like `remember_topic`, but rejects config overrides that arrive too late, when the reverse
    /// mirror may already replicate the topic. See `Draft::remember_within_turn`.
    fn remember_within_turn(draft, mirror: Arc<str>, topic: Arc<str>, value: TopicValue) -> bool {
        draft.remember_within_turn(mirror, &topic, value)
    }

    /// Like `remember_within_turn`, for many topics. Returns false unless all were stored.
    fn remember_all_within_turn(
        draft, mirror: &Arc<str>, records: BTreeMap<Arc<str>, TopicValue>
    ) -> bool {
        let mut are_all_stored = true;
        for (topic, record) in records {
            are_all_stored &= draft.remember_within_turn(mirror, &topic, record);
        }
        are_all_stored
    }

    /// Starts topics that the mirror has not yet given up to the reverse mirror. The result is
    /// false for a topic that needs `take_turns` instead. See `Draft::start_within_turn`.
    fn start_within_turn(
        draft, mirror: &Arc<str>, topics: Vec<Arc<str>>, seen_offset: Option<i64>, dry_run: bool
    ) -> Vec<Result<bool, Refusal>> {
        topics.iter()
            .map(|topic| draft.start_within_turn(mirror, topic, seen_offset, dry_run))
            .collect()
    }

    /// Returns all of the mirror's state records about consumer groups. The response authorizes the
    /// caller to act on them.
    fn group_records(draft, mirror: &Arc<str>) -> GroupRecords {
        draft.group_records(mirror)
    }

    /// Writes or removes state records about consumer groups. See `Draft::write_groups`.
    fn write_groups(
        draft,
        mirror: &Arc<str>,
        inherited: BTreeMap<Arc<str>, OffsetsByPartition>,
        changes: Vec<(GroupKey, Option<GroupValue>)>
    ) -> bool {
        draft.write_groups(mirror, &inherited, changes)
    }

    /// Records that mirroring of a topic starts at `ends`, and that all consumer offsets now on the
    /// destination date from before that. See `Draft::inherit_offsets`.
    fn inherit_offsets(draft, mirror: &Arc<str>, topic: Arc<str>, ends: OffsetsByPartition) -> () {
        draft.inherit_offsets(mirror, &topic, &ends);
    }

    /// Records where each consumer group should resume, before its offsets are deleted along with
    /// the destination topic. See `Draft::keep_group_offsets`.
    fn keep_group_offsets(
        draft,
        mirror: &Arc<str>,
        topic: Arc<str>,
        ends: OffsetsByPartition,
        positions: BTreeMap<Arc<str>, OffsetsByPartition>
    ) -> () {
        draft.keep_group_offsets(mirror, &topic, &ends, &positions);
    }
}
