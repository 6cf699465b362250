//! The finding about a standby whose log starts above that of the active cluster. A former active
//! cluster applies its own retention until its copy begins, so it can lose records that are still
//! needed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use futures::{StreamExt, stream};
use tokio::time::timeout;
use truemirror_domain::names::abridged;
use truemirror_domain::reasons::Code;
use truemirror_domain::side::Side;
use truemirror_domain::state_topic::state::PartitionState;
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::tools::in_prose;
use truemirror_kafka::offsets::times::{FirstRecord, first_record_since};

use crate::deletions::Deletion;
use crate::failover_loss::BothLogs;
use crate::verdict::{Finding, Severity};
use crate::view::MirrorView;
use crate::words::in_words;

/// Partitions whose retention is checked at the same time.
const CHECKED_AT_ONCE: usize = 16;

const GROUPS_IN_SENTENCE: usize = 20;

/// By partition: the first offsets of the source that the copy lacks.
type MissingOffsets = BTreeMap<TopicPartition, Range<i64>>;

/// The groups that have not read all of the missing offsets.
#[derive(Default)]
struct Readers {
    groups: BTreeSet<String>,
    partitions: BTreeSet<TopicPartition>,
}

impl MirrorView<'_> {
    /// False during the first copy of a topic, which has never been under its own retention. Such a
    /// copy cannot start above its source without being FAILED.
    pub(crate) fn may_have_been_writable(&self, topic: &Arc<str>) -> bool {
        let history = self
            .states
            .history(&MirrorPartition::new(self.mirror, topic, 0));
        history.is_none_or(|history| history.round > 1 || history.log_end.is_some())
    }

    #[truemirror_host::boxed]
    pub(crate) async fn standby_start_finding(&self, logs: &BothLogs) -> Option<Finding> {
        let mut missing = self.missing_first_offsets(logs);
        if missing.is_empty() {
            return None;
        }

        // The source deletes whole segments, so it can have records that nobody needs any more.
        let readers = self.readers_of(&missing).await;
        let expired = self.expired_at_source(&missing).await;
        missing.retain(|partition, _| {
            let is_unread = readers
                .as_ref()
                .is_none_or(|readers| readers.partitions.contains(partition));
            is_unread || !expired.contains(partition)
        });

        let (first, first_offsets) = missing.first_key_value()?;
        let topics: BTreeSet<_> = missing
            .keys()
            .map(|partition| Arc::clone(&partition.topic))
            .collect();
        let topics = Vec::from_iter(topics);
        let source = self.source.name();
        let destination = self.destination.name();

        let consequence = match readers.map(|readers| Vec::from_iter(readers.groups)) {
            Some(groups) if groups.is_empty() => {
                format!("{source} still retains these records")
            }
            Some(groups) => format!(
                "these groups have not consumed them, and would skip them on {destination}: {}",
                abridged(&groups, GROUPS_IN_SENTENCE)
            ),
            None => format!("{source} has not reported which groups still need them"),
        };
        let text = format!(
            "{destination} is missing the oldest records of {}\n\
             {first} starts at offset {} there, and at {} on {source}\n\
             {consequence}",
            in_words(&topics),
            first_offsets.end,
            first_offsets.start
        );

        let mut remedy = format!(
            "stay on {source} until its groups have consumed these records and retention has \
             removed them"
        );
        let finding = |remedy| Finding::new(Severity::Task, Code::StandbyStartsLate, text, remedy);

        // Until a copy runs, a repair may still replace the topic.
        let is_copied = |partition| self.state_of(partition) == PartitionState::Mirroring;
        if !missing.keys().all(is_copied) {
            return Some(finding(remedy).about(topics));
        }

        let deletion = self.deletion(Side::Destination, &topics).await;
        if let Deletion::Harmless { command } = &deletion {
            remedy.push_str(&format!(
                "\nor mirror the topic again from scratch, which leaves it without a standby for a \
                 while: {command}\n\
                 once it is FAILED, run: {}",
                self.command("recover", &topics)
            ));
        }
        Some(deletion.marking(finding(remedy).about(topics)))
    }

    /// A configured late start is no loss, and a FAILED partition has a finding of its own.
    fn missing_first_offsets(&self, logs: &BothLogs) -> MissingOffsets {
        let missing = logs.copies.iter().filter_map(|(partition, copy)| {
            let source_start = logs.originals.get(partition)?.log_start;
            if *copy.start() <= source_start || !self.may_have_been_writable(&partition.topic) {
                return None;
            }

            let has_failed = self.state_of(partition) == PartitionState::Failed;
            let late_start = self
                .states
                .first_offset(partition, self.topic_ids(&partition.topic));
            let offsets = source_start.max(late_start)..*copy.start();
            (!has_failed && !offsets.is_empty()).then(|| (partition.clone(), offsets))
        });
        missing.collect()
    }

    fn state_of(&self, partition: &TopicPartition) -> PartitionState {
        let key = MirrorPartition::new(self.mirror, &partition.topic, partition.partition);
        self.states.partition(&key).unwrap_or_default().state
    }

    /// `None` unless every broker of the source responds.
    async fn readers_of(&self, missing: &MissingOffsets) -> Option<Readers> {
        let responses = self.read_copied_groups(self.source).await?;

        let mut readers = Readers::default();
        for (group, offsets) in responses.offsets {
            for (partition, commit) in offsets.into_iter().flatten() {
                if missing
                    .get(&partition)
                    .is_some_and(|missing| commit.offset < missing.end)
                {
                    readers.groups.insert(in_prose(&group));
                    readers.partitions.insert(partition);
                }
            }
        }
        Some(readers)
    }

    /// The partitions whose missing records are all known to be older than the source's
    /// `retention.ms`.
    async fn expired_at_source(&self, missing: &MissingOffsets) -> BTreeSet<TopicPartition> {
        let mut topics: Vec<_> = missing
            .keys()
            .map(|partition| Arc::clone(&partition.topic))
            .collect();
        topics.dedup();
        let retentions = self.source.config_numbers(&topics, "retention.ms").await;

        let mut checks = Vec::new();
        for (partition, offsets) in missing {
            if let Some(retention_ms) = retentions.get(&partition.topic).filter(|ms| **ms >= 0) {
                checks.push(self.if_expired(partition.clone(), offsets.end, *retention_ms));
            }
        }

        let checks = stream::iter(checks).buffer_unordered(CHECKED_AT_ONCE);
        let checked = timeout(self.source.time_limit, checks.collect::<Vec<_>>()).await;
        checked.into_iter().flatten().flatten().collect()
    }

    async fn if_expired(
        &self,
        partition: TopicPartition,
        end: i64,
        retention_ms: i64,
    ) -> Option<TopicPartition> {
        let kept_from_ms = truemirror_host::wall_clock_ms().saturating_sub(retention_ms);
        let cluster = &self.source.cluster;
        let first_kept = first_record_since(
            cluster,
            &partition,
            kept_from_ms,
            cluster.options().request_timeout,
        )
        .await;

        let has_expired = match first_kept.ok()? {
            FirstRecord::At(offset) => offset >= end,
            FirstRecord::Nowhere => true,
            FirstRecord::Unknown => false,
        };
        has_expired.then_some(partition)
    }
}
