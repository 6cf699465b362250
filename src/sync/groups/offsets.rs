//! Compares each group's committed offsets on the source and the destination, and tracks which
//! offsets on the destination truemirror committed itself, as opposed to a consumer. From that it
//! derives the offsets to commit. It also derives the state records to write beforehand, which list
//! those offsets, so that they are recognized after a restart. It sends no requests, and
//! `domain::groups` has the rules for a single offset.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use truemirror_domain::groups::own_offsets::{OwnOffsetTracker, TopicOffsets};
use truemirror_domain::groups::{OffsetVerdict, offset_verdict};
use truemirror_domain::state_topic::group_records::{
    GroupKey, GroupRecords, GroupValue, group_offsets_key, own_offsets,
};
use truemirror_domain::types::{BrokerId, TopicId, TopicPartition};
use truemirror_kafka::consumer_groups::offsets::{Committed, Logs};

use super::records::Change;

/// An offset is committed again after this time, because brokers expire offsets that nobody renews
/// (`offsets.retention.minutes`).
pub(super) const RENEWED_AFTER: Duration = Duration::from_secs(3_600);

/// The number of OffsetCommit requests in flight. A broker responds only once the offsets are
/// replicated.
pub(super) const COMMITS_AT_ONCE: usize = 32;

/// The committed offsets of one group.
pub(super) type Offsets = BTreeMap<TopicPartition, Committed>;

pub(super) type OffsetsByGroup = BTreeMap<Arc<str>, Offsets>;

/// The offsets of one group at the destination.
#[derive(Debug)]
pub(super) struct DestinationGroup {
    /// The group's coordinator.
    pub(super) coordinator: BrokerId,
    pub(super) offsets: Offsets,
}

/// The partitions whose consumer offsets are synced, each with the ID of its destination topic.
pub(super) type Copies = BTreeMap<TopicPartition, TopicId>;

pub(super) fn commit_of(offset: i64) -> Committed {
    Committed {
        offset,
        metadata: "".into(),
    }
}

/// The offsets of a group by topic.
pub(super) fn by_topic(offsets: &Offsets) -> BTreeMap<Arc<str>, TopicOffsets> {
    let mut topics: BTreeMap<Arc<str>, TopicOffsets> = BTreeMap::new();
    for (name, committed) in offsets {
        let topic = topics.entry(Arc::clone(&name.topic)).or_default();
        topic.insert(name.partition, committed.offset);
    }
    topics
}

/// True if any group has a higher offset on the destination than on the source.
pub(super) fn has_higher_offset(
    at_source: &OffsetsByGroup,
    at_destination: &BTreeMap<Arc<str>, DestinationGroup>,
) -> bool {
    at_destination.iter().any(|(group, own)| {
        let mut offsets = at_source.get(group).into_iter().flatten();
        offsets.any(|(name, source)| {
            own.offsets
                .get(name)
                .is_some_and(|own| own.offset > source.offset)
        })
    })
}

/// What truemirror has committed for one group in one topic.
#[derive(Debug)]
struct Tracked {
    tracker: OwnOffsetTracker,
    /// When this process last committed all offsets.
    renewed_at: Option<Instant>,
}

impl Tracked {
    fn is_fresh(&self) -> bool {
        self.renewed_at
            .is_some_and(|at| at.elapsed() < RENEWED_AFTER)
    }

    /// True if truemirror has committed this offset, and need not renew it yet.
    fn is_freshly_committed(&self, partition: i32, offset: i64) -> bool {
        self.is_fresh() && self.tracker.has(partition, offset)
    }
}

/// The values are boxed, because a `BTreeMap` node has room for eleven of them, and most groups
/// read fewer topics.
type TrackedByTopic = BTreeMap<Arc<str>, Box<Tracked>>;

fn retain_recorded(group: &Arc<str>, topics: &mut TrackedByTopic, records: &GroupRecords) {
    topics.retain(|topic, known| {
        let record = own_offsets(records, topic, group);
        record.is_some() && record == known.tracker.record()
    });
}

/// The offsets that truemirror has committed at the destination, by group and topic.
#[derive(Debug)]
pub(super) struct OurOffsets {
    known: BTreeMap<Arc<str>, TrackedByTopic>,
    since: Instant,
}

impl OurOffsets {
    pub(super) fn new() -> Self {
        Self {
            known: BTreeMap::new(),
            since: Instant::now(),
        }
    }

    fn of(&self, group: &str, name: &TopicPartition) -> Option<&Tracked> {
        Some(self.known.get(group)?.get(&name.topic)?)
    }

    /// Forgets the offsets whose state record has changed or is gone.
    pub(super) fn forget_outdated(&mut self, records: &GroupRecords) {
        self.known.retain(|group, topics| {
            retain_recorded(group, topics, records);
            !topics.is_empty()
        });
    }

    /// Starts tracking the offsets of the groups in `at_source`, from their state records.
    ///
    /// A group can have offsets on the destination from before this period of mirroring, and may
    /// have to be rewound first. Its topic is skipped until that has been checked and done, so that
    /// nothing is committed there.
    pub(super) fn load(
        &mut self,
        records: &GroupRecords,
        at_source: &OffsetsByGroup,
        at_destination: &BTreeMap<Arc<str>, DestinationGroup>,
    ) {
        for (group, offsets) in at_source {
            if let Some(topics) = self.known.get_mut(group) {
                retain_recorded(group, topics, records);
            }
            let Some(at_destination) = at_destination.get(group) else {
                continue;
            };

            let mut at_destination = by_topic(&at_destination.offsets);
            for topic in by_topic(offsets).into_keys() {
                let at_destination = at_destination.remove(&topic).unwrap_or_default();
                let record = own_offsets(records, &topic, group);
                let inherited = GroupKey::Inherited {
                    topic: Arc::clone(&topic),
                };
                let waits = match record {
                    Some(record) => !record.limits.is_empty(),
                    None => !at_destination.is_empty() && records.contains_key(&inherited),
                };

                if !waits {
                    let topics = self.known.entry(Arc::clone(group)).or_default();
                    topics.entry(topic).or_insert_with(|| {
                        Box::new(Tracked {
                            tracker: OwnOffsetTracker::new(
                                record,
                                &at_destination,
                                self.since.elapsed(),
                            ),
                            renewed_at: None,
                        })
                    });
                }
            }
        }
    }

    /// Makes the next state records for these topics list the exact offsets. A group that commits
    /// often otherwise gets a wildcard, which covers any offset.
    pub(super) fn settle(&mut self, topics: &BTreeSet<Arc<str>>) {
        for (topic, known) in self.known.values_mut().flatten() {
            if topics.contains(topic) {
                known.tracker.settle();
            }
        }
    }

    /// Returns true if this offset was committed by truemirror rather than by a client.
    pub(super) fn has_committed(&self, group: &str, name: &TopicPartition, offset: i64) -> bool {
        self.of(group, name)
            .is_some_and(|known| known.tracker.has(name.partition, offset))
    }

    /// Returns the source's offsets that differ from the destination's, and those that must be
    /// committed again so that they do not expire.
    pub(super) fn differing(
        &self,
        at_source: &OffsetsByGroup,
        at_destination: &BTreeMap<Arc<str>, DestinationGroup>,
    ) -> OffsetsByGroup {
        let groups = at_source.iter().filter_map(|(group, offsets)| {
            let at_destination = &at_destination.get(group)?.offsets;
            let mut offsets = offsets.clone();
            offsets.retain(|name, committed| {
                self.of(group, name).is_some_and(|known| {
                    !known.is_freshly_committed(name.partition, committed.offset)
                        || at_destination.get(name) != Some(committed)
                })
            });
            (!offsets.is_empty()).then(|| (Arc::clone(group), offsets))
        });
        groups.collect()
    }

    /// Returns the offsets to commit for a group, given its offsets on both clusters. Also counts
    /// the offsets that are higher on the destination because another client committed them.
    pub(super) fn to_commit(
        &self,
        group: &str,
        source: &Offsets,
        at_destination: &Offsets,
        logs: &Logs,
    ) -> (Offsets, u64) {
        let mut consumer_offsets = Offsets::new();
        let mut ahead = 0;
        for (name, committed) in source {
            let (Some(log), Some(known)) = (logs.get(name), self.of(group, name)) else {
                continue;
            };

            let current = at_destination.get(name);
            let destination_offset = current.map(|current| current.offset);
            let ours =
                destination_offset.filter(|offset| known.tracker.has(name.partition, *offset));
            let offset = match offset_verdict(committed.offset, destination_offset, ours, log) {
                OffsetVerdict::Equal => destination_offset.unwrap_or(committed.offset),
                OffsetVerdict::Commit { offset, .. } => offset,
                OffsetVerdict::Ahead => {
                    ahead += 1;
                    continue;
                }
            };

            // Parallel consumers list their completed records in the metadata, relative to the
            // offset. With a different offset they would skip records.
            let metadata = if offset == committed.offset {
                Arc::clone(&committed.metadata)
            } else {
                "".into()
            };
            let target = Committed { offset, metadata };

            // An offset is clamped if it lies outside the destination's log. It then always differs
            // from the source's, so every sync gets here. Commit it only if it has changed or must
            // be renewed.
            if !known.is_freshly_committed(name.partition, offset) || current != Some(&target) {
                consumer_offsets.insert(name.clone(), target);
            }
        }
        (consumer_offsets, ahead)
    }

    /// Called before `consumer_offsets` are committed for a group, with its current offsets on the
    /// destination. Returns the state records to write first.
    pub(super) fn intend(
        &mut self,
        group: &Arc<str>,
        at_destination: &Offsets,
        consumer_offsets: &Offsets,
    ) -> Vec<Change> {
        let mut at_destination = by_topic(at_destination);
        let mut consumer_offsets = by_topic(consumer_offsets);
        let now = self.since.elapsed();

        let topics = self.known.get_mut(group).into_iter().flatten();
        let changes = topics.filter_map(|(topic, known)| {
            let at_destination = at_destination.remove(topic).unwrap_or_default();
            let consumer_offsets = consumer_offsets.remove(topic).unwrap_or_default();
            let record = known
                .tracker
                .intend(&at_destination, &consumer_offsets, now)?;
            Some((
                group_offsets_key(topic, group),
                Some(GroupValue::Commits(record)),
            ))
        });
        changes.collect()
    }

    /// Notes that the destination has accepted an offset commit.
    pub(super) fn note_accepted(&mut self, group: &str, name: &TopicPartition) {
        let topics = self.known.get_mut(group);
        let known = topics.and_then(|topics| topics.get_mut(&name.topic));
        if let Some(known) = known.filter(|known| !known.is_fresh()) {
            known.renewed_at = Some(Instant::now());
        }
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::state_topic::group_records::OwnCommits;

    use super::*;

    fn partition() -> TopicPartition {
        TopicPartition::new("t", 0)
    }

    fn at(offset: i64) -> Offsets {
        with(offset, "")
    }

    fn with(offset: i64, metadata: &str) -> Offsets {
        let metadata = metadata.into();
        [(partition(), Committed { offset, metadata })].into()
    }

    /// One group at the destination, the state topic, and the process that commits.
    struct Mirror {
        ours: OurOffsets,
        records: GroupRecords,
        at_destination: Offsets,
    }

    impl Mirror {
        fn new() -> Self {
            Self {
                ours: OurOffsets::new(),
                records: GroupRecords::new(),
                at_destination: Offsets::new(),
            }
        }

        /// Runs the offset sync once, and returns the offset that it commits.
        fn round(&mut self, source: i64, log: (i64, i64)) -> Option<i64> {
            Some(self.round_with(&at(source), log)?.offset)
        }

        fn round_with(&mut self, source: &Offsets, log: (i64, i64)) -> Option<Committed> {
            let group: Arc<str> = "g".into();
            let found = [(Arc::clone(&group), source.clone())].into();
            let at_destination = DestinationGroup {
                coordinator: BrokerId(1),
                offsets: self.at_destination.clone(),
            };
            let at_destination = [(Arc::clone(&group), at_destination)].into();
            self.ours.load(&self.records, &found, &at_destination);
            let differing = self.ours.differing(&found, &at_destination);
            let logs = [(partition(), log.0..=log.1)].into();
            let offsets = differing.get(&group)?;
            let (wanted, _) = self
                .ours
                .to_commit(&group, offsets, &self.at_destination, &logs);
            for (key, value) in self.ours.intend(&group, &self.at_destination, &wanted) {
                self.records.insert(key, value.unwrap());
            }
            let committed = wanted.get(&partition())?.clone();
            self.ours.note_accepted(&group, &partition());
            self.at_destination.extend(wanted);
            Some(committed)
        }
    }

    #[test]
    fn an_unchanged_offset_is_committed_only_once_even_if_it_is_clamped() {
        for (source, log, committed) in [(50, (0, 100), 50), (10, (40, 100), 40), (90, (0, 70), 70)]
        {
            let mut mirror = Mirror::new();
            assert_eq!(mirror.round(source, log), Some(committed));
            assert_eq!(mirror.round(source, log), None, "{source} in {log:?}");
            assert_eq!(mirror.round(source, log), None, "{source} in {log:?}");
            assert_eq!(mirror.round(60, (0, 100)), Some(60));
        }
    }

    #[test]
    fn an_offset_that_the_destination_has_lost_is_committed_again_at_most_at_the_log_end() {
        for (log, committed) in [((0, 100), 50), ((0, 30), 30)] {
            let mut mirror = Mirror::new();
            for lost in [Offsets::new(), at(7), Offsets::new()] {
                mirror.at_destination = lost;
                assert_eq!(mirror.round(50, log), Some(committed));
                assert_eq!(mirror.round(50, log), None);
            }
        }
    }

    #[test]
    fn commit_metadata_is_synced_only_with_the_exact_source_offset() {
        let mut mirror = Mirror::new();
        let mut next = |message, log| {
            let committed = mirror.round_with(&with(42, message), log)?;
            Some((committed.offset, committed.metadata.to_string()))
        };
        let copied = |offset, message: &str| Some((offset, message.to_owned()));
        assert_eq!(next("a", (0, 20)), copied(20, ""));
        assert_eq!(next("a", (0, 20)), None);
        assert_eq!(next("a", (0, 100)), copied(42, "a"));
        assert_eq!(next("b", (0, 100)), copied(42, "b"));
        assert_eq!(next("b", (0, 100)), None);
    }

    #[test]
    fn a_group_that_read_truncated_records_is_synced_only_after_it_is_rewound() {
        let topic = partition().topic;
        let log = (0, 200);
        let key = group_offsets_key(&topic, &"g".into());
        let mut mirror = Mirror::new();
        mirror.at_destination = at(150);
        let ends = [(0, 100)].into();
        let mut own = OwnCommits::inherited([(0, 150)], &ends);
        let inherited = GroupKey::Inherited { topic };
        mirror.records = [(inherited, GroupValue::Inherited(ends))].into();
        assert_eq!(mirror.round(170, log), None);
        mirror.records = [(key.clone(), GroupValue::Commits(own.clone()))].into();
        assert_eq!(mirror.round(170, log), None);
        own.limits.clear();
        mirror.records = [(key, GroupValue::Commits(own))].into();
        mirror.at_destination = at(100);
        assert_eq!(mirror.round(20, log), Some(20));
    }

    #[test]
    fn a_rewound_group_gets_the_source_offset_even_if_its_state_record_is_unchanged() {
        let mut mirror = Mirror::new();
        let log = (0, 100);
        assert_eq!(mirror.round(58, log), Some(58));
        assert_eq!(mirror.round(64, log), Some(64));
        mirror.ours.intend(&"g".into(), &at(64), &Offsets::new());
        // A truncation at 58 removes the state record, and rewinding the group to 58 writes the
        // same state record again.
        mirror.ours.forget_outdated(&GroupRecords::new());
        mirror.at_destination = at(58);
        assert_eq!(mirror.round(14, log), Some(14));
    }

    #[tokio::test(start_paused = true)]
    async fn an_offset_is_committed_again_before_brokers_expire_it() {
        let mut mirror = Mirror::new();
        let log = (40, 100);
        for (source, committed) in [(50, 50), (10, 40)] {
            assert_eq!(mirror.round(source, log), Some(committed));
            tokio::time::advance(RENEWED_AFTER).await;
            assert_eq!(mirror.round(source, log), Some(committed));
            assert_eq!(mirror.round(source, log), None);
        }
    }
}
