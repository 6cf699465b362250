//! Decides which partitions a forecast covers, and which offsets of each the copy lacks. Must not
//! send a request.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::Metadata;

/// The partitions of a forecast, with their recorded states.
pub(super) type Partitions = BTreeMap<TopicPartition, PartitionState>;

/// The partitions that the source lists or the state topic knows, without those whose stop is
/// complete.
pub(super) fn covered_partitions(
    partition_counts: BTreeMap<Arc<str>, i32>,
    topic_records: &BTreeMap<Arc<str>, TopicValue>,
    recorded_states: impl IntoIterator<Item = (TopicPartition, PartitionState)>,
) -> Partitions {
    let mut partitions = Partitions::new();
    for (topic, count) in partition_counts {
        let is_stopped = topic_records.get(&topic).is_some_and(|record| {
            record.desired_of(PartitionState::Unknown) == DesiredState::Stopped
        });
        if is_stopped {
            continue;
        }
        for index in 0..count {
            partitions.insert(TopicPartition::of(&topic, index), PartitionState::Unknown);
        }
    }

    for (partition, state) in recorded_states {
        // A STOPPED partition is in the map already if its topic was started again.
        if state != PartitionState::Stopped || partitions.contains_key(&partition) {
            partitions.insert(partition, state);
        }
    }
    partitions
}

/// True if the cluster surely lacks the partition. An error for its topic leaves that open.
pub(super) fn lacks_partition(metadata: &Metadata, partition: &TopicPartition) -> bool {
    metadata.topics.get(&partition.topic).is_none_or(|topic| {
        topic.error.is_none() && !topic.partitions.contains_key(&partition.partition)
    })
}

/// The offsets of a log at the source.
#[derive(Clone, Copy, Debug)]
pub(super) struct SourceOffsets {
    pub(super) log_start: i64,
    pub(super) last_stable: i64,
    pub(super) high_watermark: i64,
}

impl SourceOffsets {
    /// The offsets of the source behind a copy with this end.
    pub(super) fn behind(self, copy_end: i64) -> Range<i64> {
        // A copy is ahead of the last stable offset if the source has lost its tail.
        let start = copy_end.min(self.last_stable).max(self.log_start);
        start..self.high_watermark.max(start)
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::types::TopicId;
    use truemirror_kafka::cluster::TopicMetadata;
    use truemirror_wire::error_code::ErrorCode;

    use super::*;

    #[test]
    fn a_forecast_covers_new_partitions_and_leaves_out_complete_stops() {
        use PartitionState::{Failed, Mirroring, Paused, Stopped, Stopping, Unknown};

        let copied = Some(DesiredState::Mirroring);
        let stopped = Some(DesiredState::Stopped);
        // The partitions at the source, the desired state, the recorded and the covered states.
        let cases: [(i32, _, &[_], &[_]); 7] = [
            (2, None, &[], &[Unknown, Unknown]),
            (2, copied, &[Mirroring], &[Mirroring, Unknown]),
            (1, Some(DesiredState::Paused), &[Paused], &[Paused]),
            (0, copied, &[Failed], &[Failed]),
            (2, stopped, &[Stopped], &[]),
            (2, stopped, &[Stopping, Stopped], &[Stopping]),
            (1, copied, &[Stopped], &[Stopped]),
        ];
        for (count, desired, recorded, expected) in cases {
            let orders: Arc<str> = "orders".into();
            let record = desired.map(|desired| TopicValue {
                desired,
                ..TopicValue::default()
            });
            let records = record
                .map(|record| (Arc::clone(&orders), record))
                .into_iter()
                .collect();
            let partitions = (0..).map(|index| TopicPartition::of(&orders, index));
            let counts = BTreeMap::from([(Arc::clone(&orders), count)]);

            let covered = covered_partitions(counts, &records, partitions.zip(recorded.to_vec()));

            let states: Vec<_> = covered.into_values().collect();
            assert_eq!(states, expected, "{desired:?} {recorded:?}");
        }
    }

    #[test]
    fn a_topic_with_an_error_is_not_known_to_be_missing() {
        let cases = [
            (None, true),
            (Some(ErrorCode::NONE), true),
            (Some(ErrorCode::TOPIC_AUTHORIZATION_FAILED), false),
        ];
        for (error, expected) in cases {
            let mut metadata = Metadata::default();
            let topic = error.map(|error| TopicMetadata {
                topic_id: TopicId::default(),
                is_internal: false,
                error,
                partitions: BTreeMap::new(),
            });
            metadata
                .topics
                .extend(topic.map(|topic| ("orders".into(), topic)));

            let partition = TopicPartition::of(&"orders".into(), 0);
            assert_eq!(
                lacks_partition(&metadata, &partition),
                expected,
                "{error:?}"
            );
        }
    }

    #[test]
    fn the_offsets_behind_a_copy_are_those_that_the_source_still_has() {
        let cases = [
            ("a lag", [0, 10, 10], 4, 4..10),
            ("equal ends", [0, 10, 10], 10, 10..10),
            ("empty logs", [0, 0, 0], 0, 0..0),
            ("an open transaction", [0, 6, 10], 6, 6..10),
            ("a gap is not counted", [7, 10, 10], 4, 7..10),
            ("the source has lost its tail", [0, 5, 8], 10, 5..8),
            (
                "the source grew between the requests",
                [0, 12, 10],
                12,
                12..12,
            ),
        ];
        for (case, [log_start, last_stable, high_watermark], copy_end, expected) in cases {
            let source = SourceOffsets {
                log_start,
                last_stable,
                high_watermark,
            };
            assert_eq!(source.behind(copy_end), expected, "{case}");
        }
    }
}
