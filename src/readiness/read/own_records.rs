//! Before a readiness report suggests deleting a topic, it must know what would be lost. This
//! counts the offsets of such a topic that may hold records that exist only on that cluster.

use std::sync::Arc;

use futures::future::join_all;
use tokio::time::timeout;
use truemirror_domain::gate::kept_below;
use truemirror_domain::seen::{Readings, Unread};
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::group_records::OffsetsByPartition;
use truemirror_domain::types::TopicPartition;
use truemirror_inventory::logs::{read_copies, read_originals};
use truemirror_verify::{BothTopics, VerifyOptions};

use super::connections::Readers;
use crate::facts::mirror::MirrorFacts;

pub(super) async fn count_own_records(
    readers: &Readers<'_>,
    facts: &MirrorFacts<'_>,
    side: Side,
    topics: Vec<Arc<str>>,
) -> Readings<Arc<str>, u64> {
    let counts = topics.into_iter().map(|topic| async move {
        let count = timeout(
            readers[side].time_limit,
            own_offsets(readers, facts, side, &topic),
        )
        .await;
        let unread = || Unread::Incomplete(format!("the logs of {topic} could not be compared"));
        (Arc::clone(&topic), count.ok().flatten().ok_or_else(unread))
    });
    join_all(counts).await.into_iter().collect()
}

/// Returns the number of offsets that may hold a record that exists only on `side`; `None` if the
/// logs cannot be read.
#[truemirror_host::boxed]
async fn own_offsets(
    readers: &Readers<'_>,
    facts: &MirrorFacts<'_>,
    side: Side,
    topic: &Arc<str>,
) -> Option<u64> {
    let indexes = facts.cluster(side).listed_topic(topic)?.partitions.keys();
    let partitions: Vec<_> = indexes
        .map(|index| TopicPartition::of(topic, *index))
        .collect();
    let logs = read_copies(readers[side].cluster, &partitions, readers[side].time_limit).await;

    // Only a destination topic is compared with its source topic. For any other topic, all offsets
    // count.
    let original = facts
        .source
        .listed_topic(topic)
        .filter(|_| side == Side::Destination);
    let compared = original.map_or(0, |original| original.partitions.len());
    let compared = i32::try_from(compared).ok()?;

    let ids = facts.topic_ids(topic);
    let turns = facts.ask_earlier(|earlier| earlier.shared(topic, ids, compared));
    let source_began_at = source_began_at(readers, facts, topic, compared).await;
    let both_topics = BothTopics {
        source: readers.source.cluster,
        destination: readers.destination.cluster,
        source_id: ids.source,
        destination_id: ids.destination,
    };

    let mut turns = turns.into_iter();
    let mut offsets = 0_i64;
    for partition in &partitions {
        let (start, end) = logs.require(partition).ok()?.clone().into_inner();
        let began_at = source_began_at
            .get(&partition.partition)
            .copied()
            .unwrap_or(0);

        // If the topic was never mirrored, the logs are unrelated, and a comparison would read both
        // in full.
        let own_from = match turns.next() {
            Some(turn) if turn.newest_turn.is_some() && kept_below(began_at, start..end) == 0 => {
                let sides = both_topics.sides(partition, VerifyOptions::default());
                sides.own_from(turn).await.ok()?
            }
            _ => start,
        };
        offsets = offsets.saturating_add(end.saturating_sub(own_from.max(start)).max(0));
    }
    offsets.try_into().ok()
}

/// Returns, for each partition, the offset below which the source may have lost records while it
/// was the standby. If the state topic does not have that offset, the source's current log start
/// offset serves as an upper bound.
async fn source_began_at(
    readers: &Readers<'_>,
    facts: &MirrorFacts<'_>,
    topic: &Arc<str>,
    partitions: i32,
) -> OffsetsByPartition {
    let ids = facts.topic_ids(topic);
    let mut began_at = facts.ask_earlier(|earlier| earlier.source_began_at(topic, ids, partitions));

    let unrecorded: Vec<_> = began_at
        .iter()
        .filter(|(_, offset)| **offset == i64::MAX)
        .map(|(index, _)| TopicPartition::of(topic, *index))
        .collect();
    let logs = read_originals(
        readers.source.cluster,
        &unrecorded,
        readers.source.time_limit,
    )
    .await;

    began_at.extend(
        logs.known()
            .iter()
            .map(|(name, log)| (name.partition, log.log_start)),
    );
    began_at
}
