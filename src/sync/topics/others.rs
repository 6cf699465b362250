//! While a mirror catches up on a backlog, it checks whether other producers are writing to the
//! same destination brokers, so that it can slow down for them. This file picks the partitions to
//! watch: a bounded sample per broker of the topics that truemirror does not write to. It sends no
//! requests.

use std::collections::BTreeMap;
use std::sync::Arc;

use truemirror_domain::throughput::other_producers::SAMPLE;
use truemirror_domain::topics::desired::may_be_mirrored;
use truemirror_domain::types::{BrokerId, TopicPartition};
use truemirror_kafka::cluster::Metadata;

/// Returns, for each leader, the partitions of the topics that are neither internal nor written by
/// truemirror. A leader of many partitions gets an even sample of exactly [`SAMPLE`], so a shorter
/// list is complete.
pub(super) fn sample(
    destination: &Metadata,
    is_ours: impl Fn(&Arc<str>) -> bool,
) -> BTreeMap<BrokerId, Vec<TopicPartition>> {
    let mut led = BTreeMap::<_, Vec<_>>::new();
    for (name, topic) in &destination.topics {
        if !may_be_mirrored(name, topic.is_internal) || is_ours(name) {
            continue;
        }
        for (index, partition) in &topic.partitions {
            if let Some(leader) = partition.leader {
                led.entry(leader).or_default().push(TopicPartition {
                    topic: Arc::clone(name),
                    partition: *index,
                });
            }
        }
    }

    for partitions in led
        .values_mut()
        .filter(|partitions| partitions.len() > SAMPLE)
    {
        let places = (0..SAMPLE).map(|n| n.saturating_mul(partitions.len()) / SAMPLE);
        *partitions = places.filter_map(|n| partitions.get(n).cloned()).collect();
    }
    led
}

#[cfg(test)]
mod tests {
    use truemirror_domain::types::{LeaderEpoch, TopicId};
    use truemirror_kafka::cluster::{PartitionMetadata, TopicMetadata};
    use truemirror_wire::error_code::ErrorCode;

    use super::*;

    fn topic(leader: Option<i32>, partitions: i32) -> TopicMetadata {
        let partition = PartitionMetadata {
            leader: leader.map(BrokerId),
            leader_epoch: LeaderEpoch(1),
            replicas: Vec::new(),
            isr: Vec::new(),
            error: ErrorCode::NONE,
        };
        TopicMetadata {
            topic_id: TopicId::default(),
            is_internal: false,
            error: ErrorCode::NONE,
            partitions: (0..partitions).map(|p| (p, partition.clone())).collect(),
        }
    }

    #[test]
    fn samples_a_bounded_number_of_unmirrored_partitions_per_leader() {
        let topics = [
            ("__consumer_offsets", topic(Some(1), 50)),
            ("mirrored", topic(Some(1), 3)),
            ("leaderless", topic(None, 3)),
            ("narrow", topic(Some(1), 1)),
            ("wide", topic(Some(2), 2_000)),
        ];
        let metadata = Metadata {
            topics: topics.map(|(name, topic)| (name.into(), topic)).into(),
            ..Metadata::default()
        };
        let wide = (0..500).map(|n| TopicPartition::new("wide", 4 * n));
        let wanted = [
            (BrokerId(1), vec![TopicPartition::new("narrow", 0)]),
            (BrokerId(2), wide.collect()),
        ];
        assert_eq!(
            sample(&metadata, |name| **name == *"mirrored"),
            wanted.into()
        );
    }

    #[test]
    fn partitions_are_omitted_only_above_the_sample_size() {
        for (partitions, sampled) in [(499, 499), (501, SAMPLE), (1_001, SAMPLE)] {
            let metadata = Metadata {
                topics: [("wide".into(), topic(Some(1), partitions))].into(),
                ..Metadata::default()
            };
            assert_eq!(sample(&metadata, |_| false)[&BrokerId(1)].len(), sampled);
        }
    }
}
