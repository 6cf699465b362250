//! Takes the advice to delete a topic through the [gate](truemirror_domain::gate). Must not word
//! the other remedies of a finding.

use std::sync::Arc;

use futures::future::join_all;
use tokio::time::timeout;
use truemirror_domain::gate::{Destruction, kept_below};
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::group_records::OffsetsByPartition;
use truemirror_domain::types::TopicPartition;
use truemirror_inventory::logs::{read_copies, read_originals};
use truemirror_verify::{BothTopics, VerifyOptions};

use crate::verdict::Finding;
use crate::view::MirrorView;
use crate::words::for_command;

/// The effect of deleting some topics on one cluster.
#[derive(Debug)]
pub(crate) enum Deletion {
    /// The other cluster has all of their records. This command deletes them.
    Harmless { command: String },
    /// At most so many records exist only in these topics; `None` if the number is unknown.
    Destroys { records: Option<u64> },
}

impl Deletion {
    /// Marks a finding whose remedy was worded for this deletion.
    pub(crate) fn marking(&self, finding: Finding) -> Finding {
        Finding {
            advises_deletion: matches!(self, Self::Harmless { .. }),
            ..finding
        }
    }

    /// Why no command is offered for the topics on `cluster`.
    pub(crate) fn words_of_loss(records: Option<u64>, cluster: &str) -> String {
        match records {
            Some(1) => format!("1 record may exist only on {cluster}"),
            Some(records) => format!("up to {records} records exist only on {cluster}"),
            None => format!("truemirror cannot tell whether some records exist only on {cluster}"),
        }
    }
}

impl MirrorView<'_> {
    /// Judges the deletion of as many of these topics as one command names.
    pub(crate) async fn deletion(&self, side: Side, topics: &[Arc<str>]) -> Deletion {
        let topics = for_command(topics);
        let facts = self.cluster(side);

        let counting = join_all(topics.iter().map(|name| self.own_offsets(side, name)));
        let counts = timeout(facts.time_limit, counting).await.ok();
        let own_records = counts.and_then(|counts| {
            counts
                .into_iter()
                .try_fold(0_u64, |sum, count| Some(sum.saturating_add(count?)))
        });

        match (Destruction::AdvisedDeletion { own_records }).clearance() {
            Some(clearance) => Deletion::Harmless {
                command: facts.cluster.tools().delete_topics(topics, clearance),
            },
            None => Deletion::Destroys {
                records: own_records,
            },
        }
    }

    /// The number of offsets at which only this side can have a record of the topic.
    #[truemirror_host::boxed]
    async fn own_offsets(&self, side: Side, topic: &Arc<str>) -> Option<u64> {
        let facts = self.cluster(side);
        let indexes = facts.listed_topic(topic)?.partitions.keys();
        let partitions: Vec<_> = indexes
            .map(|index| TopicPartition::of(topic, *index))
            .collect();
        let logs = read_copies(&facts.cluster, &partitions, facts.time_limit).await;

        // Only a copy is compared with the other cluster. All records of any other topic count.
        let original = self
            .source
            .listed_topic(topic)
            .filter(|_| side == Side::Destination);
        let compared = original.map_or(0, |original| original.partitions.len());
        let compared = i32::try_from(compared).ok()?;

        let ids = self.topic_ids(topic);
        let turns = self
            .ask_earlier(|earlier| earlier.shared(topic, ids.source, ids.destination, compared));
        let source_began_at = self.source_began_at(topic, compared).await;
        let both_topics = BothTopics {
            source: &self.source.cluster,
            destination: &self.destination.cluster,
            source_id: ids.source,
            destination_id: ids.destination,
        };

        let mut turns = turns.into_iter();
        let mut offsets = 0_i64;
        for partition in &partitions {
            let (start, end) = logs.get(partition)?.clone().into_inner();
            let began_at = source_began_at
                .get(&partition.partition)
                .copied()
                .unwrap_or(0);

            // Without a turn the topics are unrelated, and a comparison would read both logs whole.
            let own_from = match turns.next() {
                Some(turn) if turn.fact.is_some() && kept_below(began_at, start..end) == 0 => {
                    let sides = both_topics.sides(partition, VerifyOptions::default());
                    sides.own_from(turn).await.ok()?
                }
                _ => start,
            };
            offsets = offsets.saturating_add(end.saturating_sub(own_from.max(start)).max(0));
        }
        offsets.try_into().ok()
    }

    /// By partition: the offset below which the source may have lost records as a standby. If no
    /// record has this offset, the present log start of the source bounds it.
    async fn source_began_at(&self, topic: &Arc<str>, partitions: i32) -> OffsetsByPartition {
        let ids = self.topic_ids(topic);
        let mut began_at =
            self.ask_earlier(|earlier| earlier.source_began_at(topic, ids, partitions));

        let unrecorded: Vec<_> = began_at
            .iter()
            .filter(|(_, offset)| **offset == i64::MAX)
            .map(|(index, _)| TopicPartition::of(topic, *index))
            .collect();
        let logs = read_originals(&self.source.cluster, &unrecorded, self.source.time_limit).await;

        began_at.extend(
            logs.iter()
                .map(|(name, log)| (name.partition, log.log_start)),
        );
        began_at
    }
}
