//! Works out from the state topics of both clusters which records two logs already have in common
//! from earlier mirroring, for example before a failback. It does not read the logs themselves.
//!
//! The mirror that had a turn is its *author*. For each partition, a turn leaves a
//! [history](truemirror_domain::failback::history): a state record that says up to which offset
//! both logs were equal. The newest one counts.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use truemirror_domain::failback::history::{Author, AuthoredTurn, History};
use truemirror_domain::records::align::CommonRecords;
use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::group_records::OffsetsByPartition;
use truemirror_domain::state_topic::notes::NoteKind;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_domain::types::{LeaderEpoch, TopicId, TopicPartition};

use super::ReadModel;

/// The state topics of both clusters, which say what earlier mirrors did with a topic.
#[derive(Clone, Copy, Debug)]
pub struct Earlier<'a> {
    /// The mirror that is to copy the topic.
    pub mirror: &'a Arc<str>,
    /// The state topic of the destination.
    pub here: &'a ReadModel,
    /// The state topic of the source, and the cluster id of the destination, if both are known.
    pub there: Option<(&'a ReadModel, &'a Arc<str>)>,
}

/// The turns that the state topics record for the partitions of a topic.
#[derive(Debug, Default)]
struct RecordedTurns {
    by_partition: BTreeMap<i32, Vec<AuthoredTurn>>,
    /// The fallback for a partition without a history, if the state record of its topic shows that
    /// there was a turn.
    of_topic: Option<AuthoredTurn>,
}

impl Earlier<'_> {
    /// Returns, for each partition, which records both logs have in common, according to the newest
    /// turn between these topic IDs.
    pub fn shared(
        &self,
        topic: &Arc<str>,
        ids: BySide<TopicId>,
        partitions: i32,
    ) -> Vec<CommonRecords> {
        let mut turns = self.find_turns(topic, ids, 0..partitions);
        (0..partitions)
            .map(|index| self.common_records(&mut turns, topic, index))
            .collect()
    }

    /// Returns [`Self::partition_began_at`] for each partition of a topic, with `i64::MAX` for an
    /// unknown offset.
    pub fn source_began_at(
        &self,
        topic: &Arc<str>,
        ids: BySide<TopicId>,
        partitions: i32,
    ) -> OffsetsByPartition {
        let began_at = |index| self.partition_began_at(&TopicPartition::of(topic, index), ids);
        (0..partitions)
            .map(|index| (index, began_at(index).unwrap_or(i64::MAX)))
            .collect()
    }

    /// Returns the lowest offset that the source can have had while clients used it. It lacks older
    /// records because mirroring into it skipped them, or because it lost them while it was the
    /// standby. `None` if that offset is unknown, or if the source's retention is shorter than
    /// intended.
    pub fn partition_began_at(&self, name: &TopicPartition, ids: BySide<TopicId>) -> Option<i64> {
        let without_note = || (!self.is_direction_chosen(&name.topic)).then_some(0);
        let noted_here = self.here.first_offset(name, ids.reversed());
        let Some((there, _)) = self.there else {
            return Some(noted_here.max(without_note()?));
        };

        if there.has_unintended_retention(&name.topic, ids.source) {
            return None;
        }

        let active_from = match there.active_from(name, ids.source) {
            Some(noted) => noted,
            // A site that has lost the state record of a topic writes no note at its failover.
            None if self.is_source_promoted(there, &name.topic) => return None,
            None => without_note()?,
        };
        let noted_there = there.first_offset(name, ids.reversed());
        Some(noted_here.max(noted_there).max(active_from))
    }

    /// True if a switch or failover at the source's site has made it active for the topic.
    fn is_source_promoted(&self, there: &ReadModel, topic: &Arc<str>) -> bool {
        let pair = self.here.mirror(self.mirror).and_then(|mirror| mirror.pair);
        let commands = pair.and_then(|pair| there.topic_commands(&pair, topic));
        commands.is_some_and(|commands| commands.own.is_some())
    }

    /// True if the topic has mirrors in both directions, and an operator has chosen its active
    /// cluster or still has to. The source may then have been the standby earlier without any state
    /// record that says so, for example after the state topic was lost.
    pub fn is_direction_chosen(&self, topic: &Arc<str>) -> bool {
        let mirror = self.here.mirror(self.mirror);
        let has_pair = mirror.is_some_and(|mirror| mirror.pair.is_some());
        let is_unrecorded = self.here.topic(self.mirror, topic).is_none();
        let choice = self.here.note(&NoteKind::Chosen.of(self.mirror, topic));
        has_pair && (is_unrecorded || choice.is_some())
    }

    /// Brings the `known` common records of a partition up to date with the state topic of the
    /// destination. If `known` comes from a turn in the other direction, that turn still counts,
    /// because only the source's state topic has it.
    pub fn renewed(
        &self,
        partition: &TopicPartition,
        ids: BySide<TopicId>,
        known: CommonRecords,
    ) -> CommonRecords {
        let topic = &partition.topic;
        let index = partition.partition;
        let mut turns = self.find_turns(topic, ids, index..index.saturating_add(1));

        let reverse = known
            .newest_turn
            .filter(|fact| fact.author == Author::Reverse && fact.history.ids() == ids.reversed());
        turns.by_partition.entry(index).or_default().extend(reverse);
        self.common_records(&mut turns, topic, index)
    }

    /// The common records of one partition, according to its newest turn. Removes the partition's
    /// entries from `turns`.
    fn common_records(
        &self,
        turns: &mut RecordedTurns,
        topic: &Arc<str>,
        index: i32,
    ) -> CommonRecords {
        let mut candidates = turns.by_partition.remove(&index).unwrap_or_default();
        if candidates.is_empty() {
            candidates.extend(turns.of_topic);
        }

        let key = MirrorPartition::new(self.mirror, topic, index);
        let of_other_direction = candidates
            .iter_mut()
            .filter(|turn| turn.author == Author::Reverse);
        for AuthoredTurn { history, .. } in of_other_direction {
            let copy_start = self.there.map_or(0, |(there, _)| {
                there.first_offset(&key.partition, history.ids())
            });
            // This reverse mirror skipped all old records and never copied a new one, so the two
            // logs have no record in common. The recorded leader epoch serves to detect that the
            // original has lost copied records. There are none to lose, so use the highest epoch,
            // which always passes that check.
            if copy_start > 0 && history.copied_end <= copy_start {
                history.source_epoch = LeaderEpoch(i32::MAX);
            }
        }

        let state = self.here.partition(&key).unwrap_or_default();
        CommonRecords::of(candidates).with_state(&state)
    }

    /// The turns of all mirrors, in both directions, between the topics with these ids.
    fn find_turns(
        &self,
        topic: &Arc<str>,
        ids: BySide<TopicId>,
        partitions: Range<i32>,
    ) -> RecordedTurns {
        let mut turns = RecordedTurns::default();
        // Without ids, a recorded turn could be about any earlier topic of this name.
        if ids.source.is_zero() || ids.destination.is_zero() {
            return turns;
        }

        let mut mirrors = self.here.mirrors();
        // Always include our own mirror: if it is new, the state records of its partitions may have
        // been read before its own.
        mirrors.entry(Arc::clone(self.mirror)).or_default();

        let author_of = |mirror: Option<&Arc<str>>| {
            if mirror == Some(self.mirror) {
                Author::Itself
            } else {
                Author::Another
            }
        };
        turns.add(
            self.here,
            mirrors.into_keys(),
            topic,
            ids,
            &partitions,
            author_of,
        );

        if let Some((there, _)) = self.there {
            let mirrors = there.mirrors().into_keys();
            turns.add(there, mirrors, topic, ids.reversed(), &partitions, |_| {
                Author::Reverse
            });
        }
        turns
    }
}

impl RecordedTurns {
    /// Adds the turns in one state topic that copied `ids.source` to `ids.destination`. The
    /// argument of `author_of` is the name of a mirror, or `None` for a deleted mirror.
    fn add(
        &mut self,
        model: &ReadModel,
        mirrors: impl Iterator<Item = Arc<str>>,
        topic: &Arc<str>,
        ids: BySide<TopicId>,
        partitions: &Range<i32>,
        author_of: impl Fn(Option<&Arc<str>>) -> Author,
    ) {
        let mut add_turn = |index, history: History, author| {
            if history.ids() == ids && partitions.contains(&index) {
                let facts = self.by_partition.entry(index).or_default();
                facts.push(AuthoredTurn { history, author });
            }
        };

        // The author of a turn that is known only from the state record of the topic, and not from
        // the history of a partition.
        let mut topic_author = None;
        for mirror in mirrors {
            let author = author_of(Some(&mirror));
            let record = model.topic(&mirror, topic);
            let record = record.filter(|record| record.destination_topic_id == ids.destination);
            let has_copied = record
                .as_ref()
                .is_some_and(|record| record.source_topic_id == ids.source);
            // A mirror that copied from a different source topic and was then stopped counts too.
            // That topic can itself be a copy of `ids.source`, so both logs can have common
            // records.
            let is_stopped = record.is_some_and(|record| record.desired == DesiredState::Stopped);
            if (has_copied || is_stopped) && author != Author::Itself {
                topic_author = Some(author);
            }

            for index in partitions.clone() {
                let key = MirrorPartition::new(&mirror, topic, index);
                let mut history = model.history(&key);
                if history.is_none() && has_copied {
                    let last = model.last_mirror(&key);
                    history = last.map(|last| History::of_last_mirror(ids, last));
                }
                let Some(history) = history else { continue };

                // Our mirror has copied an earlier source topic into the destination topic, and was
                // then stopped. Those records carry our producer IDs, but are not copies of the
                // present source topic. So they count as the work of another mirror.
                let copied = history.ids();
                let is_of_earlier_source =
                    copied.source != ids.source && copied.destination == ids.destination;
                if author == Author::Itself && history.log_end.is_some() && is_of_earlier_source {
                    topic_author = topic_author.or(Some(Author::Another));
                }
                add_turn(index, history, author);
            }
        }

        for stopped in model.stopped_topics(topic) {
            if stopped.destination_topic_id == ids.destination {
                topic_author = Some(author_of(None));
            }
            for (index, history) in stopped.histories {
                add_turn(index, history, author_of(None));
            }
        }

        let history = History::unknown(ids);
        let of_topic = topic_author.map(|author| AuthoredTurn { history, author });
        self.of_topic = of_topic.or(self.of_topic);
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::shard::{Draft, PartitionWrite, Shard, TopicChange};
    use truemirror_domain::state_topic::notes::Note;
    use truemirror_domain::state_topic::values::TopicValue;
    use truemirror_domain::types::LeaderEpoch;

    use super::*;

    const A: TopicId = TopicId([1; 16]);
    const B: TopicId = TopicId([2; 16]);

    /// A state topic with one partition.
    #[derive(Default)]
    struct States {
        shard: Shard,
        model: ReadModel,
    }

    impl States {
        fn new() -> Self {
            let states = Self::default();
            states.model.begin(1);
            states
        }

        fn write(&mut self, change: impl FnOnce(&mut Draft<'_>)) {
            let mut draft = Draft::new(&self.shard);
            change(&mut draft);
            for record in draft.finish() {
                self.shard.apply(0, record.clone());
                self.model.apply_records(0, vec![(0, record)], 1, true);
            }
        }

        /// Records that the turn with this `number` has ended for partition 0 of the topic `t`.
        fn stop(&mut self, mirror: &str, ids: (TopicId, TopicId), number: i32, copied_end: i64) {
            let mirror = mirror.into();
            let topic = "t".into();
            let ids = BySide {
                source: ids.0,
                destination: ids.1,
            };
            self.write(|draft| {
                draft.remember_mirror(&mirror, &"cluster".into(), false, 0);
                let value = TopicValue {
                    source_topic_id: ids.source,
                    destination_topic_id: ids.destination,
                    ..TopicValue::default()
                };
                draft.remember_topic(&mirror, &topic, value);
                let stopped = draft.change_topic(&mirror, &topic, TopicChange::Stop, None);
                stopped.unwrap();
                let write = PartitionWrite {
                    history: Some(History {
                        number,
                        copied_end,
                        source_epoch: LeaderEpoch(0),
                        log_end: Some(copied_end + 1),
                        ..History::unknown(ids)
                    }),
                    ..PartitionWrite::default()
                };
                let key = MirrorPartition::new(&mirror, &topic, 0);
                draft.write_partition(&key, &write).unwrap();
            });
        }

        fn delete(&mut self, mirror: &str) {
            self.write(|draft| draft.forget_mirror(&mirror.into()));
        }
    }

    /// Returns, for the mirror `forth` and two partitions, the end of the common records and the
    /// author of the newest turn.
    fn found(at_a: &States, at_b: &States, source: TopicId) -> Vec<(i64, Option<Author>)> {
        let earlier = Earlier {
            mirror: &"forth".into(),
            here: &at_b.model,
            there: Some((&at_a.model, &"b".into())),
        };
        let ids = BySide {
            source,
            destination: B,
        };
        let shared = earlier.shared(&"t".into(), ids, 2).into_iter();
        shared
            .map(|one| (one.shared_end, one.newest_turn.map(|turn| turn.author)))
            .collect()
    }

    #[test]
    fn a_copy_of_an_earlier_source_topic_has_no_records_in_common_with_the_new_one() {
        let at_a = States::new();
        let mut at_b = States::new();
        at_b.stop("forth", (A, B), 1, 100);
        let shared = found(&at_a, &at_b, TopicId([3; 16]));
        assert_eq!(shared[0], (0, Some(Author::Another)));
    }

    #[test]
    fn the_end_of_the_common_records_is_kept_per_topic_ids_even_after_mirror_deletion() {
        use Author::{Another, Itself, Reverse};
        let mut at_a = States::new();
        let mut at_b = States::new();
        at_b.stop("forth", (A, B), 1, 100);
        assert_eq!(found(&at_a, &at_b, A), [(100, Some(Itself)), (0, None)]);
        // The source had lost its tail, so the reverse mirror ended at a lower offset. Partition 1
        // was added later.
        at_a.stop("back", (B, A), 2, 90);
        let back = [(90, Some(Reverse)), (0, Some(Reverse))];
        assert_eq!(found(&at_a, &at_b, A), back);
        at_a.delete("back");
        at_b.delete("forth");
        assert_eq!(found(&at_a, &at_b, A), back);
        at_b.stop("forth", (A, B), 3, 200);
        at_b.delete("forth");
        assert_eq!(found(&at_a, &at_b, A)[0], (200, Some(Another)));
        assert_eq!(found(&at_a, &at_b, TopicId([3; 16]))[0].0, 0);
    }

    #[test]
    fn the_first_offset_of_a_source_is_unknown_if_an_operator_chooses_the_active_cluster() {
        let mirror = "m".into();
        let topic = "t".into();
        let ids = BySide {
            source: A,
            destination: B,
        };
        let began_at = |states: &States| {
            let earlier = Earlier {
                mirror: &mirror,
                here: &states.model,
                there: None,
            };
            earlier.source_began_at(&topic, ids, 1)[&0]
        };

        let mut states = States::new();
        states.write(|draft| draft.remember_mirror(&mirror, &"cluster".into(), false, 0));
        assert_eq!(began_at(&states), 0, "without a pair");

        states.write(|draft| draft.name_pair(&mirror, Some("back".into())));
        assert_eq!(began_at(&states), i64::MAX, "before the choice");

        states.write(|draft| {
            draft.remember_topic(&mirror, &topic, TopicValue::default());
        });
        assert_eq!(began_at(&states), 0, "in a copy that began automatically");

        states.write(|draft| draft.set_note(&mirror, &topic, Note::Chosen));
        assert_eq!(began_at(&states), i64::MAX, "after the choice");
    }
}
