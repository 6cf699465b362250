//! Gives a mirror access to the state topic of its *source* cluster.
//!
//! The source can itself be the destination of another mirror, in a chain or after a failover. Its
//! state topic then tells whether a topic is a copy, and which of its configs are truemirror's
//! temporary overrides and not the values that its users have set.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::time::{sleep, timeout};
use truemirror_domain::failover::forgotten_producers::Successor;
use truemirror_domain::fill::FillStage;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::notes::{Note, NoteKind};
use truemirror_domain::state_topic::state::{DesiredState, PartitionState};
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_domain::topics::desired::{ConfigChange, TopicIdentity, compare_topic_ids};
use truemirror_domain::types::{TopicId, TopicPartition};
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::consumer_groups::offsets::logs;

use super::ReadModel;
use super::earlier::Earlier;

/// How long `catch_up` waits for the newest records of the source's state topic.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// How often to check how far the state topic has been read. Polling is needed because a batch
/// without state records sends no notification.
const READ_PAUSE: Duration = Duration::from_millis(10);

/// The state topic of a mirror's source, once the source is known to have one. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Upstream(Arc<OnceLock<ReadModel>>);

impl Upstream {
    /// Makes the state topic of the source known. Later calls change nothing.
    pub fn set(&self, model: &ReadModel) {
        self.0.get_or_init(|| model.clone());
    }

    pub fn model(&self) -> Option<&ReadModel> {
        self.0.get()
    }

    /// See [`ReadModel::snapshot`].
    pub fn snapshot(&self) -> Self {
        let snapshot = Self::default();
        if let Some(model) = self.model() {
            snapshot.set(&model.snapshot());
        }
        snapshot
    }

    /// Waits until the in-memory copy has the records that the state topic has now, at most for
    /// `CATCH_UP_TIMEOUT`. It also returns if the source fails meanwhile. So before the caller
    /// stores a topic config based on this copy, it must check that the source still responds.
    #[truemirror_host::boxed]
    pub async fn catch_up(&self, source: &Cluster) {
        if self.model().is_some_and(ReadModel::is_loaded) {
            self.read_to_end(source, CATCH_UP_TIMEOUT).await;
        }
    }

    /// Waits until the in-memory copy has the records that the state topic has now. False if that
    /// is not certain within `limit`.
    pub async fn read_to_end(&self, source: &Cluster, limit: Duration) -> bool {
        match self.model() {
            Some(model) => read_to_end(source, model, limit).await,
            None => false,
        }
    }

    /// For a topic that `mirror` no longer replicates after a switch or failover, returns for each
    /// partition what has happened since: whether a reverse mirror replicates it, or producers have
    /// moved back to the source. `here` is the state topic of the destination, the cluster with
    /// `cluster_id`.
    pub fn successors(
        &self,
        mirror: &Arc<str>,
        here: &ReadModel,
        cluster_id: Option<&Arc<str>>,
        topic: &Arc<str>,
        ids: BySide<TopicId>,
        partitions: i32,
    ) -> Vec<Successor> {
        let there = self
            .model()
            .filter(|model| model.is_loaded())
            .zip(cluster_id);
        let mut ways_back = there.map(|(model, _)| model.mirrors()).unwrap_or_default();
        ways_back.retain(|_, other| Some(&other.source_cluster_id) == cluster_id);

        // A reverse mirror that has ended normally means a failback. But `truemirror finish` ends
        // it too, and then the producers stay where they are.
        let is_finished_here = there.is_some_and(|(model, _)| {
            ways_back.keys().any(|name| {
                model.note(&NoteKind::Finished.of(name, topic))
                    == Some(Note::Finished(Side::Source))
            })
        });

        let earlier = Earlier {
            mirror,
            here,
            there,
        };
        let turns = earlier.shared(topic, ids, partitions);
        let successors = (0..).zip(turns).map(|(index, common)| {
            let mut states = ways_back.keys().filter_map(|name| {
                let (model, _) = there?;
                model.partition(&MirrorPartition::new(name, topic, index))
            });
            let state = states.find(|value| value.state != PartitionState::Stopped);
            match Successor::of(common.newest_turn, state.as_ref()) {
                Successor::HasReturned if is_finished_here => {
                    Successor::NotMirroring(common.shared_end)
                }
                successor => successor,
            }
        });
        successors.collect()
    }

    /// If the opposite mirror skipped old records when it copied this partition to our source,
    /// returns the offset where it began. Only our destination has the records below it. Otherwise
    /// 0.
    pub fn only_original_below(&self, name: &TopicPartition, ids: BySide<TopicId>) -> i64 {
        self.model()
            .map_or(0, |model| model.first_offset(name, ids.reversed()))
    }

    /// True if a mirror has written to the source topic with this ID. See
    /// [`ReadModel::has_copied_into`].
    pub fn has_copied_into(&self, topic: &Arc<str>, topic_id: TopicId) -> bool {
        self.model()
            .is_some_and(|model| model.has_copied_into(topic, topic_id))
    }

    /// True if no mirror has copied records to or from the destination's topic, which may thus
    /// belong to somebody else. `here` is the state topic of the destination.
    pub fn was_never_mirrored(
        &self,
        here: &ReadModel,
        topic: &Arc<str>,
        ids: BySide<TopicId>,
    ) -> bool {
        // Without topic IDs, the state records do not tell which topic a mirror has copied.
        let has_ids = !ids.source.is_zero() && !ids.destination.is_zero();
        let is_named = |states: &ReadModel| {
            let mut mirrors = states.mirrors().into_keys();
            mirrors.any(|mirror| states.topic(&mirror, topic).is_some())
        };

        if has_ids {
            !here.has_copied_into(topic, ids.destination)
                && !self.has_copied_into(topic, ids.source)
        } else {
            !is_named(here) && !self.model().is_some_and(is_named)
        }
    }

    /// Returns the mirror that writes to this source partition, if it is skipping offsets there by
    /// appending placeholder records in bulk, or may be about to.
    pub fn filling(&self, name: &TopicPartition, topic_id: TopicId) -> Option<Arc<str>> {
        let model = self.model()?;
        model.mirrors().into_keys().find(|mirror| {
            let Some(topic) = model.topic(mirror, &name.topic) else {
                return false;
            };
            // The source can have partitions that the mirror never starts on, and that never get a
            // state. Use the state of partition 0 for them.
            let state_of =
                |index| model.partition(&MirrorPartition::new(mirror, &name.topic, index));
            let value = state_of(name.partition)
                .or_else(|| state_of(0))
                .unwrap_or_default();
            let begins = topic.desired == DesiredState::Mirroring
                && !topic.restored_configs.is_empty()
                && matches!(
                    value.state,
                    PartitionState::Unknown | PartitionState::LogTruncation
                );
            (begins || value.fill_stage != FillStage::None)
                && compare_topic_ids(topic.destination_topic_id, Some(topic_id), 0)
                    == TopicIdentity::Same
        })
    }

    /// A number that changes whenever the content of the source's state topic does.
    pub fn version(&self) -> Option<u64> {
        self.model().map(ReadModel::version)
    }

    /// If another mirror writes to this source topic and overrides some of its configs, returns the
    /// values that those configs should have without the overrides. Otherwise empty.
    ///
    /// A mirror records these values before it overrides the configs, and removes them after it has
    /// restored them. Either can happen while the caller reads the topic's configs. So call this
    /// before that read, and again after the read and a [`Self::catch_up`]. Use both results.
    pub fn restored(&self, topic: &Arc<str>, topic_id: TopicId) -> Vec<ConfigChange> {
        let Some(model) = self.model() else {
            return Vec::new();
        };
        let mirrors = model.mirrors().into_keys();
        let records = mirrors.filter_map(|mirror| Some((model.topic(&mirror, topic)?, mirror)));
        let of_topic = records.filter(|(record, _)| {
            record.recreating.is_some()
                || compare_topic_ids(record.destination_topic_id, Some(topic_id), 0)
                    == TopicIdentity::Same
        });
        of_topic
            .flat_map(|(record, mirror)| model.owner_configs(&mirror, topic, record))
            .collect()
    }
}

/// Waits until `model` has the records that the state topic of `cluster` has now. False if that is
/// not certain within `limit`.
pub(super) async fn read_to_end(cluster: &Cluster, model: &ReadModel, limit: Duration) -> bool {
    // After a move, the old topic still responds, but has no news.
    let name = model.topic_name();
    let (is_read, names) = tokio::join!(
        reach_end(cluster, model, limit),
        timeout(limit, cluster.state_topic(&name))
    );
    is_read && matches!(names, Ok(Ok(names)) if names.to_read == name)
}

/// Like `read_to_end`, for the topic that `model` reads, even if the states have left it.
pub(super) async fn reach_end(cluster: &Cluster, model: &ReadModel, limit: Duration) -> bool {
    let name = &model.topic_name();
    let reading = async {
        let partitions: Vec<_> = (0..model.partitions())
            .map(|index| TopicPartition::new(name, index))
            .collect();
        let count = partitions.len();
        let (mut ends, _) = logs(cluster, partitions.clone(), limit).await;
        // Retry once, so that a single lost connection does not make the state topic look
        // unreadable.
        if ends.len() < count {
            (ends, _) = logs(cluster, partitions, limit).await;
        }
        let is_complete = ends.len() >= count;
        if !is_complete {
            cluster.request_refresh();
        }

        while !model.is_loaded()
            || ends
                .iter()
                .any(|(name, log)| model.end(name.partition) < *log.end())
        {
            sleep(READ_PAUSE).await;
        }
        is_complete
    };
    timeout(limit, Box::pin(reading)).await == Ok(true)
}
