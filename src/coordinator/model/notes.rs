//! Looks up notes in the read model.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::references::QuotaNotes;
use truemirror_domain::state_topic::differences::NotedDifferences;
use truemirror_domain::state_topic::early_rescue::EarlyRescue;
use truemirror_domain::state_topic::group_records::OffsetsByPartition;
use truemirror_domain::state_topic::late_start::LateStart;
use truemirror_domain::state_topic::notes::{NoteKind, kinds};
use truemirror_domain::state_topic::size_limit::{RaisedLimit, SuspendedLimit};
use truemirror_domain::types::{TopicId, TopicPartition};

use super::{ReadModel, notes_about};

impl ReadModel {
    /// The log start offset that a partition had when clients moved to this cluster, if a mirror
    /// has noted it for the topic with this ID.
    pub fn active_from(&self, name: &TopicPartition, topic_id: TopicId) -> Option<i64> {
        let shards = self.read();
        let notes = notes_about::<kinds::ActiveFrom>(&shards, &name.topic);
        let log_starts = notes.filter_map(|(_, note)| note.of_topic(topic_id));

        // A partition that was added after the note was written began at offset 0.
        log_starts
            .map(|starts| starts.get(&name.partition).copied().unwrap_or(0))
            .max()
    }

    /// Returns, for each topic, the source's end offsets when mirroring began
    /// (`Note::FirstEnds`).
    pub fn first_ends(&self, mirror: &Arc<str>) -> BTreeMap<Arc<str>, OffsetsByPartition> {
        self.note_values::<kinds::FirstEnds>(mirror)
    }

    /// Returns, for each topic whose older records were skipped, where mirroring began
    /// (`Note::LateStart`).
    pub fn late_starts(&self, mirror: &Arc<str>) -> BTreeMap<Arc<str>, LateStart> {
        self.note_values::<kinds::LateStart>(mirror)
    }

    /// The persistent differences between the mirror's two clusters (`Note::Differences`).
    pub fn differences(&self, mirror: &Arc<str>) -> NotedDifferences {
        self.mirror_note::<kinds::Differences>(mirror)
            .unwrap_or_default()
    }

    /// True if an operator has dismissed the warning about this rescue topic, in any mirror.
    pub fn is_acknowledged(&self, rescue_topic: &Arc<str>) -> bool {
        let mut mirrors = self.mirrors().into_keys();
        mirrors.any(|mirror| {
            self.note(&NoteKind::Acknowledged.of(&mirror, rescue_topic))
                .is_some()
        })
    }

    /// The progress of saving records to this rescue topic before their repair was approved
    /// (`Note::EarlyRescue`). Looks at all mirrors, including deleted ones.
    pub fn early_rescue(&self, rescue_topic: &Arc<str>) -> Option<EarlyRescue> {
        let shards = self.read();
        let (_, rescue) = notes_about::<kinds::EarlyRescue>(&shards, rescue_topic).next()?;
        Some(rescue.clone())
    }

    /// Returns, for each partition, where mirroring ended in the failover that left the records of
    /// this rescue topic behind (`Note::FailoverOffsets`). Looks at all mirrors.
    pub fn failover_offsets(&self, rescue_topic: &Arc<str>) -> Option<OffsetsByPartition> {
        let mut mirrors = self.mirrors().into_keys();
        mirrors.find_map(|mirror| self.note_value::<kinds::FailoverOffsets>(&mirror, rescue_topic))
    }

    /// The topics whose `retention.bytes` a stop has raised.
    pub fn raised_limits(&self, mirror: &Arc<str>) -> BTreeMap<Arc<str>, RaisedLimit> {
        self.pick_notes(NoteKind::LimitRaised, mirror, |note| {
            note.value::<kinds::LimitRaised>()?.size.as_ref()
        })
    }

    /// The topics whose `retention.ms` a stop has left unlimited.
    pub fn suspended_limits(&self, mirror: &Arc<str>) -> BTreeMap<Arc<str>, SuspendedLimit> {
        self.pick_notes(NoteKind::LimitRaised, mirror, |note| {
            note.value::<kinds::LimitRaised>()?.time.as_ref()
        })
    }

    /// The client quotas that a mirror has found on its source. Other mirrors must not undo them.
    pub fn quota_notes(&self, mirror: &Arc<str>) -> QuotaNotes {
        self.note_values::<kinds::Quota>(mirror)
    }
}
