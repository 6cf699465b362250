//! Defines the `Context` that all code for creating, configuring and repairing a mirror's topics
//! shares: both clusters, the settings, and accessors for the state topic. This file sends no
//! requests about topics to the clusters; `requests` and `describe` do.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use truemirror_config::NamePatterns;
use truemirror_coordinator::Pairing;
use truemirror_domain::records::align::CommonRecords;
use truemirror_domain::seen::Seen;
use truemirror_domain::side::BySide;
use truemirror_domain::standing::TopicUsage;
use truemirror_domain::state_topic::notes::{Note, NoteKind};
use truemirror_domain::state_topic::retention::Retention;
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::values::{MirrorPartition, PartitionValue, TopicValue};
use truemirror_domain::topics::unmirrored::Survivor;
use truemirror_domain::types::TopicId;
use truemirror_kafka::admin::negotiation::Negotiator;
use truemirror_kafka::cluster::Metadata;
use truemirror_kafka::network::connection::Connection;
use truemirror_removal::Settings;
use truemirror_takeover::Takeover;

use super::step_error::StepError;
use crate::access::fences::StandbyFences;
use crate::groups::LastRound;
use crate::jobs::context::MirrorContext;
use crate::jobs::source_topics::topic_ids;

/// What all code that manages the topics of one mirror needs.
pub(super) struct Context {
    pub(super) requests: super::requests::Requests,
    /// What the topics share with the other jobs of the mirror.
    pub(super) shared: MirrorContext,
    pub(super) state_topic: Arc<str>,
    pub(super) settings: Settings,
    /// `mirror.acls.public_topics`
    pub(super) public_topics: NamePatterns,
    /// Requests the final sync of consumer offsets when mirroring of a topic stops.
    pub(super) last_round: Option<LastRound>,
    pub(super) fences: Arc<StandbyFences>,
    /// Lets truemirror briefly join the destination as a broker, if that is configured.
    pub(super) takeover: Option<Takeover>,
    /// The link to the mirror in the opposite direction, if there is one.
    pub(super) pairing: Option<Arc<Pairing>>,
}

impl Deref for Context {
    type Target = MirrorContext;

    fn deref(&self) -> &MirrorContext {
        &self.shared
    }
}

impl Context {
    pub(super) fn negotiator<'c>(&'c self, connection: &'c Connection) -> Negotiator<'c> {
        Negotiator {
            connection,
            timeout: self.request_timeout,
            known_limit: &self.requests.known_batch_limit,
        }
    }

    /// True if this process coordinates the mirror. Only that process creates topics, adds
    /// partitions and applies config overrides.
    pub(super) fn coordinates(&self) -> bool {
        self.states.coordinates(&self.mirror)
    }

    /// The name of the mirror in the other direction.
    pub(super) fn pair(&self) -> Option<&Arc<str>> {
        self.pairing.as_ref().map(|pairing| &pairing.names.pair)
    }

    /// True for a topic config that is not copied.
    pub(super) fn excludes(&self, key: &str) -> bool {
        self.settings.config_exclude.matches(key)
    }

    pub(super) fn partition(&self, topic: &Arc<str>, index: i32) -> Option<PartitionValue> {
        let key = MirrorPartition::new(&self.mirror, topic, index);
        self.states.model().partition(&key)
    }

    pub(super) fn desired(&self, topic: &Arc<str>) -> DesiredState {
        self.record(topic).unwrap_or_default().desired
    }

    /// Returns the desired state that governs creating a topic, adding partitions and applying
    /// config overrides. A topic that is being stopped still counts as mirrored while new source
    /// partitions must be mirrored first.
    pub(super) fn prepared_for(&self, topic: &Arc<str>) -> DesiredState {
        let record = self.record(topic).unwrap_or_default();
        record.desired_of(PartitionState::Unknown)
    }

    /// True if this process must still write the note that a topic has its config overrides. Only a
    /// mirror with a reverse mirror needs it. Without the note, it would go unnoticed if an
    /// operator removed the overrides manually.
    pub(super) fn must_note_hold(&self, topic: &Arc<str>) -> bool {
        self.pairing.is_some()
            && self.coordinates()
            && self.record(topic).is_some_and(|record| record.is_held())
            && self.states.model().held_copy(&self.mirror, topic).is_none()
    }

    /// True if the topic no longer exists, and its state records are still being removed.
    pub(super) fn has_ended(&self, topic: &Arc<str>) -> bool {
        self.states
            .model()
            .note(&NoteKind::Ended.of(&self.mirror, topic))
            .is_some()
    }

    /// True if a repair may remove diverged records from the topic only with a stored approval.
    pub(super) fn needs_approval(&self, topic: &Arc<str>) -> bool {
        self.pairing.is_some() || self.ask_earlier(|earlier| earlier.needs_approval(topic))
    }

    /// For each partition, the latest period of mirroring between the topics with these IDs,
    /// according to both state topics.
    pub(super) fn newest_turns(
        &self,
        topic: &Arc<str>,
        ids: BySide<TopicId>,
        partitions: i32,
    ) -> Vec<CommonRecords> {
        self.ask_earlier(|earlier| earlier.shared(topic, ids, partitions))
    }

    /// Returns the destination's log end offset from when mirroring of the partition stopped.
    pub(super) fn stopped_end(&self, topic: &Arc<str>, index: i32) -> Option<i64> {
        let key = MirrorPartition::new(&self.mirror, topic, index);
        self.states.model().history(&key)?.log_end
    }

    /// Reads the current note of a topic, bypassing the cached view. Fails unless this process
    /// coordinates the mirror.
    pub(super) async fn read_note(
        &self,
        topic: &Arc<str>,
        kind: NoteKind,
    ) -> Result<Option<Note>, StepError> {
        Ok(self
            .states
            .note_here(&self.mirror, kind, Arc::clone(topic))
            .await?)
    }

    pub(super) async fn set_note(&self, topic: &Arc<str>, note: Note) -> Result<(), StepError> {
        let topics = vec![Arc::clone(topic)];
        Ok(self.states.set_notes(&self.mirror, topics, note).await?)
    }

    pub(super) async fn remove_note(
        &self,
        topic: &Arc<str>,
        kind: NoteKind,
    ) -> Result<(), StepError> {
        let topics = vec![Arc::clone(topic)];
        Ok(self.states.remove_notes(&self.mirror, topics, kind).await?)
    }

    /// Returns the topics that the reverse mirror used to replicate and has completely stopped.
    /// Their IDs are given in terms of this mirror's source and destination.
    pub(super) fn stopped_by_pair(&self) -> BTreeMap<Arc<str>, BySide<TopicId>> {
        let stopped = self.pairing.as_ref().and_then(|pairing| {
            let ids_of = |record: &TopicValue| {
                let was_copied = !record.is_unfinished() && record.last_round_made;
                was_copied.then(|| topic_ids(record).reversed())
            };
            Some(
                pairing
                    .records()
                    .there?
                    .pick_topics(&pairing.names.pair, ids_of),
            )
        });
        stopped.unwrap_or_default()
    }

    /// Looks in the source's metadata for a topic that was known earlier, as evidence that the
    /// source has not been wiped.
    pub(super) fn survivor(&self, source: &Metadata) -> Survivor {
        let pair = self.pairing.as_ref().map(|pairing| pairing.records());
        self.states.model().survivor(&self.mirror, pair, source)
    }

    /// Returns another mirror that takes precedence for this destination topic, if there is one.
    pub(super) fn rival(&self, topic: &Arc<str>) -> Option<Arc<str>> {
        self.states.model().rival(&self.mirror, topic)
    }

    /// Returns which mirrors use, or have used, this topic name on the destination. `copy` is the
    /// topic's ID in the destination's metadata, if it exists there.
    pub(super) fn usage(&self, topic: &Arc<str>, copy: Option<TopicId>) -> TopicUsage {
        TopicUsage {
            copy: Seen::found(copy),
            on_divergence: Some(self.settings.on_divergence),
            ..self.states.model().topic_usage(&self.mirror, topic)
        }
    }

    /// Reads the current state record of a topic, bypassing the cached view. Fails unless this
    /// process coordinates the mirror, so success also confirms that it may act.
    pub(super) async fn read_record(
        &self,
        topic: &Arc<str>,
    ) -> Result<Option<TopicValue>, StepError> {
        let topic = Arc::clone(topic);
        Ok(self.states.topic_here(&self.mirror, topic).await?)
    }

    pub(super) async fn write_record(
        &self,
        topic: &Arc<str>,
        value: TopicValue,
    ) -> Result<(), StepError> {
        let topic = Arc::clone(topic);
        let writing = self.states.decide(&self.mirror, move |draft, mirror| {
            draft.remember_within_turn(mirror, &topic, value)
        });
        ensure_written(writing.await?)
    }

    pub(super) async fn write_records(
        &self,
        records: BTreeMap<Arc<str>, TopicValue>,
    ) -> Result<(), StepError> {
        let writing = self.states.remember_all_within_turn(&self.mirror, records);
        ensure_written(writing.await?)
    }

    /// Like [`Self::write_record`], for a topic that is about to get its config overrides.
    pub(super) async fn write_record_with_retention(
        &self,
        topic: &Arc<str>,
        value: TopicValue,
        source_retention: Retention,
    ) -> Result<(), StepError> {
        let topic = Arc::clone(topic);
        let writing = self.states.decide(&self.mirror, move |draft, mirror| {
            let is_written = draft.remember_within_turn(mirror, &topic, value);
            if is_written {
                draft.set_note(mirror, &topic, Note::SourceRetention(source_retention));
            }
            is_written
        });
        ensure_written(writing.await?)
    }

    pub(super) async fn remove_record(&self, topic: &Arc<str>) -> Result<(), StepError> {
        let mirror = Arc::clone(&self.mirror);
        let topic = Arc::clone(topic);
        Ok(self.states.forget_topic(mirror, topic).await?)
    }
}

fn ensure_written(is_written: bool) -> Result<(), StepError> {
    if !is_written {
        return Err(StepError::Unreached("the topic is stopped".into()));
    }
    Ok(())
}
