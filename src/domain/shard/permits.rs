//! Stores permits in the state topic. A permit comes from an operator, or from a failover when the
//! old cluster returns. This file also records offsets that expired before they were saved. The
//! caller decides whether a repair may run.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::Draft;
use crate::state_topic::log_offsets::LogOffsets;
use crate::state_topic::notes::{Note, NoteKind, kinds};
use crate::state_topic::permit::{Grantor, RepairPermit};
use crate::state_topic::state::DesiredState;
use crate::types::TopicId;

impl Draft<'_> {
    fn permit(&self, mirror: &Arc<str>, topic: &Arc<str>) -> Option<&RepairPermit> {
        self.note(&NoteKind::RepairAllowed.of(mirror, topic))?
            .value::<kinds::RepairAllowed>()
    }

    /// Called when the old active cluster returns after a failover. Grants a permit on behalf of
    /// that failover, up to the `log_ends` that the cluster has now.
    ///
    /// This happens at most once in the turn that follows the failover, whose number is `turn`. So
    /// records that a producer writes later are never covered.
    pub fn note_return(
        &mut self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        turn: i32,
        log_ends: LogOffsets,
    ) {
        let is_in_turn = self
            .topic(mirror, topic)
            .is_some_and(|record| record.turn == turn && record.desired != DesiredState::Stopped);
        let has_note = |kind: NoteKind| self.note(&kind.of(mirror, topic)).is_some();
        if !is_in_turn || has_note(NoteKind::Returned) {
            return;
        }

        // Version 0.4.0 may already have run the repair for this failover, before an upgrade. The
        // failover must not permit a second one.
        let is_repaired = has_note(NoteKind::Repaired);
        let has_permit = self
            .permit(mirror, topic)
            .is_some_and(|permit| permit.log_ends.topic == log_ends.topic);
        if !is_repaired && !has_permit {
            let grantor = Grantor::Failover;
            self.set_note(
                mirror,
                topic,
                Note::RepairAllowed(RepairPermit { grantor, log_ends }),
            );
        }
        self.set_note(mirror, topic, Note::Returned);
    }

    /// Stores an operator's permit without log end offsets, which overrides the [safety
    /// checks](crate::failback::repair_guard) that block a repair. If the operator's command has
    /// already stored a permit with log end offsets, that one stays.
    pub fn allow_repair(&mut self, mirror: &Arc<str>, topic: &Arc<str>) {
        if self
            .permit(mirror, topic)
            .is_none_or(|permit| permit.grantor != Grantor::Operator)
        {
            self.set_note(mirror, topic, Note::RepairAllowed(RepairPermit::default()));
        }
    }

    /// Lowers the end offsets of a permit to those after a truncation. Otherwise a producer could
    /// write new records at the truncated offsets, and the permit would cover them too.
    pub fn narrow_permit(
        &mut self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        new_ends: &BTreeMap<i32, i64>,
    ) {
        if let Some(mut permit) = self.permit(mirror, topic).cloned() {
            permit
                .log_ends
                .lower_to(new_ends.iter().map(|(index, end)| (*index, *end)));
            self.set_note(mirror, topic, Note::RepairAllowed(permit));
        }
    }

    /// Removes a permit, unless an operator has given another one meanwhile.
    pub fn end_permit(&mut self, mirror: &Arc<str>, topic: &Arc<str>, permit: &RepairPermit) {
        if self.permit(mirror, topic) == Some(permit) {
            self.remove_note(NoteKind::RepairAllowed.of(mirror, topic));
        }
    }

    pub(super) fn remove_permit_unless_for(
        &mut self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        topic_id: TopicId,
    ) {
        let permit = self.permit(mirror, topic);
        if permit.is_some_and(|permit| permit.log_ends.of_topic(topic_id).is_none()) {
            self.remove_note(NoteKind::RepairAllowed.of(mirror, topic));
        }
    }

    /// Stores offsets that retention removed before they were mirrored or saved. Adds them to the
    /// earlier losses that no operator has acknowledged yet. The losses of one partition become one
    /// range.
    pub fn note_expired(
        &mut self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        lost: BTreeMap<i32, Range<i64>>,
    ) {
        let noted = self.note(&NoteKind::Expired.of(mirror, topic));
        let mut ranges = noted
            .and_then(Note::value::<kinds::Expired>)
            .cloned()
            .unwrap_or_default();
        for (index, range) in lost {
            let merged = ranges.entry(index).or_insert_with(|| range.clone());
            *merged = merged.start.min(range.start)..merged.end.max(range.end);
        }
        self.set_note(mirror, topic, Note::Expired(ranges));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::{Shard, TopicChange};

    const TOPIC_ID: TopicId = TopicId([7; 16]);

    fn ends(end: i64) -> LogOffsets {
        LogOffsets::new(TOPIC_ID, [(0, end)].into())
    }

    #[test]
    fn a_failover_approves_removing_only_the_records_that_the_old_cluster_has_on_its_return() {
        let mirror = Arc::from("m");
        let topic = Arc::from("t");
        let shard = Shard::default();
        let mut draft = Draft::new(&shard);
        draft.begin_topic(&mirror, &topic);
        let covered = |draft: &Draft<'_>| {
            draft
                .permit(&mirror, &topic)
                .map(|permit| permit.log_ends.clone())
        };

        draft.note_return(&mirror, &topic, 1, ends(100));
        assert_eq!(covered(&draft), None, "the turn has ended");

        draft.note_return(&mirror, &topic, 0, ends(100));
        draft.note_return(&mirror, &topic, 0, ends(120));
        assert_eq!(covered(&draft), Some(ends(100)));

        draft.narrow_permit(&mirror, &topic, &[(0, 80)].into());
        assert_eq!(covered(&draft), Some(ends(80)));

        let permit = draft.permit(&mirror, &topic).cloned().unwrap();
        draft.end_permit(&mirror, &topic, &permit);
        draft.note_return(&mirror, &topic, 0, ends(120));
        assert_eq!(covered(&draft), None, "the logs have been equal");
    }

    #[test]
    fn making_a_topic_writable_revokes_the_approval_to_remove_its_diverged_records() {
        let mirror = Arc::from("m");
        let topic = Arc::from("t");
        let shard = Shard::default();
        let mut draft = Draft::new(&shard);
        draft.begin_topic(&mirror, &topic);
        draft.note_return(&mirror, &topic, 0, ends(100));

        draft
            .change_topic(&mirror, &topic, TopicChange::Stop, None)
            .unwrap();

        assert_eq!(draft.permit(&mirror, &topic), None);
    }
}
