//! The reads and changes of a mirror's state records that several callers share, or that combine
//! several rules of `Draft`. Any other caller passes its own function to `Handle::decide`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_domain::access::acls::AclRule;
use truemirror_domain::access::quotas::QuotaValue;
use truemirror_domain::shard::{
    Command, EpochChange, FenceChange, Refusal, StopOptions, UnmirroredChange,
};
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::commands::Commands;
use truemirror_domain::state_topic::early_rescue::EarlyRescues;
use truemirror_domain::state_topic::finished::Finished;
use truemirror_domain::state_topic::group_records::{GroupRecords, OffsetsByPartition};
use truemirror_domain::state_topic::late_start::LateStart;
use truemirror_domain::state_topic::notes::{Note, NoteKind, kinds};
use truemirror_domain::state_topic::permit::RepairPermit;
use truemirror_domain::state_topic::switch::SwitchValue;
use truemirror_domain::state_topic::values::{Addition, MirrorValue, TopicValue};
use truemirror_domain::topics::desired::{ConfigChange, Values};
use truemirror_domain::topics::fence::{FenceKind, Listing};
use truemirror_domain::topics::restoration::RecordedConfigs;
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
/// `draft`, and passes the body to [`Handle::decide`].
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
    fn copied_acls_here(draft, mirror: &Arc<str>) -> BTreeSet<AclRule> {
        draft.copied_acls(mirror)
    }

    /// Records ACLs as the mirror's before it creates them. See `Draft::own_acls`.
    fn own_acls(draft, mirror: &Arc<str>, rules: Vec<AclRule>, time_ms: i64) -> Result<(), Refusal> {
        draft.own_acls(mirror, rules, time_ms)
    }

    /// Removes the state records that mark these ACLs as the mirror's.
    fn forget_acls(draft, mirror: &Arc<str>, rules: Vec<AclRule>) -> () {
        draft.forget_acls(mirror, rules)
    }

    /// Assigns a topic to the mirror, unless the mirror has already started on it.
    fn begin_topic(draft, mirror: Arc<str>, topic: Arc<str>) -> () {
        draft.begin_topic(mirror, &topic)
    }

    /// Removes the state record of a topic that does not belong to the mirror.
    fn forget_topic(draft, mirror: Arc<str>, topic: Arc<str>) -> () {
        draft.forget_topic(mirror, &topic)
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

    /// Returns those of `topics` that are currently mirrored with config overrides. The response
    /// authorizes changes to their configs.
    fn held_topics(draft, mirror: &Arc<str>, topics: Vec<Arc<str>>) -> BTreeSet<Arc<str>> {
        topics.into_iter()
            .filter(|topic| draft.topic(mirror, topic).is_some_and(TopicValue::is_held))
            .collect()
    }

    /// Returns the state record of a topic. The response authorizes the caller to act on it.
    fn topic_here(draft, mirror: &Arc<str>, topic: Arc<str>) -> Option<TopicValue> {
        draft.topic(mirror, &topic).cloned()
    }

    /// Returns the progress of all early rescues.
    fn early_rescues(draft, mirror: &Arc<str>) -> EarlyRescues {
        draft.early_rescues(mirror)
    }

    /// Records that the records saved by an early rescue are gone from these topics, or are about
    /// to be truncated. See `Draft::note_rescued_as_removed`.
    fn note_rescued_as_removed(draft, mirror: &Arc<str>, topics: Vec<Arc<str>>) -> () {
        for topic in topics {
            draft.note_rescued_as_removed(mirror, &topic);
        }
    }

    /// Tells the running stops of these topics not to wait for the source any longer. See
    /// `Draft::abandon_source`.
    fn abandon_source(draft, mirror: &Arc<str>, topics: Vec<Arc<str>>) -> () {
        for topic in &topics {
            draft.abandon_source(mirror, topic);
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

    /// Removes the recorded switch and failover commands of topics that no longer exist. See
    /// `Draft::forget_commands`.
    fn forget_commands(draft, mirror: &Arc<str>, topics: BTreeMap<Arc<str>, Commands>) -> () {
        draft.forget_commands(mirror, topics);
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

    /// Returns a topic's current note of this kind.
    fn note_here(draft, mirror: &Arc<str>, kind: NoteKind, topic: Arc<str>) -> Option<Note> {
        draft.note(&kind.of(mirror, &topic)).cloned()
    }

    /// Records that `truemirror finish` has permanently ended the mirroring of topics. See
    /// `Draft::note_finished`.
    fn note_finished(draft, mirror: &Arc<str>, finished: Finished) -> bool {
        draft.note_finished(mirror, &finished)
    }

    /// Undoes `truemirror finish` for these topics, and returns those for which that succeeded. See
    /// `Draft::resume_finished`.
    fn resume_finished(draft, mirror: &Arc<str>, topics: Vec<Arc<str>>) -> Vec<Arc<str>> {
        topics.into_iter().filter(|topic| draft.resume_finished(mirror, topic)).collect()
    }

    /// Updates the notes about topics that are no longer mirrored, such as deleted ones. See
    /// `Draft::change_unmirrored`.
    fn change_unmirrored(draft, mirror: &Arc<str>, changes: Vec<UnmirroredChange>) -> () {
        for change in changes {
            draft.change_unmirrored(mirror, change);
        }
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

    /// Reverses `list_denials`.
    fn delist_denials(draft, mirror: &Arc<str>, kind: FenceKind, rules: BTreeSet<AclRule>) -> () {
        draft.delist_denials(mirror, kind, rules)
    }

    /// Calls `Draft::remember_within_turn` for many topics. Returns false unless all were stored.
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

    /// Records that mirroring of a topic starts at `ends`, and that all consumer offsets now on the
    /// destination date from before that. See `Draft::inherit_offsets`.
    fn inherit_offsets(draft, mirror: &Arc<str>, topic: Arc<str>, ends: OffsetsByPartition) -> () {
        draft.inherit_offsets(mirror, &topic, &ends);
    }

}
