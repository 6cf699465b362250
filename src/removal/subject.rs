//! Defines `Subject`, the diverged topic that a repair might delete or truncate on the destination.
//! It bundles the topic's metadata on both clusters, its entries in the state topic and the
//! mirror's settings, and has helpers for connections, end offsets and log readers. The other files
//! of this crate add the comparisons and checks as methods.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use truemirror_config::{Mirror, NamePatterns};
use truemirror_coordinator::Earlier;
use truemirror_domain::error_chain::chain;
use truemirror_domain::failback::recreate::OnDivergence;
use truemirror_domain::records::align::CommonRecords;
use truemirror_domain::records::compaction::CompactionNotes;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::group_records::OffsetsByPartition;
use truemirror_domain::state_topic::values::{MirrorPartition, PartitionValue};
use truemirror_domain::topics::desired::ConfigChange;
use truemirror_domain::topics::replication::Replication;
use truemirror_domain::topics::rescue::rescue_topic;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::admin::replication::{choose_replication_factor, replication_factor_of};
use truemirror_kafka::cluster::{Cluster, Lane, TopicMetadata};
use truemirror_kafka::network::connection::Connection;
use truemirror_kafka::records::isolation::IsolationLevel;
use truemirror_kafka::records::log::Log;
use truemirror_kafka::records::reader::VisibleReader;
use truemirror_rescue::RescueParts;
use truemirror_verify::{BothTopics, Ends, Sides, VerifyOptions, read_ends};

use super::unknown::Unknown;

/// How long a partition may be without a leader that responds.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// The mirror settings that affect a removal and the steps after it.
#[derive(Clone, Debug)]
pub struct Settings {
    pub mirror: Arc<str>,
    pub on_divergence: OnDivergence,
    /// Whether a repair saves records in a rescue topic before it removes them.
    pub rescue: bool,
    pub keep_deleted: Option<Duration>,
    pub replication_factor: i16,
    pub prefix_limit: i64,
    pub config_exclude: NamePatterns,
    pub request_timeout: Duration,
}

impl Settings {
    pub fn of(mirror: &Mirror, request_timeout: Duration) -> Self {
        Self {
            mirror: mirror.name.as_str().into(),
            on_divergence: mirror.policy.on_divergence,
            rescue: mirror.policy.rescue,
            keep_deleted: mirror.policy.keep_deleted,
            replication_factor: mirror.topics.replication_factor,
            prefix_limit: mirror.fill.longest_lead_in(),
            config_exclude: mirror.topics.config_exclude.clone(),
            request_timeout,
        }
    }
}

/// The topic that a removal is about. Both clusters have it.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    pub settings: &'a Settings,
    pub clusters: BySide<&'a Cluster>,
    pub name: &'a Arc<str>,
    /// The topic's metadata on each cluster.
    pub topics: BySide<&'a TopicMetadata>,
    pub recorded: &'a Recorded,
}

/// What the state topics of both clusters know about the topic of a removal.
#[derive(Debug)]
pub struct Recorded {
    /// The state of each partition, from the state topic.
    pub states: Vec<(i32, PartitionValue)>,
    /// For each partition, the records that both logs are known to have because they were mirrored
    /// earlier.
    pub common_records: Vec<CommonRecords>,
    /// For each partition, the source's log start offset when it became the active cluster. As the
    /// active cluster, it never had any earlier records.
    pub source_began_at: OffsetsByPartition,
    /// What the state topics say about earlier compaction. It explains missing offsets in a topic
    /// that is not compacted any more.
    pub compaction: CompactionNotes,
    /// The original values of the overridden configs, which are restored when mirroring stops.
    pub restored_configs: Vec<ConfigChange>,
    /// True while the ACLs from an earlier switch deny Write on the destination topic, also to
    /// truemirror. The mirror takes over these ACLs before it removes anything.
    pub has_write_fence: bool,
}

impl Recorded {
    pub fn of(earlier: &Earlier<'_>, name: &Arc<str>, topics: BySide<&TopicMetadata>) -> Self {
        let ids = topics.map(|topic| topic.topic_id);
        let partitions = i32::try_from(topics.destination.partitions.len()).unwrap_or(i32::MAX);
        let state_of = |index| {
            let key = MirrorPartition::new(earlier.mirror, name, index);
            Some((index, earlier.here.partition(&key)?))
        };
        let record = earlier.here.topic(earlier.mirror, name).unwrap_or_default();

        Self {
            states: (0..partitions).filter_map(state_of).collect(),
            common_records: earlier.shared(name, ids, partitions),
            source_began_at: earlier.source_began_at(name, ids, partitions),
            compaction: earlier.compaction_notes(name, ids),
            restored_configs: record.restored_configs,
            has_write_fence: earlier.has_write_fence(name),
        }
    }
}

impl<'a> Subject<'a> {
    pub(super) fn partition(&self, partition: i32) -> TopicPartition {
        TopicPartition::new(self.name, partition)
    }

    pub(super) async fn connection(&self, side: Side) -> Result<Connection, Unknown> {
        let connection = self.clusters[side].any(Lane::Control).await;
        connection.map_err(Unknown::of)
    }

    /// The connection to the controller of the destination.
    pub(super) async fn controller(&self) -> Result<Connection, Unknown> {
        self.clusters
            .destination
            .controller()
            .await
            .map_err(Unknown::of)
    }

    pub(super) fn partition_count(&self, side: Side) -> i32 {
        i32::try_from(self.topics[side].partitions.len()).unwrap_or(i32::MAX)
    }

    /// The partitions that both topics have.
    pub fn common_partitions(&self) -> Range<i32> {
        let at_source = self.partition_count(Side::Source);
        0..at_source.min(self.partition_count(Side::Destination))
    }

    pub(super) fn state(&self, partition: i32) -> Option<&'a PartitionValue> {
        let entry = self
            .recorded
            .states
            .iter()
            .find(|(index, _)| *index == partition);
        entry.map(|(_, value)| value)
    }

    /// An unused topic name that is covered by the permissions for rescue topics.
    pub(super) fn unused_name(&self) -> Arc<str> {
        rescue_topic(self.name, 0)
    }

    /// Returns the records of a partition that both logs are known to have because they were
    /// mirrored earlier.
    pub(super) fn earlier_copy(&self, partition: i32) -> CommonRecords {
        let position = usize::try_from(partition).ok();
        let common = position.and_then(|position| self.recorded.common_records.get(position));
        common.copied().unwrap_or_default()
    }

    pub(super) fn both_topics(&self) -> BothTopics<'a> {
        BothTopics {
            source: self.clusters.source,
            destination: self.clusters.destination,
            source_id: self.topics.source.topic_id,
            destination_id: self.topics.destination.topic_id,
        }
    }

    pub(super) fn both_logs(&self, index: i32) -> Sides {
        let compacted_below = self
            .recorded
            .compaction
            .compacted_below(index, self.earlier_copy(index));
        let logs = self
            .both_topics()
            .sides(&self.partition(index), self.verify_options());
        logs.once_compacted_below(compacted_below)
    }

    /// The replication requirements for the topic that replaces the destination topic.
    pub(super) fn replication_of_new_topic(&self) -> Replication {
        Replication {
            configured: self.settings.replication_factor,
            original: replication_factor_of(self.topics.source),
            replaced: replication_factor_of(self.topics.destination),
        }
    }

    /// Chooses the replication factor of a rescue topic. Its records come from the destination
    /// topic and belong in the source topic, so it starts from the higher factor of the two.
    pub async fn rescue_replication_factor(&self) -> Result<i16, Unknown> {
        let of_new_topic = self.replication_of_new_topic();
        let replication = Replication {
            original: of_new_topic.original.max(of_new_topic.replaced),
            replaced: 0,
            ..of_new_topic
        };

        let controller = self.controller().await?;
        let name = self.unused_name();
        Ok(
            choose_replication_factor(self.clusters.destination, &controller, &name, replication)
                .await,
        )
    }

    /// Returns the arguments for saving this topic's records in `rescue_topic`.
    pub fn rescue_parts(&self, rescue_topic: Arc<str>, wall_clock_ms: fn() -> i64) -> RescueParts {
        let stale_below = self
            .recorded
            .states
            .iter()
            .filter_map(|(index, state)| Some((*index, state.data_loss.uncertain_from?)));

        RescueParts {
            stale_below: stale_below.collect(),
            source: self.clusters.source.clone(),
            destination: self.clusters.destination.clone(),
            topic: Arc::clone(self.name),
            source_topic_id: self.topics.source.topic_id,
            destination_topic_id: self.topics.destination.topic_id,
            partitions: self.partition_count(Side::Destination),
            rescue_topic,
            replication_factor: self.settings.replication_factor,
            request_timeout: self.settings.request_timeout,
            wall_clock_ms,
        }
    }

    fn verify_options(&self) -> VerifyOptions {
        VerifyOptions {
            request_timeout: self.settings.request_timeout,
            ..VerifyOptions::default()
        }
    }

    /// Requests the start and end offsets of all partitions from their leaders on one cluster.
    pub async fn ends(&self, side: Side) -> Result<BTreeMap<i32, Ends>, Unknown> {
        let indexes = self.topics[side].partitions.keys();
        self.ends_of(side, indexes.copied().collect()).await
    }

    /// Like [`Self::ends`], for some partitions.
    pub(super) async fn ends_of(
        &self,
        side: Side,
        indexes: Vec<i32>,
    ) -> Result<BTreeMap<i32, Ends>, Unknown> {
        let partitions: Vec<_> = indexes.iter().map(|index| self.partition(*index)).collect();
        let options = VerifyOptions {
            patience: LEADER_TIMEOUT,
            ..self.verify_options()
        };
        let mut responses = read_ends(self.clusters[side], &partitions, &options).await;

        let mut ends_by_index = BTreeMap::new();
        for partition in partitions {
            match responses.remove(&partition) {
                Some(Ok(ends)) => ends_by_index.insert(partition.partition, ends),
                Some(Err(error)) => {
                    let reason = chain(&error).to_string();
                    return Err(Unknown::EndsFailed {
                        side,
                        partition,
                        reason,
                    });
                }
                None => return Err(Unknown::EndsMissing { side, partition }),
            };
        }
        Ok(ends_by_index)
    }

    /// Reads the batches of one side, aborted transactions included.
    pub(super) fn reader(&self, side: Side, partition: i32, range: Range<i64>) -> VisibleReader {
        let topic_id = self.topics[side].topic_id;
        let log = Log::new(self.clusters[side], &self.partition(partition), topic_id);
        let log = log.with_timeout(self.settings.request_timeout);

        log.read(range, IsolationLevel::ReadUncommitted).sparing()
    }
}
