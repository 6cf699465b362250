//! Previews which records a mirror would remove from the destination after `start`, `resume` or
//! `recover`, so that the command can show them and ask for approval. Records are removed if the
//! destination has diverged from the source, or holds the old copy of a recreated topic. This file
//! changes nothing, and `truemirror_removal` compares the logs.

use std::slice::from_ref;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join;
use futures::{StreamExt, stream};
use tokio::time::{Instant, timeout, timeout_at};
use truemirror_coordinator::{Earlier, ReadModel};
use truemirror_domain::failback::recreate::OnDivergence;
use truemirror_domain::side::{BySide, Side};
use truemirror_domain::state_topic::log_offsets::LogOffsets;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::state_topic::unmirrored::UnmirroredCause;
use truemirror_domain::topics::rescue::is_rescue_topic;
use truemirror_inventory::Listed;
use truemirror_kafka::cluster::{Cluster, Metadata, TopicMetadata, Topics};
use truemirror_kafka::offsets::OffsetKind;
use truemirror_kafka::offsets::log_ends::current_offsets;
use truemirror_removal::{Preview, Recorded, Removal, Settings, Subject, Unknown};
use truemirror_sync::jobs::context::MirrorContext;
use truemirror_takeover::Takeover;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::mirror_rpc::{MirrorRemovals, PartitionCut, RemovalQuery, TopicRemoval};

/// Topics that are compared at the same time.
const COMPARED_AT_ONCE: usize = 4;

/// The fraction of the timeout that is spent comparing logs, if there is also a mirror in the
/// opposite direction. The rest is reserved for computing an upper bound from the offsets alone, in
/// case the comparison does not finish.
const SHARE_OF_COMPARISON: f64 = 0.8;

/// How long to wait for the state topic on the source, which says up to where the logs are known to
/// match. Without it, whole logs are compared.
const SOURCE_STATES_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout for reading the offsets of the old copy of a recreated topic.
const OFFSETS_TIMEOUT: Duration = Duration::from_secs(5);

/// Previews the removals of one mirror. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Previews {
    pub context: MirrorContext,
    pub settings: Arc<Settings>,
    pub state_topic: Arc<str>,
    /// Joins the destination as a temporary broker to truncate logs. `None` if that is not
    /// configured.
    pub takeover: Option<Takeover>,
}

/// What the previews of all topics of one query share.
struct Clusters {
    /// Both clusters, on separate connections: the mirror's own clients drop the metadata of topics
    /// that are not being mirrored.
    listed: BySide<Listed>,
    /// The state topic of the source, if it could be read in time.
    source_states: Option<ReadModel>,
}

impl Previews {
    #[truemirror_host::boxed]
    pub async fn answer(&self, query: &RemovalQuery) -> MirrorRemovals {
        let repairs = self.settings.on_divergence != OnDivergence::Fail;
        let model = self.context.states.model();
        let mirror = &self.context.mirror;

        // The old copy of a recreated topic is replaced only if `recover` approves it, so it is
        // left out of the preview for the other commands (`query.starts`).
        let mut recreated = model.unmirrored_for(mirror, UnmirroredCause::Recreated);
        let mut names = query.topic_names.clone();
        let old_copies: Vec<_> = names
            .extract_if(.., |name| recreated.contains(name))
            .collect();
        if query.starts {
            recreated.clear();
        }

        names.retain(|name| {
            let record = model.topic(mirror, name).unwrap_or_default();
            // Rescue topics, which hold saved diverged records, are never mirrored and so lose
            // nothing. For them, `recover` only acknowledges the action that `status` asks for.
            !is_rescue_topic(name) && (query.starts || record.desired == DesiredState::Mirroring)
        });

        let mut topics = if repairs && !names.is_empty() {
            let time_limit = Duration::from_millis(query.timeout_ms.try_into().unwrap_or(0));
            self.preview_topics(names, time_limit).await
        } else {
            Vec::new()
        };
        for name in old_copies
            .into_iter()
            .filter(|name| recreated.contains(name))
        {
            topics.push(self.preview_old_copy(name).await);
        }

        MirrorRemovals {
            mirror_name: Arc::clone(mirror),
            may_remove: repairs || !recreated.is_empty(),
            rescue: self.settings.rescue,
            topics,
        }
    }

    /// Previews the replacement of the old copy of a recreated topic. The source has deleted the
    /// original, so every record of the copy counts as removed.
    async fn preview_old_copy(&self, topic_name: Arc<str>) -> TopicRemoval {
        let destination = &self.context.destination;
        let topics = from_ref(&topic_name);
        let reading = try_join(
            current_offsets(destination, topics, OffsetKind::LogStart),
            current_offsets(destination, topics, OffsetKind::LogEnd),
        );
        let offsets = timeout(OFFSETS_TIMEOUT, Box::pin(reading))
            .await
            .ok()
            .and_then(Result::ok);

        let records = offsets.and_then(|(starts, ends)| {
            let sum = |offsets: &LogOffsets| {
                offsets
                    .offsets
                    .values()
                    .copied()
                    .fold(0, i64::saturating_add)
            };
            Some(
                sum(ends.get(&topic_name)?)
                    .saturating_sub(sum(starts.get(&topic_name)?))
                    .max(0),
            )
        });
        let Some(records) = records else {
            return TopicRemoval {
                reason: format!(
                    "{} did not report the offsets of the topic",
                    destination.name()
                )
                .into(),
                topic_name,
                ..TopicRemoval::default()
            };
        };

        TopicRemoval {
            topic_name,
            reason: "the topic was deleted and recreated on the source; the consumer offsets of \
                     the old topic are deleted with it"
                .into(),
            records,
            is_exact: records == 0,
            only_at_destination: records,
            ..TopicRemoval::default()
        }
    }

    /// Previews these topics by comparing their logs. Leaves out the topics that lose no record. A
    /// topic whose preview fails has only a reason.
    async fn preview_topics(
        &self,
        names: Vec<Arc<str>>,
        time_limit: Duration,
    ) -> Vec<TopicRemoval> {
        let deadline = Instant::now() + time_limit;
        let compare_until = Instant::now() + time_limit.mul_f64(SHARE_OF_COMPARISON);
        let timed_out = || {
            let time_limit = humantime::format_duration(time_limit).to_string();
            Unknown::TimedOut { time_limit }
        };
        let clusters = timeout_at(deadline, self.connect(&names)).await;
        let clusters = clusters.unwrap_or_else(|_| Err(timed_out()));

        let preview = |name: Arc<str>| {
            let clusters = clusters.as_ref();
            async move {
                let finding = async {
                    let clusters = clusters.map_err(Clone::clone)?;
                    Box::pin(self.find_removal(clusters, &name, compare_until)).await
                };
                let outcome = timeout_at(deadline, finding).await;
                match outcome.unwrap_or_else(|_| Err(timed_out())) {
                    Ok(removal) => removal.map(|removal| to_response(&self.context, name, removal)),
                    Err(unknown) => Some(TopicRemoval {
                        topic_name: name,
                        reason: unknown.to_string().into(),
                        ..TopicRemoval::default()
                    }),
                }
            }
        };
        let previews = stream::iter(names).map(preview).buffered(COMPARED_AT_ONCE);
        let removals: Vec<_> = previews.collect().await;

        if let Ok(Clusters { listed, .. }) = clusters {
            tokio::join!(
                listed.source.cluster.close(),
                listed.destination.cluster.close()
            );
        }
        removals.into_iter().flatten().collect()
    }

    async fn connect(&self, names: &[Arc<str>]) -> Result<Clusters, Unknown> {
        let mut names = names.to_vec();
        let source_states = self.context.upstream.model();
        names.push(Arc::clone(&self.state_topic));
        names.extend(source_states.map(|states| states.topic_name()));

        let connect = async |of_mirror: &Cluster| {
            let cluster = of_mirror.anew().map_err(Unknown::of)?;
            cluster.set_topics(names.clone());
            let listed = Listed::list(
                &cluster,
                Topics::Named(names.clone()),
                SOURCE_STATES_TIMEOUT,
            )
            .await;
            listed.map_err(Unknown::of)
        };
        let (source, destination) = tokio::try_join!(
            connect(&self.context.source),
            connect(&self.context.destination)
        )?;

        Ok(Clusters {
            source_states: source.states(&self.state_topic).await.into_value(),
            listed: BySide {
                source,
                destination,
            },
        })
    }

    async fn find_removal(
        &self,
        clusters: &Clusters,
        name: &Arc<str>,
        compare_until: Instant,
    ) -> Result<Option<Removal>, Unknown> {
        let metadata = clusters.listed.as_ref().map(|listed| &*listed.listing);
        let Some(topics) = topics_to_compare(metadata, name)? else {
            return Ok(None);
        };

        let model = self.context.states.model();
        let mirror = &self.context.mirror;
        let destination_id = metadata.destination.cluster_id.as_ref();
        let earlier = Earlier {
            mirror,
            here: model,
            there: clusters.source_states.as_ref().zip(destination_id),
        };
        let subject = Subject {
            settings: &self.settings,
            clusters: clusters.listed.as_ref().map(|listed| &listed.cluster),
            name,
            topics,
            recorded: &Recorded::of(&earlier, name, topics),
        };

        let takeover = self.takeover.as_ref();
        let takeover = takeover.map(|takeover| takeover.of(subject.clusters.destination.clone()));
        let previewing = subject.preview(takeover.as_ref());

        // If the comparison does not finish by `compare_until`, report an upper bound instead. That
        // does not apply to a topic whose comparison only starts after that time: it may well be
        // identical on both clusters, so it is compared until the overall deadline.
        let has_pair = self.context.states.pairing(mirror).is_some();
        let preview = if has_pair && Instant::now() < compare_until {
            match timeout_at(compare_until, previewing).await {
                Ok(preview) => preview?,
                Err(_) => Preview::Removes(subject.upper_bound().await?),
            }
        } else {
            previewing.await?
        };

        match preview {
            Preview::Removes(removal) => Ok(Some(removal)),
            Preview::Continues(_) | Preview::Differs(_) | Preview::Fails(_) => Ok(None),
        }
    }
}

/// The topic at both clusters; `None` if the mirror would not compare them, and so removes nothing.
fn topics_to_compare<'m>(
    metadata: BySide<&'m Metadata>,
    name: &str,
) -> Result<Option<BySide<&'m TopicMetadata>>, Unknown> {
    let topic_at = |side: Side| match metadata[side].topics.get(name) {
        None => Ok(None),
        Some(topic) if topic.error.is_none() => Ok(Some(topic)),
        Some(topic) if topic.error == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => Ok(None),
        Some(topic) => Err(Unknown::TopicError {
            side,
            code: topic.error,
        }),
    };
    let source = topic_at(Side::Source)?;
    let destination = topic_at(Side::Destination)?;
    let Some((source, destination)) = source.zip(destination) else {
        return Ok(None);
    };

    // The mirror rejects a destination topic with more partitions before it compares anything.
    if destination.partitions.len() > source.partitions.len() {
        return Ok(None);
    }
    Ok(Some(BySide {
        source,
        destination,
    }))
}

fn to_response(context: &MirrorContext, topic_name: Arc<str>, removal: Removal) -> TopicRemoval {
    let to_i64 = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
    let cuts = removal.cuts.iter().map(|(index, cut)| PartitionCut {
        partition_index: *index,
        from_offset: cut.from,
        end_offset: cut.end,
        records: to_i64(cut.records),
    });
    let clusters = context.clusters();
    let obstacles = removal
        .obstacles
        .iter()
        .map(|blocker| blocker.message(clusters).into());

    TopicRemoval {
        topic_name,
        reason: removal.reason.into(),
        records: to_i64(removal.amount.records),
        is_exact: removal.amount.is_exact,
        only_at_destination: to_i64(removal.amount.only_at_destination),
        cuts: cuts.collect(),
        obstacles: obstacles.collect(),
    }
}

#[cfg(test)]
mod tests {
    use truemirror_domain::types::{LeaderEpoch, TopicId};
    use truemirror_kafka::cluster::PartitionMetadata;

    use super::*;

    fn orders(error: ErrorCode, partitions: i32) -> Metadata {
        let partition = PartitionMetadata {
            leader: None,
            leader_epoch: LeaderEpoch(0),
            replicas: Vec::new(),
            isr: Vec::new(),
            error: ErrorCode::NONE,
        };
        let topic = TopicMetadata {
            topic_id: TopicId::default(),
            is_internal: false,
            error,
            partitions: (0..partitions)
                .map(|index| (index, partition.clone()))
                .collect(),
        };
        Metadata {
            topics: [("orders".into(), topic)].into(),
            ..Metadata::default()
        }
    }

    #[test]
    fn only_a_topic_that_the_mirror_would_compare_can_lose_records() {
        let two = &orders(ErrorCode::NONE, 2);
        let three = &orders(ErrorCode::NONE, 3);
        let absent = &orders(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, 0);
        let unlisted = &Metadata::default();
        let denied = &orders(ErrorCode::TOPIC_AUTHORIZATION_FAILED, 0);

        let cases = [
            (two, two, "compares"),
            (three, two, "compares"),
            (two, three, "removes nothing"),
            (two, absent, "removes nothing"),
            (unlisted, two, "removes nothing"),
            (denied, two, "unknown"),
            (absent, denied, "unknown"),
        ];
        for (source, destination, expected) in cases {
            let outcome = match topics_to_compare(
                BySide {
                    source,
                    destination,
                },
                "orders",
            ) {
                Ok(Some(_)) => "compares",
                Ok(None) => "removes nothing",
                Err(_) => "unknown",
            };
            assert_eq!(outcome, expected, "{source:?} {destination:?}");
        }
    }
}
