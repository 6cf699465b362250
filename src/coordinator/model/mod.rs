//! The read model, with lookups for mirrors, topics, partitions and notes.
//!
//! It can lag behind the log, so state changes are not decided from it. That is done by each state
//! partition's coordinator. If the state topic is deleted, the read model is the only copy, and the
//! topic is restored from it.

mod deletion;
mod notes;
mod topic_usage;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::sync::watch;
use truemirror_domain::access::acls::AclRule;
use truemirror_domain::failback::history::History;
use truemirror_domain::fill::FillStage;
use truemirror_domain::shard::Shard;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::compaction::Compaction;
use truemirror_domain::state_topic::finished::Finished;
use truemirror_domain::state_topic::group_records::{GroupKey, GroupRecords};
use truemirror_domain::state_topic::notes::{Note, NoteKey, NoteKind, NoteType, kinds};
use truemirror_domain::state_topic::route;
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::unmirrored::{Unmirrored, UnmirroredCause};
use truemirror_domain::state_topic::values::{
    CoordinatorValue, LastMirrorEpochsValue, MirrorPartition, MirrorValue, PartitionValue,
    StateKey, StateRecord, StateValue, StoppedTopicValue, TopicValue,
};
use truemirror_domain::topics::cleaning::{is_recorded, topic_stage};
use truemirror_domain::topics::prefix::TopicPrefix;
use truemirror_domain::types::{TopicId, TopicPartition};
use truemirror_kafka::cluster::Cluster;

pub use self::deletion::Deletion;

/// Extracts a part of a record. It is a function and not a closure, so that it cannot capture the
/// model: it runs under the read lock, and a second read would deadlock with a waiting writer.
type Pick<V, T> = fn(&V) -> Option<T>;

/// One state partition as it was read.
#[derive(Clone, Debug, Default)]
struct FollowedShard {
    /// Snapshots share it, so it is copied only if it changes while one of them exists.
    shard: Arc<Shard>,
    /// The states from a deleted state topic. They are kept until a coordinator has taken over this
    /// partition of the new one.
    remembered: Option<Arc<Shard>>,
    /// Mirrors that were deleted after this process had read the partition.
    deleted: BTreeSet<Arc<str>>,
    /// Next offset to read.
    end: i64,
    /// The reader has reached the high watermark once.
    caught_up: bool,
}

impl FollowedShard {
    /// The states that readers of the model see.
    fn shown(&self) -> &Shard {
        self.remembered.as_ref().unwrap_or(&self.shard)
    }

    fn apply(&mut self, offset: i64, record: StateRecord) {
        if let StateKey::Mirror { mirror } = &record.key {
            if record.value.is_some() {
                self.deleted.remove(mirror);
            } else if self.caught_up {
                self.deleted.insert(Arc::clone(mirror));
            }
        }
        Arc::make_mut(&mut self.shard).apply(offset, record);
    }

    /// Starts to read a new state topic, and remembers the states of the previous one.
    fn begin(&mut self) {
        let shard = std::mem::take(&mut self.shard);
        // If no coordinator took over the previous state topic, it was never fully restored. The
        // states remembered from the one before are then more complete, so keep those.
        self.remembered.get_or_insert(shard);
        self.end = 0;
    }
}

/// The state partition with this index.
fn shard_at(shards: &[FollowedShard], index: i32) -> Option<&FollowedShard> {
    shards.get(usize::try_from(index).ok()?)
}

/// The notes of one kind that any mirror has about a topic, each with the name of its mirror.
fn notes_about<'s, Kind: NoteType<Value: 's>>(
    shards: &'s [FollowedShard],
    topic: &Arc<str>,
) -> impl Iterator<Item = (Arc<str>, &'s Kind::Value)> {
    shards
        .iter()
        .flat_map(|followed| followed.shown().notes_about(Kind::KIND, topic))
        .filter_map(|(mirror, note)| Some((mirror, note.value::<Kind>()?)))
}

#[derive(Debug, Default)]
struct Inner {
    topic: watch::Sender<Arc<str>>,
    shards: RwLock<Vec<FollowedShard>>,
    version: watch::Sender<u64>,
}

/// This process's read model. Cheap to clone; all clones share their content.
///
/// Its memory use is that of its [`Shard`]s.
#[derive(Clone, Debug, Default)]
pub struct ReadModel {
    inner: Arc<Inner>,
    /// The mirror's topic prefix, if this is the state topic of its source. Callers pass topic
    /// names with that prefix, but the source's state records have them without it.
    pub(crate) prefix: TopicPrefix,
}

impl ReadModel {
    fn read(&self) -> RwLockReadGuard<'_, Vec<FollowedShard>> {
        self.inner.shards.read()
    }

    /// A snapshot of the current content, which later records do not change.
    pub fn snapshot(&self) -> Self {
        let snapshot = Self::with_prefix(&self.prefix);
        snapshot.set_topic_name(&self.topic_name());
        snapshot.inner.shards.write().clone_from(&self.read());
        snapshot
    }

    pub(super) fn copy_from(&self, other: &Self) {
        let mut shards = self.inner.shards.write();
        shards.clone_from(&other.read());
        self.notify(shards);
    }

    /// Ends a change. The lock is held until the version has changed, so that whoever has seen the
    /// new content also sees the new version.
    fn notify(&self, _changed: RwLockWriteGuard<'_, Vec<FollowedShard>>) {
        let version = &self.inner.version;
        version.send_modify(|version| *version = version.wrapping_add(1));
    }

    /// A number that changes whenever the content does.
    pub(super) fn version(&self) -> u64 {
        *self.inner.version.borrow()
    }

    /// The name of the topic that is read. It changes if the states move to the successor.
    pub fn topic_name(&self) -> Arc<str> {
        Arc::clone(&self.inner.topic.borrow())
    }

    pub(super) fn set_topic_name(&self, name: &str) {
        self.inner.topic.send_replace(name.into());
    }

    /// A state topic with one partition that has these records.
    #[cfg(feature = "testing")]
    pub fn from_records(records: Vec<StateRecord>) -> Self {
        let model = Self::default();
        model.begin(1);
        model.apply_records(0, (0..).zip(records).collect(), 0, true);
        model
    }

    pub(crate) fn with_prefix(prefix: &TopicPrefix) -> Self {
        Self {
            prefix: prefix.clone(),
            ..Self::default()
        }
    }

    /// The name under which this state topic has its records of `topic`.
    fn recorded_name(&self, topic: &Arc<str>) -> Arc<str> {
        if self.prefix.is_empty() {
            Arc::clone(topic)
        } else {
            self.prefix.at_source(topic).into()
        }
    }

    /// The first offset of a destination partition if mirroring skipped its older records
    /// (`mirror.topics.start`), according to the note of any mirror; otherwise 0.
    pub fn first_offset(&self, name: &TopicPartition, ids: BySide<TopicId>) -> i64 {
        notes_about::<kinds::LateStart>(&self.read(), &name.topic)
            .map(|(_, start)| start.first_offset(name.partition, ids.source, ids.destination))
            .max()
            .unwrap_or(0)
    }

    /// The notes about the compaction of a topic, by mirror. Includes deleted mirrors.
    pub(super) fn compactions(&self, topic: &Arc<str>) -> BTreeMap<Arc<str>, Compaction> {
        notes_about::<kinds::Compacted>(&self.read(), topic)
            .map(|(mirror, compaction)| (mirror, compaction.clone()))
            .collect()
    }

    /// Starts to read a state topic with this many partitions. If it replaces a deleted one,
    /// lookups keep returning the old states of each partition until a coordinator has taken it
    /// over.
    pub(super) fn begin(&self, partitions: i32) {
        let mut shards = self.inner.shards.write();
        for followed in shards.iter_mut() {
            followed.begin();
        }
        shards.resize_with(
            usize::try_from(partitions).unwrap_or(0),
            FollowedShard::default,
        );
        self.notify(shards);
    }

    /// Forgets all records, and starts to read a topic with this many partitions.
    pub(super) fn clear(&self, partitions: i32) {
        let mut shards = self.inner.shards.write();
        shards.clear();
        self.notify(shards);
        self.begin(partitions);
    }

    /// The states from a deleted state topic that are missing in `log`, the same partition of the
    /// new one. See [`Shard::restored_from`].
    pub(super) fn restored(&self, partition: i32, log: &Shard) -> Vec<StateRecord> {
        let shards = self.read();
        let remembered =
            shard_at(&shards, partition).and_then(|followed| followed.remembered.as_ref());
        remembered.map_or_else(Vec::new, |remembered| log.restored_from(remembered))
    }

    /// Calls `read` with the state partition that has the record of a mirror. It runs under the
    /// read lock, so it must not read the model.
    pub(super) fn with_mirror_shard<T>(
        &self,
        mirror: &str,
        read: impl FnOnce(&Shard) -> T,
    ) -> Option<T> {
        let shards = self.read();
        let index = route::of_mirror(mirror, shards.len().try_into().ok()?);
        Some(read(shard_at(&shards, index)?.shown()))
    }

    pub fn note(&self, key: &NoteKey) -> Option<Note> {
        self.with_mirror_shard(&key.mirror, |shard| shard.note(key).cloned())?
    }

    /// The value of a mirror's note about a topic.
    pub fn note_value<Kind: NoteType>(
        &self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
    ) -> Option<Kind::Value> {
        let key = Kind::KIND.of(mirror, topic);
        self.with_mirror_shard(mirror, |shard| shard.note(&key)?.value::<Kind>().cloned())?
    }

    /// The value of a note about a whole mirror.
    pub fn mirror_note<Kind: NoteType>(&self, mirror: &Arc<str>) -> Option<Kind::Value> {
        self.note(&Kind::KIND.of_mirror(mirror))?
            .value::<Kind>()
            .cloned()
    }

    /// The topics of a mirror that have a note of this kind.
    pub fn noted_topics(&self, kind: NoteKind, mirror: &Arc<str>) -> BTreeSet<Arc<str>> {
        self.pick_notes(kind, mirror, |_| Some(&()))
            .into_keys()
            .collect()
    }

    /// The values of the notes of one kind, by topic.
    pub fn note_values<Kind: NoteType>(
        &self,
        mirror: &Arc<str>,
    ) -> BTreeMap<Arc<str>, Kind::Value> {
        self.pick_notes(Kind::KIND, mirror, Kind::value_of)
    }

    pub(crate) fn pick_notes<T: Clone>(
        &self,
        kind: NoteKind,
        mirror: &Arc<str>,
        value_of: fn(&Note) -> Option<&T>,
    ) -> BTreeMap<Arc<str>, T> {
        let shards = self.read();
        let notes = shards
            .iter()
            .flat_map(|followed| followed.shown().notes_of(kind, mirror));
        notes
            .filter_map(|(topic, note)| Some((Arc::clone(topic), value_of(note)?.clone())))
            .collect()
    }

    pub fn finished(&self, mirror: &Arc<str>) -> Finished {
        Finished {
            topics: self.note_values::<kinds::Finished>(mirror),
            is_whole_mirror: self
                .note(&NoteKind::MirrorFinished.of_mirror(mirror))
                .is_some(),
        }
    }

    /// For a stopped topic, the number of offsets that the source had when mirroring began, and
    /// that never reached the destination.
    pub fn never_copied(&self, mirror: &Arc<str>, topic: &Arc<str>) -> i64 {
        let Some(first_ends) = self.note_value::<kinds::FirstEnds>(mirror, topic) else {
            return 0;
        };

        let missing = first_ends.into_iter().map(|(index, end)| {
            let key = MirrorPartition::new(mirror, topic, index);
            let copied_end = match self.history(&key) {
                Some(history) => history.copied_end,
                // Clusters without topic IDs get no `History` record, so use the offset at which
                // mirroring last stopped.
                None => self
                    .last_mirror(&key)
                    .map_or(0, |last| last.last_mirror_offset.max(0)),
            };
            end.saturating_sub(copied_end).max(0)
        });
        missing.fold(0, i64::saturating_add)
    }

    /// Applies the records of one partition. `end` is the next offset, and `caught_up` is true at
    /// the high watermark.
    pub(super) fn apply_records(
        &self,
        partition: i32,
        records: Vec<(i64, StateRecord)>,
        end: i64,
        caught_up: bool,
    ) {
        let mut shards = self.inner.shards.write();
        let shard_index = usize::try_from(partition).ok();
        let Some(followed) = shard_index.and_then(|shard_index| shards.get_mut(shard_index)) else {
            return;
        };

        let has_news = !records.is_empty() || (caught_up && !followed.caught_up);
        for (offset, record) in records {
            followed.apply(offset, record);
        }
        if followed.shard.is_taken_over() {
            followed.remembered = None;
        }

        followed.end = followed.end.max(end);
        followed.caught_up |= caught_up;
        if has_news {
            self.notify(shards);
        }
    }

    /// Wakes after each change.
    pub fn watch(&self) -> watch::Receiver<u64> {
        self.inner.version.subscribe()
    }

    /// Number of state partitions; 0 while it is unknown.
    pub fn partitions(&self) -> i32 {
        i32::try_from(self.read().len()).unwrap_or(0)
    }

    /// True once the reader has reached the high watermark of every state partition.
    pub fn is_loaded(&self) -> bool {
        let shards = self.read();
        !shards.is_empty() && shards.iter().all(|followed| followed.caught_up)
    }

    /// Returns when the model [is loaded](Self::is_loaded). Cancel safe.
    pub async fn until_loaded(&self) {
        self.until(|| self.is_loaded()).await;
    }

    /// Waits until `is_met` returns true. It is called at once, and again after each change.
    pub async fn until(&self, is_met: impl Fn() -> bool) {
        let mut changes = self.watch();
        while !is_met() && changes.changed().await.is_ok() {}
    }

    /// State partitions whose high watermark the reader has not reached yet.
    pub fn unread(&self) -> Vec<i32> {
        let shards = self.read();
        let unread = (0..).zip(shards.iter());
        unread
            .filter(|(_, followed)| !followed.caught_up)
            .map(|(shard_index, _)| shard_index)
            .collect()
    }

    /// Number of keys with a value, without notes and command records.
    pub fn keys(&self) -> usize {
        let shards = self.read();
        shards
            .iter()
            .map(|followed| followed.shown().states().count())
            .sum()
    }

    /// The next offset to be read of a state partition.
    pub fn end(&self, partition: i32) -> i64 {
        let shards = self.read();
        shard_at(&shards, partition).map_or(0, |followed| followed.end)
    }

    fn value(&self, shard_index: impl FnOnce(i32) -> i32, key: &StateKey) -> Option<StateValue> {
        let shards = self.read();
        let index = shard_index(i32::try_from(shards.len()).ok()?);
        shard_at(&shards, index)?.shown().get(key).cloned()
    }

    fn of_partition(
        &self,
        key: &MirrorPartition,
        kind: fn(MirrorPartition) -> StateKey,
    ) -> Option<StateValue> {
        let key = MirrorPartition::new(
            &key.mirror,
            &self.recorded_name(&key.partition.topic),
            key.partition.partition,
        );
        let shard_index = |count| route::of_partition(&key.mirror, &key.partition, count);
        self.value(shard_index, &kind(key.clone()))
    }

    /// The state of a partition.
    pub fn partition(&self, key: &MirrorPartition) -> Option<PartitionValue> {
        match self.of_partition(key, StateKey::Partition)? {
            StateValue::Partition(value) => Some(value),
            _ => None,
        }
    }

    /// The offset at which a partition was last stopped.
    pub fn last_mirror(&self, key: &MirrorPartition) -> Option<LastMirrorEpochsValue> {
        match self.of_partition(key, StateKey::LastMirrorEpochs)? {
            StateValue::LastMirrorEpochs(value) => Some(value),
            _ => None,
        }
    }

    /// How far both logs were equal in the last period in which a mirror replicated this partition.
    pub fn history(&self, key: &MirrorPartition) -> Option<History> {
        match self.of_partition(key, StateKey::History)? {
            StateValue::History(value) => Some(value),
            _ => None,
        }
    }

    /// The state records that deleted mirrors have left about a topic that they had stopped. There
    /// is at most one for each state partition.
    pub(crate) fn stopped_topics(&self, topic: &Arc<str>) -> Vec<StoppedTopicValue> {
        let shards = self.read();
        let shards = shards.iter().map(FollowedShard::shown);
        let left = shards.filter_map(|shard| shard.stopped_topic(&self.recorded_name(topic)));
        left.cloned().collect()
    }

    /// The topics that a mirror of this name had stopped before it was deleted, with their IDs on
    /// the destination.
    pub fn topics_of_deleted_mirror(&self, mirror: &Arc<str>) -> BTreeMap<Arc<str>, TopicId> {
        let shards = self.read();
        let records = shards
            .iter()
            .flat_map(|followed| followed.shown().stopped_topics());
        records
            .filter(|(_, left)| left.mirror == *mirror)
            .map(|(topic, left)| (Arc::clone(topic), left.destination_topic_id))
            .collect()
    }

    /// The state record of a topic.
    pub fn topic(&self, mirror: &Arc<str>, topic: &Arc<str>) -> Option<TopicValue> {
        let key = StateKey::Topic {
            mirror: Arc::clone(mirror),
            topic: self.recorded_name(topic),
        };
        match self.value(|count| route::of_mirror(mirror, count), &key)? {
            StateValue::Topic(value) => Some(value),
            _ => None,
        }
    }

    /// True if an operator deleted the mirror while this process ran, and no process has started it
    /// again.
    pub fn is_deleted(&self, mirror: &str) -> bool {
        let shards = self.read();
        shards
            .iter()
            .any(|followed| followed.deleted.contains(mirror))
    }

    /// The state record of a mirror.
    pub fn mirror(&self, mirror: &Arc<str>) -> Option<MirrorValue> {
        let key = StateKey::Mirror {
            mirror: Arc::clone(mirror),
        };
        match self.value(|count| route::of_mirror(mirror, count), &key)? {
            StateValue::Mirror(value) => Some(value),
            _ => None,
        }
    }

    /// The coordinator of a state partition.
    pub fn coordinator(&self, shard_index: i32) -> Option<CoordinatorValue> {
        match self.value(|_| shard_index, &StateKey::Coordinator)? {
            StateValue::Coordinator(value) => Some(value),
            _ => None,
        }
    }

    /// All recorded mirrors.
    pub fn mirrors(&self) -> BTreeMap<Arc<str>, MirrorValue> {
        let shards = self.read();
        let mirrors = shards
            .iter()
            .flat_map(|followed| followed.shown().mirrors());
        mirrors
            .map(|(mirror, value)| (Arc::clone(mirror), value.clone()))
            .collect()
    }

    /// The indexes of the state partitions for which `fits` is true. It runs under the read lock,
    /// so it must not read the model.
    pub(super) fn shards_where(&self, fits: impl Fn(&Shard) -> bool) -> BTreeSet<i32> {
        let shards = self.read();
        (0..)
            .zip(shards.iter())
            .filter(|(_, followed)| fits(followed.shown()))
            .map(|(index, _)| index)
            .collect()
    }

    /// The mirrors that copy a topic from this cluster.
    pub fn mirrors_from(&self, cluster_id: &Arc<str>, topic: &Arc<str>) -> Vec<Arc<str>> {
        let mut mirrors = self.mirrors();
        mirrors.retain(|name, mirror| {
            mirror.source_cluster_id == *cluster_id
                && self
                    .topic(name, topic)
                    .is_some_and(|record| record.desired != DesiredState::Stopped)
        });
        mirrors.into_keys().collect()
    }

    /// The notes about the topics that are no longer mirrored.
    pub fn unmirrored(&self, mirror: &Arc<str>) -> BTreeMap<Arc<str>, Unmirrored> {
        self.note_values::<kinds::Unmirrored>(mirror)
    }

    /// The topics that are no longer mirrored for this cause.
    pub fn unmirrored_for(&self, mirror: &Arc<str>, cause: UnmirroredCause) -> BTreeSet<Arc<str>> {
        let notes = self.unmirrored(mirror).into_iter();
        notes
            .filter(|(_, note)| note.cause == cause)
            .map(|(topic, _)| topic)
            .collect()
    }

    /// The topics that the source has deleted or recreated, or that the configuration no longer
    /// selects. `topics` and `partitions_of` leave them out.
    pub fn hidden_topics(&self, mirror: &Arc<str>) -> BTreeSet<Arc<str>> {
        let notes = self.unmirrored(mirror).into_iter();
        notes
            .filter(|(_, note)| note.hides_records())
            .map(|(topic, _)| topic)
            .collect()
    }

    /// The recorded topics of a mirror, without those that are no longer mirrored.
    pub fn topics(&self, mirror: &Arc<str>) -> BTreeMap<Arc<str>, TopicValue> {
        self.pick_topics(mirror, |topic| Some(topic.clone()))
    }

    /// Like [`Self::topics`], but includes the [hidden topics](Self::hidden_topics), whose
    /// destination topics still have the mirror's config overrides and ACLs.
    pub fn all_topics(&self, mirror: &Arc<str>) -> BTreeMap<Arc<str>, TopicValue> {
        self.pick_all_topics(mirror, |topic| Some(topic.clone()))
    }

    /// Extracts a part of each topic record that has it. Cloning all records would be too slow for
    /// a job that runs after every change.
    pub fn pick_topics<T>(
        &self,
        mirror: &Arc<str>,
        pick: Pick<TopicValue, T>,
    ) -> BTreeMap<Arc<str>, T> {
        let mut topics = self.pick_all_topics(mirror, pick);
        for hidden in self.hidden_topics(mirror) {
            topics.remove(&hidden);
        }
        topics
    }

    /// Like [`Self::pick_topics`], for [all topics](Self::all_topics).
    pub fn pick_all_topics<T>(
        &self,
        mirror: &Arc<str>,
        pick: Pick<TopicValue, T>,
    ) -> BTreeMap<Arc<str>, T> {
        let picked = self.with_mirror_shard(mirror, |shard| {
            shard
                .topics_of(mirror)
                .filter_map(|(topic, record)| Some((Arc::clone(topic), pick(record)?)))
                .collect()
        });
        picked.unwrap_or_default()
    }

    /// The topics of a mirror that are mirrored or paused.
    pub fn unstopped_topics(&self, mirror: &Arc<str>) -> BTreeSet<Arc<str>> {
        let topics = self.pick_topics(mirror, |topic| {
            (topic.desired != DesiredState::Stopped).then_some(())
        });
        topics.into_keys().collect()
    }

    /// True if the mirror has topics, and all of them are stopped.
    pub fn are_all_stopped(&self, mirror: &Arc<str>) -> bool {
        let has_finished_here = self
            .finished(mirror)
            .active_on(Side::Destination)
            .next()
            .is_some();
        let mut stopped = self
            .pick_topics(mirror, |topic| Some(topic.desired == DesiredState::Stopped))
            .into_values();
        stopped.next().unwrap_or(has_finished_here) && stopped.all(|is_stopped| is_stopped)
    }

    /// True if the mirror has this source cluster and is not being deleted.
    pub fn is_of(&self, mirror: &Arc<str>, source_cluster_id: &Arc<str>) -> bool {
        let record = self.mirror(mirror).filter(|mirror| !mirror.deleting);
        record.is_some_and(|mirror| mirror.source_cluster_id == *source_cluster_id)
    }

    /// The ACLs that a mirror has recorded as created by itself.
    pub fn copied_acls(&self, mirror: &Arc<str>) -> BTreeSet<AclRule> {
        let shards = self.read();
        let rules = shards
            .iter()
            .flat_map(|followed| followed.shown().copied_acls(mirror));
        rules.cloned().collect()
    }

    /// A mirror's state records about consumer groups, in key order, up to the first key for which
    /// `fits` is false.
    pub fn group_records(
        &self,
        mirror: &Arc<str>,
        // Not a closure, for the same reason as `Pick`.
        fits: fn(&GroupKey) -> bool,
    ) -> GroupRecords {
        let shards = self.read();
        let records = shards.iter().flat_map(|followed| {
            let records = followed.shown().group_records(mirror);
            records.take_while(|(key, _)| fits(key))
        });
        records
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect()
    }

    /// The topics in which the initial sync has a fill stage.
    pub fn topics_with_fillers(&self, mirror: &Arc<str>) -> BTreeSet<Arc<str>> {
        let shards = self.read();
        let partitions = shards
            .iter()
            .flat_map(|shard| shard.shown().partitions_of(mirror));
        partitions
            .filter(|(_, value)| value.fill_stage != FillStage::None && value.is_new())
            .map(|(key, _)| Arc::clone(&key.partition.topic))
            .collect()
    }

    /// Returns the topics whose configs must change because of a fill. Each topic needs either the
    /// configs for the returned stage of the fill, or its usual configs back. A stopped topic is
    /// not listed for the latter, because stopping it restores them.
    pub fn filled_topics(
        &self,
        mirror: &Arc<str>,
        clusters: BySide<&Cluster>,
    ) -> BTreeMap<Arc<str>, (TopicValue, FillStage)> {
        let shards = self.read();
        let shards = || shards.iter().map(FollowedShard::shown);
        let mut staged: BTreeMap<&Arc<str>, Vec<(&PartitionValue, bool)>> = BTreeMap::new();
        for (key, value) in shards().flat_map(|shard| shard.partitions_of(mirror)) {
            if value.fill_stage.needs_cleaner() {
                let is_led_at = |cluster: &Cluster| {
                    cluster
                        .leaders()
                        .partition(&key.partition)
                        .is_none_or(|partition| partition.leader.is_some())
                };
                let is_led = is_led_at(clusters.destination)
                    && (value.state == PartitionState::Stopping || is_led_at(clusters.source));
                staged
                    .entry(&key.partition.topic)
                    .or_default()
                    .push((value, is_led));
            }
        }

        let mut filled = BTreeMap::new();
        for (topic, record) in shards().flat_map(|shard| shard.topics_of(mirror)) {
            let stage = topic_stage(record.desired, staged.remove(topic).unwrap_or_default());
            let is_stopped = record.desired == DesiredState::Stopped;
            if stage.needs_cleaner() || !is_stopped && is_recorded(&record.restored_configs) {
                filled.insert(Arc::clone(topic), (record.clone(), stage));
            }
        }
        filled
    }

    /// Every partition that has a state, of the [topics](Self::topics) of a mirror.
    pub fn partitions_of(&self, mirror: &Arc<str>) -> BTreeMap<MirrorPartition, PartitionValue> {
        self.pick_partitions(mirror, |value| Some(value.clone()))
    }

    /// Like [`Self::pick_topics`], for the states of partitions.
    pub fn pick_partitions<T>(
        &self,
        mirror: &Arc<str>,
        pick: Pick<PartitionValue, T>,
    ) -> BTreeMap<MirrorPartition, T> {
        let hidden = self.hidden_topics(mirror);
        let shards = self.read();
        let states = shards
            .iter()
            .flat_map(|followed| followed.shown().partitions_of(mirror));
        states
            .filter(|(key, _)| !hidden.contains(&key.partition.topic))
            .filter_map(|(key, value)| pick(value).map(|part| (key.clone(), part)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::seen::Seen;

    use super::*;

    #[test]
    fn a_process_started_during_a_mirror_deletion_runs_the_mirror_afterwards() {
        let mirror: Arc<str> = "m".into();
        let record = |deleting: Option<bool>| StateRecord {
            key: StateKey::Mirror {
                mirror: Arc::clone(&mirror),
            },
            value: deleting.map(|deleting| {
                StateValue::Mirror(MirrorValue {
                    deleting,
                    ..MirrorValue::default()
                })
            }),
        };
        let model = ReadModel::default();
        model.begin(1);
        let mut before = Deletion::default();
        let mut during = Deletion::default();
        assert!(!during.look(&model, &mirror), "nothing is read yet");
        model.apply_records(0, vec![(0, record(Some(false)))], 1, true);
        assert!(!before.look(&model, &mirror));
        model.apply_records(0, vec![(1, record(Some(true)))], 2, true);
        assert!(before.look(&model, &mirror) && during.look(&model, &mirror));
        assert!(!before.is_of_others() && during.is_of_others());
        assert!(!model.is_deleted("m"), "its states are still there");
        model.apply_records(0, vec![(2, record(None))], 3, true);
        assert!(model.is_deleted("m"));
        assert!(before.look(&model, &mirror), "until its next start");
        assert!(!during.look(&model, &mirror) && !during.look(&model, &mirror));
        model.apply_records(0, vec![(3, record(Some(false)))], 4, true);
        assert!(!model.is_deleted("m"), "another process has begun with it");
    }

    #[test]
    fn a_tombstone_read_at_startup_does_not_mark_the_mirror_as_deleted() {
        let key = StateKey::Mirror { mirror: "m".into() };
        let model = ReadModel::default();
        model.begin(1);
        model.apply_records(0, vec![(0, StateRecord { key, value: None })], 1, true);
        assert!(!model.is_deleted("m"));
    }

    #[test]
    fn a_topic_stopped_by_a_deleted_mirror_is_found_even_without_a_recorded_id() {
        let (mirror, topic): (Arc<str>, Arc<str>) = ("m".into(), "t".into());
        let there = TopicId([7; 16]);
        for (known, is_left) in [
            (there, true),
            (TopicId::default(), true),
            (TopicId([8; 16]), false),
        ] {
            let model = ReadModel::default();
            model.begin(1);
            let record = StateRecord {
                key: StateKey::StoppedTopic {
                    topic: Arc::clone(&topic),
                },
                value: Some(StateValue::StoppedTopic(StoppedTopicValue {
                    histories: Vec::new(),
                    mirror: "before".into(),
                    destination_topic_id: known,
                })),
            };
            model.apply_records(0, vec![(0, record)], 1, true);
            let mut usage = model.topic_usage(&mirror, &topic);
            assert!(usage.stopped_by_deleted().is_some());
            usage.copy = Seen::Is(there);
            assert_eq!(usage.stopped_by_deleted().is_some(), is_left, "{known}");
        }
    }

    fn coordinator(by: Option<&str>) -> StateRecord {
        StateRecord {
            key: StateKey::Coordinator,
            value: by.map(|sidecar| {
                StateValue::Coordinator(CoordinatorValue {
                    sidecar: sidecar.into(),
                    incarnation: "i".into(),
                    address: "h:9".into(),
                    time_ms: 1,
                })
            }),
        }
    }

    #[test]
    fn the_read_model_reports_unread_state_partitions_and_its_number_of_keys() {
        let model = ReadModel::default();
        assert_eq!(
            (model.unread(), model.keys(), model.is_loaded()),
            (vec![], 0, false)
        );
        model.begin(3);
        assert_eq!(model.unread(), [0, 1, 2]);
        model.apply_records(
            1,
            vec![(0, coordinator(Some("a"))), (1, coordinator(Some("b")))],
            2,
            true,
        );
        model.apply_records(2, vec![(0, coordinator(Some("a")))], 1, false);
        assert_eq!((model.unread(), model.keys()), (vec![0, 2], 2));
        model.apply_records(0, Vec::new(), 0, true);
        model.apply_records(2, vec![(1, coordinator(None))], 2, true);
        assert_eq!(
            (model.unread(), model.keys(), model.is_loaded()),
            (vec![], 1, true)
        );
    }

    #[test]
    fn a_topic_belongs_to_the_mirror_that_records_it_first_or_on_a_tie_to_the_lower_name() {
        use truemirror_domain::state_topic::state::DesiredState::{Mirroring, Stopped};
        let record = |key, value| StateRecord {
            key,
            value: Some(value),
        };
        for (of_a, of_b, rivals) in [
            (None, None, (None, None)),
            (Some(Mirroring), None, (None, Some("a"))),
            (None, Some(Mirroring), (Some("b"), None)),
            (Some(Mirroring), Some(Mirroring), (None, Some("a"))),
            (Some(Stopped), Some(Mirroring), (None, None)),
            (None, Some(Stopped), (None, None)),
        ] {
            let model = ReadModel::default();
            model.begin(1);
            let mut records = Vec::new();
            for (mirror, desired) in [("a", of_a), ("b", of_b)] {
                let mirror: Arc<str> = mirror.into();
                let key = StateKey::Mirror {
                    mirror: Arc::clone(&mirror),
                };
                records.push(record(key, StateValue::Mirror(MirrorValue::default())));
                let value = TopicValue {
                    desired: desired.unwrap_or_default(),
                    ..TopicValue::default()
                };
                let topic = "t".into();
                let key = StateKey::Topic { mirror, topic };
                records.extend(desired.map(|_| record(key, StateValue::Topic(value))));
            }
            model.apply_records(0, (0..).zip(records).collect(), 4, true);
            let rival = |mirror: &str| model.rival(&mirror.into(), &"t".into());
            let found = (rival("a"), rival("b"));
            assert_eq!(
                (found.0.as_deref(), found.1.as_deref()),
                rivals,
                "{of_a:?} {of_b:?}"
            );
        }
    }

    #[test]
    fn states_of_a_deleted_state_topic_are_shown_until_the_new_one_has_a_coordinator() {
        let state = |state_epoch| StateRecord {
            key: StateKey::Mirror { mirror: "m".into() },
            value: Some(StateValue::Mirror(MirrorValue {
                state_epoch,
                ..MirrorValue::default()
            })),
        };
        let model = ReadModel::default();
        let shown = || model.mirror(&"m".into()).map(|value| value.state_epoch);
        model.begin(1);
        model.apply_records(0, vec![(0, state(7)), (1, coordinator(Some("a")))], 2, true);
        assert_eq!(model.restored(0, &Shard::default()), []);
        // The topic is deleted twice, the second time before any coordinator has taken over its
        // replacement.
        for _ in 0..2 {
            model.begin(1);
            model.apply_records(0, vec![(0, state(1))], 1, true);
            assert_eq!((shown(), model.end(0)), (Some(7), 1));
            assert_eq!(model.restored(0, &Shard::default()), [state(7)]);
        }
        assert_eq!((model.partitions(), model.is_loaded()), (1, true));
        model.apply_records(0, vec![(1, state(8)), (2, coordinator(Some("b")))], 3, true);
        assert_eq!((shown(), model.end(0)), (Some(8), 3));
        assert_eq!(model.restored(0, &Shard::default()), []);
    }
}
