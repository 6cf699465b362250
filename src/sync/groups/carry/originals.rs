//! When both clusters are active, consumer offsets are synced from a copy on the source back to its
//! original on the destination. This file finds the original of each copy, and checks that an
//! offset refers to the same record in both. It neither reads nor commits consumer offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tracing::warn;
use truemirror_coordinator::copies::{OppositeCopy, OppositeRecords};
use truemirror_domain::groups::carried::{CarryBlocker, CopyAndOriginal, original_names};
use truemirror_domain::side::BySide;
use truemirror_domain::types::{TopicId, TopicPartition};
use truemirror_kafka::cluster::{Cluster, ClusterError, Metadata, Topics};
use truemirror_kafka::consumer_groups::offsets::{Logs, logs};
use truemirror_wire::error_code::ErrorCode;

use crate::groups::offsets::{Offsets, OffsetsByGroup};
use crate::groups::same_logs::{LastRecordCheck, Mismatch, compare_all, log_at};
use crate::groups::stats::RoundStats;
use crate::jobs::context::MirrorContext;

/// The offset ranges of a copy and its original, keyed by the copy's partition.
pub(super) type LogsByCopy = BTreeMap<TopicPartition, CopyAndOriginal>;

/// A topic of the destination that the source has a copy of.
struct Original {
    name: Arc<str>,
    id: TopicId,
}

/// The originals that are known so far, keyed by the names of their copies. Those names start with
/// this mirror's topic prefix, because the client for the source adds it to every topic name.
#[derive(Default)]
pub(super) struct Originals {
    /// Separate clients for both clusters. The mirror's regular clients drop the metadata of topics
    /// that it does not mirror.
    clusters: Option<BySide<Cluster>>,
    by_copy: BTreeMap<Arc<str>, Original>,
    /// For each copy, the likely name of an original that truemirror is not authorized to see.
    hidden: BTreeMap<Arc<str>, Arc<str>>,
    /// The copies that the last run of the offset sync had no time to compare. The next run begins
    /// with them.
    postponed: BTreeSet<TopicPartition>,
    /// The copies for which a warning has been logged.
    warned: BTreeSet<Arc<str>>,
}

impl Originals {
    /// The original of a partition of a copy.
    pub(super) fn of(&self, copy: &TopicPartition) -> Option<TopicPartition> {
        let original = self.by_copy.get(&copy.topic)?;
        Some(TopicPartition::of(&original.name, copy.partition))
    }

    /// Returns the offset ranges of the originals in `logs`, keyed by the originals' partitions.
    pub(super) fn logs_of_originals(&self, logs: LogsByCopy) -> Logs {
        logs.into_iter()
            .filter_map(|(copy, logs)| Some((self.of(&copy)?, logs.original)))
            .collect()
    }

    /// The name of a copy's original, for use in a command that grants access to it.
    pub(super) fn likely_name(&self, copy: &str) -> Option<&str> {
        let known = self.by_copy.get(copy).map(|original| &*original.name);
        known.or_else(|| self.hidden.get(copy).map(|name| &**name))
    }

    fn clusters(&mut self, context: &MirrorContext) -> Option<BySide<Cluster>> {
        if self.clusters.is_none() {
            self.clusters = Some(BySide {
                source: context.source.anew().ok()?,
                destination: context.destination.anew().ok()?,
            });
        }
        self.clusters.clone()
    }

    /// Looks up the originals that are not known yet, for the copies in which groups have
    /// `consumer_offsets`. They are matched by topic ID. A group counts as denied if truemirror may not see
    /// its original.
    pub(super) async fn find(
        &mut self,
        context: &MirrorContext,
        opposite: &OppositeRecords,
        consumer_offsets: &OffsetsByGroup,
        stats: &mut RoundStats,
    ) {
        self.hidden.clear();
        self.by_copy.retain(|copy, original| {
            let record = opposite.copies.get(copy);
            record.is_some_and(|record| record.original_id == original.id)
        });

        let read_copies = consumer_offsets.values().flat_map(Offsets::keys);
        let unknown: BTreeMap<&Arc<str>, &OppositeCopy> = read_copies
            .filter(|name| !self.by_copy.contains_key(&name.topic))
            .filter_map(|name| opposite.copies.get_key_value(&name.topic))
            .collect();
        if unknown.is_empty() {
            return;
        }
        let Some(clusters) = self.clusters(context) else {
            return;
        };

        let candidates = unknown.values().flat_map(|copy| original_names(&copy.name));
        let candidates: BTreeSet<Arc<str>> = candidates.map(Arc::from).collect();
        let listing = match list(&clusters.destination, candidates).await {
            Ok(listing) => listing,
            Err(error) => return stats.without_response("originals of copies", &error),
        };

        let prefix = context.source.view().prefix().text();
        for (name, copy) in unknown {
            let id = copy.original_id;
            let has_id = |candidate: &&str| !id.is_zero() && listing.topic_id(candidate) == id;
            if let Some(found) = original_names(&copy.name).find(has_id) {
                // Skip a topic that this mirror itself writes to. Its offsets are synced by other
                // rules.
                let found = Arc::from(found);
                if context.record(&found).is_none() {
                    let original = Original { name: found, id };
                    self.by_copy.insert(Arc::clone(name), original);
                }
            } else if let Some(likely) = hidden_name(&copy.name, prefix, &listing) {
                self.hidden.insert(Arc::clone(name), likely.into());
            }
        }

        for (group, offsets) in consumer_offsets {
            let mut names = offsets.keys();
            if names.any(|name| self.hidden.contains_key(&name.topic)) {
                stats.denied.insert(Arc::clone(group));
            }
        }
    }

    /// Compares these `copies` with their originals, and returns the offset ranges of those whose
    /// consumer offsets may be synced back. Call this after reading the consumer offsets. The
    /// comparison is needed because the process that mirrors a copy may be down, or may not have
    /// noticed a difference yet.
    #[truemirror_host::boxed]
    pub(super) async fn equal_logs(
        &mut self,
        context: &MirrorContext,
        opposite: &OppositeRecords,
        copies: BTreeSet<TopicPartition>,
        stats: &mut RoundStats,
    ) -> LogsByCopy {
        if copies.is_empty() {
            return LogsByCopy::new();
        }
        let Some(clusters) = self.clusters(context) else {
            return LogsByCopy::new();
        };

        let mut all_logs = self.read_logs(&clusters, opposite, copies, stats).await;
        all_logs.retain(|name, logs| {
            let blocker = logs.blocker();
            if let Some(blocker) = blocker {
                self.warn_once(context, name, blocker);
            }
            blocker.is_none()
        });

        let comparisons = all_logs.iter().filter_map(|(name, logs)| {
            Some(LastRecordCheck {
                original: log_at(&clusters.destination, &self.of(name)?),
                copy: log_at(&clusters.source, name),
                range: logs.copy.clone(),
            })
        });
        let mut comparisons: Vec<LastRecordCheck> = comparisons.collect();
        comparisons.sort_by_key(|comparison| !self.postponed.contains(&comparison.copy.partition));

        self.postponed.clear();
        for (name, mismatch) in compare_all(comparisons).await {
            all_logs.remove(&name);
            match mismatch {
                Mismatch::Differs => self.warn_once(context, &name, CarryBlocker::Differs),
                Mismatch::Unknown => {
                    self.note_unread(&name, stats);
                    self.postponed.insert(name);
                }
            }
        }
        all_logs
    }

    /// Reads the offset ranges of the copies and their originals. Leaves out a copy if the topic
    /// has been recreated on either cluster.
    async fn read_logs(
        &self,
        clusters: &BySide<Cluster>,
        opposite: &OppositeRecords,
        copies: BTreeSet<TopicPartition>,
        stats: &mut RoundStats,
    ) -> LogsByCopy {
        let originals: Vec<_> = copies.iter().filter_map(|name| self.of(name)).collect();
        let topic = |name: &TopicPartition| Arc::clone(&name.topic);
        let listings = tokio::try_join!(
            list(&clusters.source, copies.iter().map(topic).collect()),
            list(&clusters.destination, originals.iter().map(topic).collect()),
        );
        let (at_source, at_destination) = match listings {
            Ok(listings) => listings,
            Err(error) => {
                stats.without_response("copies and their originals", &error);
                return LogsByCopy::new();
            }
        };

        // A copy trails its original, so reading it first never makes it appear to be ahead.
        let limit = clusters.source.options().request_timeout;
        let (copy_logs, _) = logs(&clusters.source, copies.clone(), limit).await;
        let (original_logs, _) = logs(&clusters.destination, originals, limit).await;

        let mut all_logs = LogsByCopy::new();
        for name in copies {
            let Some((record, original)) = opposite.copies.get(&name.topic).zip(self.of(&name))
            else {
                continue;
            };
            let are_same_topics = at_source.topic_id(&name.topic) == record.copy_id
                && at_destination.topic_id(&original.topic) == record.original_id;
            if !are_same_topics {
                continue;
            }

            let Some((copy, original)) = copy_logs.get(&name).zip(original_logs.get(&original))
            else {
                self.note_unread(&name, stats);
                continue;
            };
            let logs = CopyAndOriginal {
                copy: copy.clone(),
                original: original.clone(),
                first_copied: record.first_offset(name.partition),
            };
            all_logs.insert(name, logs);
        }
        all_logs
    }

    fn note_unread(&self, copy: &TopicPartition, stats: &mut RoundStats) {
        if let Some(original) = self.of(copy) {
            let message = format!("{original} cannot be compared with its copy on the source");
            stats.note_retriable(message);
        }
    }

    fn warn_once(&mut self, context: &MirrorContext, copy: &TopicPartition, blocker: CarryBlocker) {
        let Some(original) = self.of(copy) else {
            return;
        };
        if !self.warned.insert(Arc::clone(&copy.topic)) {
            return;
        }

        let cause = match blocker {
            CarryBlocker::LateStart => "is missing its oldest records",
            CarryBlocker::Differs => "differs from it",
        };
        warn!(
            mirror = %context.mirror, topic = %original.topic, partition = original.partition,
            "the source's copy of this topic {cause}, so truemirror does not sync its consumer \
             offsets back. Start a group that moves here with auto.offset.reset=earliest"
        );
    }
}

/// Fetches the metadata of these topics, and makes the client forget all others.
async fn list(
    cluster: &Cluster,
    topics: BTreeSet<Arc<str>>,
) -> Result<Arc<Metadata>, ClusterError> {
    cluster.set_topics(topics.clone());
    cluster.refresh(Topics::Named(Vec::from_iter(topics))).await
}

/// Returns the likely name of the original of `copy`, if truemirror is not authorized to see it.
/// The name is what remains of `copy` without a topic prefix. If several names fit, it prefers the
/// one whose prefix ends with the same separator as this mirror's own `prefix`.
fn hidden_name<'n>(copy: &'n str, prefix: &str, listing: &Metadata) -> Option<&'n str> {
    let is_hidden = |name: &&str| {
        let topic = listing.topics.get(*name);
        topic.is_some_and(|topic| topic.error == ErrorCode::TOPIC_AUTHORIZATION_FAILED)
    };
    let separator = |name: &str| copy.strip_suffix(name)?.chars().last();
    original_names(copy)
        .filter(is_hidden)
        .min_by_key(|name| separator(name) != prefix.chars().last())
}
