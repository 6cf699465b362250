//! Decides which partitions a failover forecast covers: all that a failover would still affect,
//! including new ones that are not mirrored yet. It sends no requests.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::types::TopicPartition;

/// The partitions of a forecast, with their recorded states.
pub(super) type Partitions = BTreeMap<TopicPartition, PartitionState>;

/// Returns the partitions that exist on the source (`partition_counts`) or have a state in the
/// state topic. Leaves out those whose mirroring has fully stopped, because they have already
/// failed over.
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
        // A STOPPED partition is covered only if mirroring of its topic was started again, in which
        // case the loop above has added it.
        if state != PartitionState::Stopped || partitions.contains_key(&partition) {
            partitions.insert(partition, state);
        }
    }
    partitions
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forecast_includes_new_partitions_and_excludes_fully_stopped_ones() {
        use PartitionState::{Failed, Mirroring, Paused, Stopped, Stopping, Unknown};

        let copied = Some(DesiredState::Mirroring);
        let stopped = Some(DesiredState::Stopped);
        // The columns are the source's partition count, the topic's desired state, the recorded
        // states of its partitions, and the expected result.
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
}
