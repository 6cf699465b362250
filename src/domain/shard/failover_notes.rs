//! Maintains the note that describes the failover of a topic. It is written when an operator stops
//! the topic, and later gets the result, including any records that were not mirrored.
//! Acknowledging those missing records removes it. The [`FailoverPoint`] is written along with it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Command, Draft, Refusal, StopOptions};
use crate::failback::planner::plan;
use crate::failback::snapshot::Direction;
use crate::state_topic::failover::{FailoverNote, FailoverResult};
use crate::state_topic::failover_point::{FailoverPoint, OldCluster};
use crate::state_topic::log_offsets::LogOffsets;
use crate::state_topic::notes::{Note, NoteKey, NoteKind, kinds};
use crate::state_topic::state::DesiredState;
use crate::state_topic::unmirrored::Unmirrored;
use crate::state_topic::values::Addition;

/// The facts about a stop that the caller must supply, because they are not in the state topic
/// partition of the mirror.
#[derive(Clone, Debug, Default)]
pub struct FailoverFacts {
    /// The source has responded during this stop, or to the command that has ordered it.
    pub source_has_answered: bool,
    /// The source's high watermarks when the command began, as far as its leaders have responded.
    pub source_ends: BTreeMap<Arc<str>, LogOffsets>,
    /// The topics with a partition that an earlier stop has left STOPPED.
    pub still_stopped: BTreeSet<Arc<str>>,
}

impl Draft<'_> {
    fn failover_note(&self, mirror: &Arc<str>, topic: &Arc<str>) -> Option<&FailoverNote> {
        self.note(&NoteKind::Stop.of(mirror, topic))?
            .value::<kinds::Stop>()
    }

    /// Stops topics for an operator, and writes a stop note for each topic whose clients move off
    /// the source with this stop. A repeated stop keeps the first note, unless clients may have
    /// used the other cluster since then. That is possible in a pair, for example after a failover
    /// at both sites.
    pub fn fail_over_topics(
        &mut self,
        mirror: &Arc<str>,
        topics: &[(Arc<str>, Option<Addition>)],
        options: StopOptions,
        command: Option<&Command>,
        facts: &FailoverFacts,
    ) -> Vec<Result<(), Refusal>> {
        let is_copied = |topic: &&Arc<str>| {
            let record = self.topic(mirror, topic);
            record.is_some_and(|record| record.desired != DesiredState::Stopped)
        };
        let names = topics.iter().map(|(name, _)| name);
        let has_lost_original = |topic: &&Arc<str>| {
            self.unmirrored(mirror, topic)
                .is_some_and(Unmirrored::has_lost_original)
        };
        let deleted: BTreeSet<_> = names.clone().filter(has_lost_original).collect();
        let copied: BTreeSet<_> = names.filter(is_copied).collect();
        let promoted = command.map(|command| self.promoted_by(mirror, command));

        let outcomes = self.stop_topics(mirror, topics, options, command);

        for ((topic, _), outcome) in topics.iter().zip(&outcomes) {
            // A topic that the source has only just created gets its first state record from this
            // stop. It is mirrored before the stop completes, so it needs a note too.
            let is_added = self.failover_note(mirror, topic).is_none()
                && self
                    .topic(mirror, topic)
                    .is_some_and(|record| record.stop_adds.is_some());
            let ends_copy = copied.contains(topic) || is_added;
            let is_promoted = promoted.as_ref().is_some_and(|names| {
                names.contains(topic)
                    || (!facts.source_has_answered && self.has_source_returned(mirror, topic))
            });

            if outcome.is_err() || options.dry_run {
                continue;
            }

            // `ActiveFrom` has the log start offsets from when this cluster became active. Clients
            // may have used the other cluster since an earlier stop, while retention continued
            // here. So the offsets are removed, and will be stored again, unless this stop only
            // repeats the earlier one.
            let source_ends = facts.source_ends.get(topic);
            if ends_copy || is_promoted || !self.is_source_unchanged(mirror, topic, source_ends) {
                self.remove_note(NoteKind::ActiveFrom.of(mirror, topic));
            }
            if ends_copy || is_promoted {
                let note = FailoverNote {
                    source_has_answered: facts.source_has_answered,
                    // A deleted topic has no last records to wait for.
                    is_abandoned: deleted.contains(topic),
                    is_uncopied: !ends_copy || facts.still_stopped.contains(topic),
                    ..FailoverNote::default()
                };
                self.set_note(mirror, topic, Note::Stop(note));
                if facts.source_has_answered {
                    let ends = source_ends.cloned().unwrap_or_default();
                    self.note_source_ends(mirror, topic, ends);
                } else {
                    self.remove_note(NoteKind::FailoverTime.of(mirror, topic));
                }
            }
        }
        outcomes
    }

    /// True if the source still has the end offsets at which the last failover found it, so that no
    /// producer has used it since.
    fn is_source_unchanged(
        &self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        source_ends: Option<&LogOffsets>,
    ) -> bool {
        let note = self.note(&NoteKind::FailoverTime.of(mirror, topic));
        let point = note.and_then(Note::value::<kinds::FailoverTime>);
        match point.map(|point| &point.old_cluster) {
            Some(OldCluster::Responded(ends)) => source_ends == Some(ends),
            Some(OldCluster::Unknown | OldCluster::Unreachable) | None => false,
        }
    }

    fn note_source_ends(&mut self, mirror: &Arc<str>, topic: &Arc<str>, ends: LogOffsets) {
        let point = FailoverPoint {
            time_ms: None,
            old_cluster: OldCluster::Responded(ends),
        };
        self.set_note(mirror, topic, Note::FailoverTime(point));
    }

    /// True if the source was down when this topic was stopped, and may have returned: truemirror
    /// has reached it since, or no longer checks it for new records. The source may then have
    /// become active without this site's knowledge.
    fn has_source_returned(&self, mirror: &Arc<str>, topic: &Arc<str>) -> bool {
        let was_dead = self
            .failover_note(mirror, topic)
            .is_some_and(|note| !note.source_has_answered);
        let watch = self
            .topic(mirror, topic)
            .and_then(|record| record.source_watch.as_ref());
        was_dead && watch.is_some_and(|watch| watch.is_over || !watch.partitions.is_empty())
    }

    /// Returns the topics whose clients may have been using the other cluster up to this command.
    fn promoted_by(&self, mirror: &Arc<str>, command: &Command) -> BTreeSet<Arc<str>> {
        let mut snapshot = command.snapshot.clone();
        self.renew_snapshot(mirror, &mut snapshot);

        let mut topics = plan(&snapshot).topics;
        topics.retain(|_, topic| topic.direction != Direction::Destination);
        topics.into_keys().collect()
    }

    /// Returns the [`Note::FailoverTime`] notes that are due, without their time: one for each
    /// failover that gets its result in this draft.
    pub fn due_failover_times(&self) -> Vec<(NoteKey, OldCluster)> {
        let has_result = |note: Option<&Note>| {
            note.and_then(Note::value::<kinds::Stop>)
                .is_some_and(|stop| stop.result.is_some())
        };
        let is_switched = |key: &NoteKey| {
            self.note(&NoteKind::Switched.of(&key.mirror, &key.topic))
                .is_some()
        };

        self.drafted_notes(NoteKind::Stop.of_mirror(&Arc::default()))
            .filter(|key| has_result(self.note(key)) && !has_result(self.shard.note(key)))
            .filter(|key| !is_switched(key))
            .map(|key| {
                let stop = self.failover_note(&key.mirror, &key.topic);
                let key = NoteKind::FailoverTime.of(&key.mirror, &key.topic);
                let point = self.note(&key).and_then(Note::value::<kinds::FailoverTime>);
                let old_cluster = OldCluster::of(point, stop);
                (key, old_cluster)
            })
            .collect()
    }

    /// Makes an incomplete stop of the topic give up waiting for the source. The records that are
    /// not mirrored yet stay at the source, and the result of the stop counts them as missing.
    pub fn abandon_source(&mut self, mirror: &Arc<str>, topic: &Arc<str>) {
        let is_stopping = self.topic(mirror, topic).is_some_and(|record| {
            record.desired == DesiredState::Stopped && record.is_unfinished()
        });
        if is_stopping {
            let note = FailoverNote {
                is_abandoned: true,
                ..self
                    .failover_note(mirror, topic)
                    .cloned()
                    .unwrap_or_default()
            };
            self.set_note(mirror, topic, Note::Stop(note));
        }
    }

    /// Stores the result of a stop, unless it already has one.
    pub fn record_failover_result(
        &mut self,
        mirror: &Arc<str>,
        topic: &Arc<str>,
        result: FailoverResult,
    ) {
        let Some(note) = self.failover_note(mirror, topic) else {
            return;
        };
        if note.result.is_some() {
            return;
        }

        // If the source was unreachable when the command began, the offsets of its first response
        // stand in.
        let was_unreachable = !note.source_has_answered;
        let partitions = result.partitions.iter();
        let first_ends = partitions
            .filter_map(|(index, partition)| Some((*index, partition.first_source_end()?)));
        let topic_id = self.topic(mirror, topic).map(|old| old.source_topic_id);
        let first_ends = LogOffsets::new(topic_id.unwrap_or_default(), first_ends.collect());

        let mut partitions = result.partitions.values();
        let has_answered_owner = partitions.any(|partition| partition.source_end_offset.is_some());
        let note = FailoverNote {
            source_has_answered: note.source_has_answered || has_answered_owner,
            result: Some(result.abridged()),
            ..*note
        };
        if was_unreachable && note.has_found_source_up() {
            self.note_source_ends(mirror, topic, first_ends);
        }
        self.set_note(mirror, topic, Note::Stop(note));
    }

    pub(super) fn acknowledge_missing_records(&mut self, mirror: &Arc<str>, topic: &Arc<str>) {
        let note = self.failover_note(mirror, topic);
        if note.is_some_and(FailoverNote::may_be_missing_records) {
            self.remove_note(NoteKind::Stop.of(mirror, topic));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::Shard;
    use crate::state_topic::values::{MirrorValue, StateKey, StateValue, TopicValue};

    /// Stops a mirrored topic once for each of the `facts`, and returns its note.
    fn note_after(dry_run: bool, facts: &[FailoverFacts]) -> Option<FailoverNote> {
        let mirror = Arc::from("east");
        let topic = Arc::from("orders");
        let options = StopOptions {
            seen_offset: None,
            dry_run,
            is_for_all: true,
            raise_epochs: false,
        };

        let shard = Shard::default();
        let mut draft = Draft::new(&shard);
        draft.put(
            StateKey::Mirror {
                mirror: Arc::clone(&mirror),
            },
            Some(StateValue::Mirror(MirrorValue::default())),
        );
        draft.put_topic(&mirror, &topic, TopicValue::default());

        let topics = [(Arc::clone(&topic), None)];
        for facts in facts {
            let outcomes = draft.fail_over_topics(&mirror, &topics, options, None, facts);
            assert_eq!(outcomes, [Ok(())]);
        }
        draft.failover_note(&mirror, &topic).cloned()
    }

    #[test]
    fn a_repeated_or_dry_run_failover_keeps_the_stored_details_of_the_first_failover() {
        let first = FailoverFacts {
            source_has_answered: true,
            ..FailoverFacts::default()
        };
        let repeated = FailoverFacts {
            source_has_answered: false,
            still_stopped: ["orders".into()].into(),
            ..FailoverFacts::default()
        };
        let facts = [first, repeated];

        let expected = FailoverNote {
            source_has_answered: true,
            ..FailoverNote::default()
        };
        assert_eq!(note_after(false, &facts), Some(expected));
        assert_eq!(note_after(true, &facts), None);

        let right_after_start = note_after(false, &facts[1..]).unwrap();
        assert!(right_after_start.is_uncopied);
    }
}
