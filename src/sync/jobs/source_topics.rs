//! Checks by topic ID that both clusters still have the mirrored topics. Configs and consumer
//! offsets are requested by name, and a topic may have been recreated under that name since the
//! last metadata refresh. `sync::topics` handles topics that are missing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_domain::side::BySide;
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::desired::{TopicIdentity, compare_topic_ids};
use truemirror_domain::types::TopicId;
use truemirror_kafka::cluster::{Cluster, ClusterError, TopicMetadata, Topics};

/// True if `metadata` is the topic that is mirrored under the id `mirrored`.
pub fn is_same(mirrored: TopicId, metadata: &TopicMetadata) -> bool {
    metadata.error.is_none()
        && compare_topic_ids(mirrored, Some(metadata.topic_id), 0) == TopicIdentity::Same
}

/// Returns the IDs of the source topic and the destination topic from a topic's state record.
pub(crate) fn topic_ids(record: &TopicValue) -> BySide<TopicId> {
    BySide {
        source: record.source_topic_id,
        destination: record.destination_topic_id,
    }
}

/// Returns those `mirrored` topics, given by name and both ids, that both clusters still have. Call
/// this *after* reading data by topic name: the data then belongs to the returned topics.
///
/// # Errors
/// If a cluster does not respond.
pub(crate) async fn unchanged(
    clusters: BySide<&Cluster>,
    mirrored: &BTreeMap<Arc<str>, BySide<TopicId>>,
) -> Result<BTreeSet<Arc<str>>, ClusterError> {
    let names: Vec<_> = mirrored.keys().cloned().collect();
    let (at_source, at_destination) = tokio::try_join!(
        clusters.source.refresh(Topics::Named(names.clone())),
        clusters.destination.refresh(Topics::Named(names)),
    )?;

    let same = mirrored.iter().filter(|(name, ids)| {
        let original = at_source.topics.get(*name);
        let copy = at_destination.topics.get(*name);
        original.is_some_and(|original| is_same(ids.source, original))
            && copy.is_some_and(|copy| is_same(ids.destination, copy))
    });
    Ok(same.map(|(name, _)| Arc::clone(name)).collect())
}
