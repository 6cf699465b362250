//! Finds out which records a mirror would remove at the destination after `start`, `resume` or
//! `recover`. Must not change a cluster, nor compare logs itself: `truemirror_removal` does.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use truemirror_coordinator::{Earlier, ReadModel, read_elsewhere};
use truemirror_domain::failback::recreate::OnDivergence;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_kafka::cluster::{Cluster, Metadata, Topics};
use truemirror_removal::{Preview, Removal, Settings, Subject, Unknown};
use truemirror_sync::jobs::context::MirrorContext;
use truemirror_takeover::Takeover;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{MirrorRemovals, PartitionCut, RemovalQuery, TopicRemoval};

/// Topics that are compared at the same time.
const COMPARED_AT_ONCE: usize = 4;

/// How long to wait for the source's state topic. Without it, whole logs are compared.
const SOURCE_STATES_TIMEOUT: Duration = Duration::from_secs(5);

/// Previews the removals of one mirror. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Previews {
    pub context: MirrorContext,
    pub settings: Arc<Settings>,
    pub state_topic: Arc<str>,
    pub takeover: Option<Takeover>,
}

/// Both clusters for one query. Their connections are its own, because the mirror's forget the
/// topics that it does not copy.
struct Clusters {
    source: (Cluster, Arc<Metadata>),
    destination: (Cluster, Arc<Metadata>),
    /// The state topic of the source.
    source_states: Option<ReadModel>,
}

impl Previews {
    #[truemirror_host::boxed]
    pub async fn answer(&self, query: &RemovalQuery) -> MirrorRemovals {
        let may_remove = self.settings.on_divergence != OnDivergence::Fail;
        let model = self.context.states.model();
        let mirror = &self.context.mirror;
        let is_mirrored = |name: &&Arc<str>| {
            let known = model.topic(mirror, name).unwrap_or_default();
            may_remove && (query.starts || known.desired == DesiredState::Mirroring)
        };
        let names: Vec<Arc<str>> = query
            .topic_names
            .iter()
            .filter(is_mirrored)
            .cloned()
            .collect();
        let limit = Duration::from_millis(query.timeout_ms.try_into().unwrap_or(0));
        MirrorRemovals {
            mirror_name: Arc::clone(mirror),
            may_remove,
            rescue: self.settings.rescue,
            topics: match names.is_empty() {
                true => Vec::new(),
                false => self.topics(names, limit).await,
            },
        }
    }

    async fn topics(&self, names: Vec<Arc<str>>, limit: Duration) -> Vec<TopicRemoval> {
        let deadline = Instant::now() + limit;
        let late = || {
            Unknown(format!(
                "it has not ended within {}",
                humantime::format_duration(limit)
            ))
        };
        let clusters = timeout_at(deadline, self.connect(&names)).await;
        let clusters = clusters.unwrap_or_else(|_| Err(late()));
        let preview = |name: Arc<str>| {
            let clusters = clusters.as_ref();
            async move {
                let removal =
                    async { Box::pin(self.removal(clusters.map_err(Clone::clone)?, &name)).await };
                match timeout_at(deadline, removal)
                    .await
                    .unwrap_or_else(|_| Err(late()))
                {
                    Ok(removal) => removal.map(|removal| described(&self.context, name, removal)),
                    Err(Unknown(reason)) => Some(TopicRemoval {
                        topic_name: name,
                        reason: reason.into(),
                        ..TopicRemoval::default()
                    }),
                }
            }
        };
        let previews = stream::iter(names).map(preview).buffered(COMPARED_AT_ONCE);
        let found: Vec<_> = previews.collect().await;
        if let Ok(clusters) = clusters {
            tokio::join!(clusters.source.0.close(), clusters.destination.0.close());
        }
        found.into_iter().flatten().collect()
    }

    async fn connect(&self, names: &[Arc<str>]) -> Result<Clusters, Unknown> {
        let mut names = names.to_vec();
        names.push(Arc::clone(&self.state_topic));
        let connect = async |of: &Cluster| {
            let cluster = of.anew().map_err(Unknown::of)?;
            cluster.set_topics(names.clone());
            let metadata = cluster.refresh(Topics::Named(names.clone())).await;
            Ok::<_, Unknown>((cluster, metadata.map_err(Unknown::of)?))
        };
        let (source, destination) = tokio::try_join!(
            connect(&self.context.source),
            connect(&self.context.destination)
        )?;
        Ok(Clusters {
            source_states: self.read_source_states(&source.0, &source.1).await,
            source,
            destination,
        })
    }

    async fn read_source_states(&self, source: &Cluster, metadata: &Metadata) -> Option<ReadModel> {
        let found = metadata.topics.get(&self.state_topic);
        let found = found.filter(|found| found.error.is_none())?;
        let (model, reading) = read_elsewhere(
            source.clone(),
            Arc::clone(&self.state_topic),
            i32::try_from(found.partitions.len()).ok()?,
            self.settings.request_timeout,
            // The end of this function drops the reader.
            CancellationToken::new(),
        );
        let mut changes = model.watch();
        let loaded = async { while !model.is_loaded() && changes.changed().await.is_ok() {} };
        tokio::select! {
            _ = timeout(SOURCE_STATES_TIMEOUT, loaded) => {}
            () = reading => {}
        }
        model.is_loaded().then_some(model)
    }

    async fn removal(
        &self,
        clusters: &Clusters,
        name: &Arc<str>,
    ) -> Result<Option<Removal>, Unknown> {
        let [at_source, at_destination] =
            [&clusters.source, &clusters.destination].map(|(cluster, metadata)| {
                match metadata.topics.get(name) {
                    Some(found) if found.error.is_none() => Ok(Some(found)),
                    Some(found) if found.error != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {
                        Err(Unknown(format!(
                            "the {} answers {} for the topic",
                            cluster.side(),
                            found.error
                        )))
                    }
                    _ => Ok(None),
                }
            });
        let (Some(at_source), Some(at_destination)) = (at_source?, at_destination?) else {
            return Ok(None);
        };
        // The mirror refuses such a topic before it compares anything.
        if at_destination.partitions.len() > at_source.partitions.len() {
            return Ok(None);
        }
        let model = self.context.states.model();
        let mirror = &self.context.mirror;
        let earlier = Earlier {
            mirror,
            here: model,
            there: clusters
                .source_states
                .as_ref()
                .zip(clusters.destination.1.cluster_id.as_ref()),
        };
        let partitions = i32::try_from(at_destination.partitions.len()).unwrap_or(i32::MAX);
        let state = |index| {
            Some((
                index,
                model.partition(&MirrorPartition::new(mirror, name, index))?,
            ))
        };
        let subject = Subject {
            settings: &self.settings,
            source: &clusters.source.0,
            destination: &clusters.destination.0,
            name,
            at_source,
            at_destination,
            states: &(0..partitions).filter_map(state).collect::<Vec<_>>(),
            shared: &earlier.shared(
                name,
                at_source.topic_id,
                at_destination.topic_id,
                partitions,
            ),
            compaction: &earlier
                .compaction_notes(name, [at_source.topic_id, at_destination.topic_id]),
            has_write_fence: earlier.has_write_fence(name),
            restored_configs: &model
                .topic(mirror, name)
                .unwrap_or_default()
                .restored_configs,
        };
        let takeover = self
            .takeover
            .as_ref()
            .map(|takeover| takeover.of(subject.destination.clone()));
        Ok(match subject.preview(takeover.as_ref()).await? {
            Preview::Removes(removal) => Some(removal),
            Preview::Continues(_) | Preview::Fails(_) => None,
        })
    }
}

fn described(context: &MirrorContext, topic_name: Arc<str>, removal: Removal) -> TopicRemoval {
    let number = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
    let cuts = removal.cuts.iter().map(|(index, cut)| PartitionCut {
        partition_index: *index,
        from_offset: cut.from,
        end_offset: cut.end,
        records: number(cut.records),
    });
    let obstacles = removal.obstacles.iter();
    let source = &context.source;
    let destination = &context.destination;
    TopicRemoval {
        topic_name,
        reason: removal.reason.into(),
        records: number(removal.amount.records),
        is_exact: removal.amount.is_exact,
        only_at_destination: number(removal.amount.only_at_destination),
        cuts: cuts.collect(),
        obstacles: obstacles
            .map(|one| one.message(source, destination).into())
            .collect(),
    }
}
