//! The async methods with which a mirror's coordinator reads and changes the state topic.
//!
//! Each one runs a *decision*: a function on the `Draft`, which is the current state plus the
//! changes that are not yet appended. The call returns once those changes are written. The rules
//! are in `Draft`; this file only forwards to them. A *note* is a state record of a newer type,
//! which older versions ignore.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use truemirror_domain::access::acls::AclRule;
use truemirror_domain::access::quotas::QuotaValue;
use truemirror_domain::failback::planner::Standby;
use truemirror_domain::shard::{
    Command, EpochChange, FenceChange, Refusal, Selected, StopFacts, StopOptions, SwitchRefusal,
    UnmirroredChange,
};
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::beginning::Beginning;
use truemirror_domain::state_topic::commands::Commands;
use truemirror_domain::state_topic::differences::NotedDifferences;
use truemirror_domain::state_topic::early_rescue::{EarlyRescue, EarlyRescues};
use truemirror_domain::state_topic::finished::Finished;
use truemirror_domain::state_topic::group_records::{
    GroupKey, GroupRecords, GroupValue, OffsetsByPartition,
};
use truemirror_domain::state_topic::late_start::{LateStart, Start};
use truemirror_domain::state_topic::log_offsets::LogOffsets;
use truemirror_domain::state_topic::notes::{Note, NoteKind};
use truemirror_domain::state_topic::permit::RepairPermit;
use truemirror_domain::state_topic::retention::Retention;
use truemirror_domain::state_topic::selection::SelectionNote;
use truemirror_domain::state_topic::source_watch::SourceWatch;
use truemirror_domain::state_topic::stop::StopResult;
use truemirror_domain::state_topic::switch::{SwitchOptions, SwitchStep, SwitchValue};
use truemirror_domain::state_topic::unmirrored::{KeptCopy, Unmirrored};
use truemirror_domain::state_topic::values::{Addition, MirrorValue, TopicValue};
use truemirror_domain::topics::desired::{ConfigChange, Values};
use truemirror_domain::topics::read_fence::ReadFences;
use truemirror_domain::topics::restoration::RecordedConfigs;
use truemirror_domain::types::TopicId;

use super::handle::{Handle, Unavailable};

/// A topic whose configs must change for a bulk fill, which writes fillers for many offsets at
/// once.
#[derive(Debug)]
pub struct FillTopic {
    pub name: Arc<str>,
    pub destination_topic_id: TopicId,
    /// The configs that are currently set on the destination topic.
    pub own: Values,
}

/// Turns each function into an async method of [`Handle`]. The method takes the arguments after
/// `draft`, and runs the body in the actor of the mirror's state partition. It fails unless this
/// process coordinates the mirror.
///
/// An actor decides only while it has the lease, and responds after its appends. So any response,
/// even to a read, proves that this process was the coordinator at that moment, and authorizes the
/// caller to act.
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
    /// The recorded ACLs of a mirror that this process coordinates.
    fn copied_acls_here(draft, mirror: Arc<str>) -> BTreeSet<AclRule> {
        draft.copied_acls(mirror)
    }

    /// Records ACLs as the mirror's before it creates them. See `Draft::own_acls`.
    fn own_acls(draft, mirror: Arc<str>, rules: Vec<AclRule>, time_ms: i64) -> Result<(), Refusal> {
        draft.own_acls(mirror, rules, time_ms)
    }

    /// Removes the records of a mirror's ACLs.
    fn forget_acls(draft, mirror: Arc<str>, rules: Vec<AclRule>) -> () {
        draft.forget_acls(mirror, rules)
    }

    /// Records the ACLs that deny Write to topics as ours, and returns the topics with a record.
    /// See `Draft::own_denials`.
    fn own_denials(draft, mirror: Arc<str>, topics: Vec<Arc<str>>) -> BTreeSet<Arc<str>> {
        draft.own_denials(mirror, topics)
    }

    /// Removes the records of ACLs that deny Write to topics.
    fn forget_denials(draft, mirror: Arc<str>, topics: Vec<Arc<str>>) -> () {
        draft.forget_denials(mirror, topics)
    }

    /// Records a topic before the mirror works on it.
    fn remember_topic(draft, mirror: Arc<str>, topic: Arc<str>, value: TopicValue) -> () {
        draft.remember_topic(mirror, &topic, value)
    }

    /// Assigns a topic to the mirror, unless the mirror has already started on it.
    fn begin_topic(draft, mirror: Arc<str>, topic: Arc<str>) -> () {
        draft.begin_topic(mirror, &topic)
    }

    /// Removes the record of a topic that does not belong to the mirror.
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

    /// Like `remember_within_turn`, and records the retention of the source topic with it.
    #[doc(hidden)]
    fn remember_with_retention(
        draft, mirror: &Arc<str>, topic: Arc<str>, seen: TopicValue, retention: Retention
    ) -> bool {
        let is_written = draft.remember_within_turn(mirror, &topic, seen);
        if is_written {
            draft.set_note(mirror, &topic, Note::SourceRetention(retention));
        }
        is_written
    }

    /// See `Draft::renew_source_retention`.
    #[doc(hidden)]
    fn renew_source_retention(draft, mirror: &Arc<str>, topics: Vec<(Arc<str>, Retention)>) -> () {
        for (topic, retention) in topics {
            draft.renew_source_retention(mirror, &topic, retention);
        }
    }

    /// The recorded configs of those topics that have config overrides.
    #[doc(hidden)]
    fn recorded_configs(
        draft, mirror: &Arc<str>, topics: Vec<Arc<str>>
    ) -> BTreeMap<Arc<str>, RecordedConfigs> {
        let recorded = topics.into_iter().filter_map(|topic| {
            let note = draft.note(&NoteKind::SourceRetention.of(mirror, &topic));
            let configs = RecordedConfigs {
                restored: draft.topic(mirror, &topic)?.restored_configs.clone(),
                source_retention: note.and_then(Note::source_retention).cloned(),
            };
            (!configs.restored.is_empty()).then_some((topic, configs))
        });
        recorded.collect()
    }

    /// See `Draft::end_changed_mismatches`.
    #[doc(hidden)]
    fn end_changed_mismatches(draft, mirror: &Arc<str>, topics: Vec<(Arc<str>, Values)>) -> () {
        for (topic, effective) in topics {
            draft.end_changed_mismatches(mirror, &topic, &effective);
        }
    }

    /// The topics that are currently mirrored with config overrides. The response authorizes
    /// changes to their configs.
    fn held_topics(draft, mirror: Arc<str>, topics: Vec<Arc<str>>) -> BTreeSet<Arc<str>> {
        topics.into_iter()
            .filter(|topic| draft.topic(mirror, topic).is_some_and(TopicValue::is_held))
            .collect()
    }

    /// The record of a topic that this process coordinates. The response authorizes the caller to
    /// act on it.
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

    /// The current notes of all early rescues.
    #[doc(hidden)]
    fn early_rescues(draft, mirror: &Arc<str>) -> EarlyRescues {
        draft.early_rescues(mirror)
    }

    /// See `Draft::note_early_rescue`.
    #[doc(hidden)]
    fn note_early_rescue(
        draft, mirror: &Arc<str>, rescue_topic: Arc<str>, rescue: EarlyRescue
    ) -> bool {
        draft.note_early_rescue(mirror, &rescue_topic, rescue)
    }

    /// See `Draft::note_rescued_as_removed`.
    #[doc(hidden)]
    fn note_rescued_as_removed(draft, mirror: &Arc<str>, topics: Vec<Arc<str>>) -> () {
        for topic in topics {
            draft.note_rescued_as_removed(mirror, &topic);
        }
    }

    /// See `Draft::close_rescue`.
    #[doc(hidden)]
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

    /// See `Draft::stop_noted_topics`.
    #[doc(hidden)]
    fn stop_noted_topics(
        draft,
        mirror: Arc<str>,
        topics: Vec<(Arc<str>, Option<Addition>)>,
        options: StopOptions,
        command: Option<Command>,
        facts: StopFacts
    ) -> Vec<Result<(), Refusal>> {
        draft.stop_noted_topics(mirror, &topics, options, command.as_ref(), &facts)
    }

    /// See `Draft::abandon_source`.
    #[doc(hidden)]
    fn abandon_source(draft, mirror: &Arc<str>, topics: Vec<Arc<str>>) -> () {
        for topic in &topics {
            draft.abandon_source(mirror, topic);
        }
    }

    /// See `Draft::record_stop_result`.
    #[doc(hidden)]
    fn record_stop_results(
        draft,
        mirror: &Arc<str>,
        results: BTreeMap<Arc<str>, StopResult>
    ) -> () {
        for (topic, result) in results {
            draft.record_stop_result(mirror, &topic, result);
        }
    }

    /// See `Draft::stop_topics`.
    #[doc(hidden)]
    fn stop_topics(
        draft,
        mirror: Arc<str>,
        topics: Vec<(Arc<str>, Option<Addition>)>,
        options: StopOptions,
        command: Option<Command>
    ) -> Vec<Result<(), Refusal>> {
        draft.stop_topics(mirror, &topics, options, command.as_ref())
    }

    /// See `Draft::note_held`.
    #[doc(hidden)]
    fn note_held(draft, mirror: &Arc<str>, topic: Arc<str>) -> () {
        draft.note_held(mirror, &topic);
    }

    /// See `Draft::forget_commands`.
    #[doc(hidden)]
    fn forget_commands(draft, mirror: &Arc<str>, topics: BTreeMap<Arc<str>, Commands>) -> () {
        draft.forget_commands(mirror, topics);
    }

    /// Records an unknown topic as stopped. See `Draft::leave_topic`.
    #[doc(hidden)]
    fn leave_topic(draft, mirror: Arc<str>, topic: Arc<str>) -> bool {
        draft.leave_topic(mirror, &topic)
    }

    /// Lets the stops that were waiting for new partitions proceed. A topic's flag says that the
    /// mirror has created or accepted its copy. See `Draft::end_additions`.
    #[doc(hidden)]
    fn end_additions(draft, mirror: Arc<str>, topics: Vec<(Arc<str>, bool)>) -> () {
        for (topic, exists) in &topics {
            draft.end_additions(mirror, topic, *exists);
        }
    }

    /// Changes the records of many topics with one append.
    #[doc(hidden)]
    fn change_epochs(draft, mirror: &Arc<str>, changes: Vec<(Arc<str>, EpochChange)>) -> () {
        for (topic, change) in changes {
            draft.change_epochs(mirror, &topic, change);
        }
    }

    /// Returns the topics whose configs may change now, each with the values to restore.
    #[doc(hidden)]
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

    /// Records that these topics have their usual configs again.
    #[doc(hidden)]
    fn forget_fill_configs(draft, mirror: &Arc<str>, topics: Vec<Arc<str>>) -> () {
        for topic in topics {
            draft.forget_fill_configs(mirror, &topic);
        }
    }

    /// Records watches, each with its topic and the state epoch that it is based on. See
    /// `Draft::record_watch`.
    #[doc(hidden)]
    fn record_watches(
        draft,
        mirror: &Arc<str>,
        watches: Vec<(Arc<str>, i32, SourceWatch)>
    ) -> Vec<bool> {
        watches.into_iter()
            .map(|(topic, epoch, watch)| draft.record_watch(mirror, &topic, epoch, watch))
            .collect()
    }

    /// See `Draft::acknowledge`.
    #[doc(hidden)]
    fn acknowledge(draft, mirror: &Arc<str>, topics: Vec<Arc<str>>) -> () {
        for topic in &topics {
            draft.acknowledge(mirror, topic);
        }
    }

    /// Sets the same note on each of these topics.
    #[doc(hidden)]
    fn set_notes(draft, mirror: &Arc<str>, topics: Vec<Arc<str>>, note: Note) -> () {
        for topic in &topics {
            draft.set_note(mirror, topic, note.clone());
        }
    }

    /// Removes a note from each of these topics.
    #[doc(hidden)]
    fn remove_notes(draft, mirror: &Arc<str>, topics: Vec<Arc<str>>, kind: NoteKind) -> () {
        for topic in &topics {
            draft.remove_note(kind.of(mirror, topic));
        }
    }

    /// Sets a separate note on each topic.
    #[doc(hidden)]
    fn set_each_note(draft, mirror: &Arc<str>, notes: Vec<(Arc<str>, Note)>) -> () {
        for (topic, note) in notes {
            draft.set_note(mirror, &topic, note);
        }
    }

    /// See `Draft::note_return`. Each topic has its turn and its log ends.
    #[doc(hidden)]
    fn note_returns(draft, mirror: &Arc<str>, topics: Vec<(Arc<str>, i32, LogOffsets)>) -> () {
        for (topic, turn, log_ends) in topics {
            draft.note_return(mirror, &topic, turn, log_ends);
        }
    }

    /// See `Draft::allow_repair`.
    #[doc(hidden)]
    fn allow_repairs(draft, mirror: &Arc<str>, topics: BTreeSet<Arc<str>>) -> () {
        for topic in topics {
            draft.allow_repair(mirror, &topic);
        }
    }

    /// See `Draft::narrow_permit`.
    #[doc(hidden)]
    fn narrow_permit(
        draft, mirror: &Arc<str>, topic: Arc<str>, new_ends: OffsetsByPartition
    ) -> () {
        draft.narrow_permit(mirror, &topic, &new_ends);
    }

    /// See `Draft::end_permit`.
    #[doc(hidden)]
    fn end_permits(draft, mirror: &Arc<str>, permits: BTreeMap<Arc<str>, RepairPermit>) -> () {
        for (topic, permit) in &permits {
            draft.end_permit(mirror, topic, permit);
        }
    }

    /// See `Draft::note_active_from`.
    #[doc(hidden)]
    fn note_active_from(draft, mirror: &Arc<str>, starts: BTreeMap<Arc<str>, LogOffsets>) -> () {
        for (topic, log_starts) in starts {
            draft.note_active_from(mirror, &topic, log_starts);
        }
    }

    /// See `Draft::note_expired`.
    #[doc(hidden)]
    fn note_expired(
        draft, mirror: &Arc<str>, topic: Arc<str>, lost: BTreeMap<i32, Range<i64>>
    ) -> () {
        draft.note_expired(mirror, &topic, lost);
    }

    /// The current note of a topic.
    #[doc(hidden)]
    fn note_here(draft, mirror: &Arc<str>, kind: NoteKind, topic: Arc<str>) -> Option<Note> {
        draft.note(&kind.of(mirror, &topic)).cloned()
    }

    /// Records the patterns by which the mirror selects its topics.
    #[doc(hidden)]
    fn note_selection(draft, mirror: &Arc<str>, selection: SelectionNote) -> () {
        draft.note_selection(mirror, selection);
    }

    /// See `Note::TakenBack`.
    #[doc(hidden)]
    fn note_taken_back(draft, mirror: &Arc<str>) -> () {
        draft.note_taken_back(mirror);
    }

    /// Replaces the noted differences of a mirror.
    #[doc(hidden)]
    fn note_differences(draft, mirror: &Arc<str>, differences: NotedDifferences) -> () {
        draft.note_differences(mirror, differences);
    }

    /// See `Draft::note_finished`.
    #[doc(hidden)]
    fn note_finished(draft, mirror: &Arc<str>, finished: Finished) -> bool {
        draft.note_finished(mirror, &finished)
    }

    /// See `Draft::wind_down`.
    #[doc(hidden)]
    fn wind_down(draft, mirror: &Arc<str>, topics: BTreeSet<Arc<str>>) -> () {
        for topic in &topics {
            draft.wind_down(mirror, topic);
        }
    }

    /// See `Draft::resume_finished`. Returns the resumed topics.
    #[doc(hidden)]
    fn resume_finished(draft, mirror: &Arc<str>, topics: Vec<Arc<str>>) -> Vec<Arc<str>> {
        topics.into_iter().filter(|topic| draft.resume_finished(mirror, topic)).collect()
    }

    /// See `Draft::follow_resumption`.
    #[doc(hidden)]
    fn follow_resumptions(draft, mirror: &Arc<str>, topics: Vec<Arc<str>>) -> () {
        for topic in &topics {
            draft.follow_resumption(mirror, topic);
        }
    }

    /// See `Draft::take_left_fence`.
    #[doc(hidden)]
    fn take_left_fences(draft, mirror: &Arc<str>, topics: Vec<Arc<str>>) -> () {
        for topic in &topics {
            draft.take_left_fence(mirror, topic);
        }
    }

    /// See `Draft::change_unmirrored`.
    #[doc(hidden)]
    fn change_unmirrored(draft, mirror: &Arc<str>, changes: Vec<UnmirroredChange>) -> () {
        for change in changes {
            draft.change_unmirrored(mirror, change);
        }
    }

    /// See `Draft::note_kept_copy`.
    #[doc(hidden)]
    fn note_kept_copy(
        draft, mirror: &Arc<str>, topic: Arc<str>, note: Unmirrored, kept: KeptCopy
    ) -> bool {
        draft.note_kept_copy(mirror, &topic, &note, kept)
    }

    /// See `Draft::note_beginning`.
    #[doc(hidden)]
    fn note_beginning(draft, mirror: &Arc<str>, start: Start, beginning: Beginning) -> () {
        draft.note_beginning(mirror, start, beginning);
    }

    /// Records the start of the copy with these `ids`, unless it has one. Replaces the note of an
    /// earlier copy. True if the note is new.
    #[doc(hidden)]
    fn note_late_start(
        draft,
        mirror: &Arc<str>,
        topic: Arc<str>,
        ids: BySide<TopicId>,
        offsets: OffsetsByPartition
    ) -> bool {
        let noted = draft.note(&NoteKind::LateStart.of(mirror, &topic));
        if noted.and_then(Note::late_start).is_some_and(|start| start.is_about(ids)) {
            return false;
        }

        let start = LateStart::new(offsets, ids.source, ids.destination);
        draft.set_note(mirror, &topic, Note::LateStart(start));
        true
    }

    /// Sets the notes of these quotas; `None` removes a note.
    #[doc(hidden)]
    fn note_quotas(draft, mirror: &Arc<str>, notes: Vec<(Arc<str>, Option<QuotaValue>)>) -> () {
        for (name, value) in notes {
            match value {
                Some(value) => draft.set_note(mirror, &name, Note::Quota(value)),
                None => draft.remove_note(NoteKind::Quota.of(mirror, &name)),
            }
        }
    }

    /// Marks topics as ended, so that the coordinators remove their state records. Skips a topic
    /// whose state epoch differs from the given one, because the caller's decision was based on a
    /// stale record.
    #[doc(hidden)]
    fn end_topics(draft, mirror: &Arc<str>, topics: Vec<(Arc<str>, i32)>) -> () {
        for (topic, state_epoch) in &topics {
            let record = draft.topic(mirror, topic);
            if record.is_some_and(|record| record.state_epoch == *state_epoch) {
                draft.set_note(mirror, topic, Note::Ended);
            }
        }
    }

    /// The current record of the mirror's switch. The response authorizes the caller to act on it.
    #[doc(hidden)]
    fn switch_here(draft, mirror: &Arc<str>) -> Option<SwitchValue> {
        draft.switch(mirror).cloned()
    }

    /// See `Draft::begin_switch`.
    #[doc(hidden)]
    fn begin_switch(
        draft,
        mirror: &Arc<str>,
        options: SwitchOptions,
        is_selected: impl Fn(&Arc<str>) -> bool + Send + 'static,
        dry_run: bool
    ) -> Result<Selected, SwitchRefusal> {
        draft.begin_switch(mirror, options, is_selected, dry_run)
    }

    /// See `Draft::advance_switch`.
    #[doc(hidden)]
    fn advance_switch(draft, mirror: &Arc<str>, from: SwitchStep, value: SwitchValue) -> bool {
        draft.advance_switch(mirror, from, value)
    }

    /// A consistent view of the records of a mirror that this process coordinates, and of its
    /// topics. The response authorizes the caller to act on them.
    #[doc(hidden)]
    fn records_here(
        draft,
        mirror: &Arc<str>
    ) -> (Option<MirrorValue>, BTreeMap<Arc<str>, TopicValue>) {
        (draft.mirror(mirror).cloned(), draft.all_topics(mirror))
    }

    /// Changes the records of write fences. See `Draft::change_fences`.
    #[doc(hidden)]
    fn record_fences(
        draft,
        mirror: &Arc<str>,
        changes: Vec<(Arc<str>, FenceChange)>
    ) -> BTreeMap<Arc<str>, TopicValue> {
        draft.change_fences(mirror, changes)
    }

    /// See `Draft::read_fences`.
    #[doc(hidden)]
    fn read_fences_here(draft, mirror: &Arc<str>) -> ReadFences {
        draft.read_fences(mirror)
    }

    /// See `Draft::set_read_fence`. Returns the recorded fences among these.
    #[doc(hidden)]
    fn set_read_fences(
        draft,
        mirror: &Arc<str>,
        fences: Vec<(Arc<str>, Standby, Vec<Arc<str>>)>
    ) -> ReadFences {
        let mut recorded = ReadFences::new();
        for (topic, standby, principals) in fences {
            if draft.set_read_fence(mirror, &topic, standby, principals.clone()) {
                recorded.insert(topic, principals);
            }
        }
        recorded
    }

    /// Removes the read fence notes of topics whose ACLs are removed.
    #[doc(hidden)]
    fn forget_read_fences(draft, mirror: &Arc<str>, topics: Vec<Arc<str>>) -> () {
        for topic in topics {
            draft.remove_note(NoteKind::ReadFence.of(mirror, &topic));
        }
    }

    /// See `Draft::remember_within_turn`.
    #[doc(hidden)]
    fn remember_within_turn(draft, mirror: Arc<str>, topic: Arc<str>, value: TopicValue) -> bool {
        draft.remember_within_turn(mirror, &topic, value)
    }

    /// See `Draft::start_within_turn`.
    #[doc(hidden)]
    fn start_within_turn(
        draft, mirror: &Arc<str>, topics: Vec<Arc<str>>, seen_offset: Option<i64>, dry_run: bool
    ) -> Vec<Result<bool, Refusal>> {
        topics.iter()
            .map(|topic| draft.start_within_turn(mirror, topic, seen_offset, dry_run))
            .collect()
    }

    /// All of the mirror's records about groups. The response authorizes the caller to act on them.
    #[doc(hidden)]
    fn group_records(draft, mirror: &Arc<str>) -> GroupRecords {
        draft.group_records(mirror)
    }

    /// See `Draft::write_groups`.
    #[doc(hidden)]
    fn write_groups(
        draft,
        mirror: &Arc<str>,
        inherited: BTreeMap<Arc<str>, OffsetsByPartition>,
        changes: Vec<(GroupKey, Option<GroupValue>)>
    ) -> bool {
        draft.write_groups(mirror, &inherited, changes)
    }

    /// See `Draft::inherit_offsets`.
    #[doc(hidden)]
    fn inherit_offsets(draft, mirror: &Arc<str>, topic: Arc<str>, ends: OffsetsByPartition) -> () {
        draft.inherit_offsets(mirror, &topic, &ends);
    }

    /// See `Draft::keep_group_offsets`.
    #[doc(hidden)]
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
