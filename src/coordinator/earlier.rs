//! Reads the [history](truemirror_domain::failback::history) of a topic from the state topics of
//! both clusters. Must not compare logs.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use truemirror_domain::failback::history::{Author, Fact, History};
use truemirror_domain::records::align::Shared;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_domain::types::{LeaderEpoch, TopicId, TopicPartition};

use super::ReadModel;

/// The state topics of both clusters.
#[derive(Clone, Copy, Debug)]
pub struct Earlier<'a> {
    /// The mirror that is to copy the topic.
    pub mirror: &'a Arc<str>,
    /// The state topic of the destination.
    pub here: &'a ReadModel,
    /// The state topic of the source, and the cluster id of the destination, if both are known.
    pub there: Option<(&'a ReadModel, &'a Arc<str>)>,
}

/// The rounds of a topic's partitions.
#[derive(Debug, Default)]
struct Found {
    facts: BTreeMap<i32, Vec<Fact>>,
    /// Stands for partitions without a recorded round, if the topic as a whole had one.
    of_topic: Option<Fact>,
}

impl Earlier<'_> {
    /// For each partition, the newest round between the topics with these ids.
    pub fn shared(
        &self,
        topic: &Arc<str>,
        source: TopicId,
        destination: TopicId,
        partitions: i32,
    ) -> Vec<Shared> {
        let mut found = self.find(topic, (source, destination), 0..partitions);
        let shared = |index| self.newest(&mut found, topic, index);
        (0..partitions).map(shared).collect()
    }

    /// Brings `known` up to date with the state topic of the destination. Keeps a round of the
    /// other direction.
    pub fn renewed(
        &self,
        partition: &TopicPartition,
        ids: (TopicId, TopicId),
        known: Shared,
    ) -> Shared {
        let topic = &partition.topic;
        let index = partition.partition;
        let mut found = self.find(topic, ids, index..index.saturating_add(1));
        let reverse = known
            .fact
            .filter(|fact| fact.author == Author::Reverse && fact.history.ids() == (ids.1, ids.0));
        found.facts.entry(index).or_default().extend(reverse);
        self.newest(&mut found, topic, index)
    }

    fn newest(&self, found: &mut Found, topic: &Arc<str>, index: i32) -> Shared {
        let mut facts = found.facts.remove(&index).unwrap_or_default();
        if facts.is_empty() {
            facts.extend(found.of_topic);
        }
        let key = MirrorPartition::new(self.mirror, topic, index);
        for Fact { history, .. } in facts
            .iter_mut()
            .filter(|fact| fact.author == Author::Reverse)
        {
            let first = self.there.map_or(0, |(there, _)| {
                there.first_offset(&key.partition, history.ids().into())
            });
            // A late start that has copied no record depends on no epoch of the original.
            if first > 0 && history.copied_end <= first {
                history.source_epoch = LeaderEpoch(i32::MAX);
            }
        }
        Shared::of(facts).with_state(&self.here.partition(&key).unwrap_or_default())
    }

    fn find(&self, topic: &Arc<str>, ids: (TopicId, TopicId), partitions: Range<i32>) -> Found {
        let mut found = Found::default();
        if ids.0.is_zero() || ids.1.is_zero() {
            return found;
        }
        let author = |mirror: Option<&Arc<str>>| match mirror == Some(self.mirror) {
            true => Author::Itself,
            false => Author::Another,
        };
        let mut mirrors = self.here.mirrors();
        // The record of a new mirror can come after those of its partitions.
        mirrors.entry(Arc::clone(self.mirror)).or_default();
        let here = (self.here, mirrors.into_keys());
        found.add(here, topic, ids, &partitions, author);
        if let Some((there, _)) = self.there {
            let there = (there, there.mirrors().into_keys());
            found.add(there, topic, (ids.1, ids.0), &partitions, |_| {
                Author::Reverse
            });
        }
        found
    }
}

impl Found {
    /// Adds the rounds in one state topic that copied the first of `ids` to the second. `author`
    /// gets `None` for a deleted mirror.
    fn add(
        &mut self,
        (model, mirrors): (&ReadModel, impl Iterator<Item = Arc<str>>),
        topic: &Arc<str>,
        ids: (TopicId, TopicId),
        partitions: &Range<i32>,
        author: impl Fn(Option<&Arc<str>>) -> Author,
    ) {
        let mut add = |index, history: History, author| {
            if history.ids() == ids && partitions.contains(&index) {
                let facts = self.facts.entry(index).or_default();
                facts.push(Fact { history, author });
            }
        };
        let mut related = None;
        for mirror in mirrors {
            let author = author(Some(&mirror));
            let known = model.topic(&mirror, topic);
            let known = known.filter(|one| one.destination_topic_id == ids.1);
            let has_copied = known
                .as_ref()
                .is_some_and(|one| one.source_topic_id == ids.0);
            // A stopped copy of a third topic also counts: it can be the end of a chain that began
            // at the other one.
            let is_stopped = known.is_some_and(|one| one.desired == DesiredState::Stopped);
            if (has_copied || is_stopped) && author != Author::Itself {
                related = Some(author);
            }
            for index in partitions.clone() {
                let key = MirrorPartition::new(&mirror, topic, index);
                let history = model.history(&key).or_else(|| {
                    let last = model.last_mirror(&key).filter(|_| has_copied)?;
                    Some(History::of_last_mirror(ids, last))
                });
                if let Some(history) = history {
                    // The mirror's own stopped copy of an earlier source topic has its producer
                    // ids, but is no copy of this source.
                    let (from, to) = history.ids();
                    if author == Author::Itself
                        && history.log_end.is_some()
                        && from != ids.0
                        && to == ids.1
                    {
                        related = related.or(Some(Author::Another));
                    }
                    add(index, history, author);
                }
            }
        }
        for stopped in model.stopped_topics(topic) {
            if stopped.destination_topic_id == ids.1 {
                related = Some(author(None));
            }
            for (index, history) in stopped.histories {
                add(index, history, author(None));
            }
        }
        let history = History::unknown(ids);
        let related = related.map(|author| Fact { history, author });
        self.of_topic = related.or(self.of_topic);
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::shard::{Draft, PartitionWrite, Shard, TopicChange};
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
            for record in draft.into_records() {
                self.shard.apply(0, record.clone());
                self.model.take(0, vec![(0, record)], 1, true);
            }
        }

        /// Records a stopped round of partition 0 of the topic `t`.
        fn stop(&mut self, mirror: &str, ids: (TopicId, TopicId), round: i32, copied_end: i64) {
            let mirror = mirror.into();
            let topic = "t".into();
            self.write(|draft| {
                draft.remember_mirror(&mirror, &"cluster".into(), false, 0);
                let value = TopicValue {
                    source_topic_id: ids.0,
                    destination_topic_id: ids.1,
                    ..TopicValue::default()
                };
                draft.remember_topic(&mirror, &topic, value);
                let stopped = draft.change_topic(&mirror, &topic, TopicChange::Stop, None);
                stopped.unwrap();
                let write = PartitionWrite {
                    history: Some(History {
                        round,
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

    /// For the mirror `forth` and two partitions: the end of the equal records, and the author of
    /// the newest round.
    fn found(at_a: &States, at_b: &States, source: TopicId) -> Vec<(i64, Option<Author>)> {
        let earlier = Earlier {
            mirror: &"forth".into(),
            here: &at_b.model,
            there: Some((&at_a.model, &"b".into())),
        };
        let shared = earlier.shared(&"t".into(), source, B, 2).into_iter();
        shared
            .map(|one| (one.below, one.fact.map(|fact| fact.author)))
            .collect()
    }

    #[test]
    fn a_stopped_copy_of_an_earlier_source_topic_shares_no_record() {
        let at_a = States::new();
        let mut at_b = States::new();
        at_b.stop("forth", (A, B), 1, 100);
        let shared = found(&at_a, &at_b, TopicId([3; 16]));
        assert_eq!(shared[0], (0, Some(Author::Another)));
    }

    #[test]
    fn the_history_outlives_its_mirrors_and_is_about_two_topic_ids() {
        use Author::{Another, Itself, Reverse};
        let mut at_a = States::new();
        let mut at_b = States::new();
        at_b.stop("forth", (A, B), 1, 100);
        assert_eq!(found(&at_a, &at_b, A), [(100, Some(Itself)), (0, None)]);
        // The source had lost its tail, so the way back ended lower. Partition 1 was added later.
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
}
