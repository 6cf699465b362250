//! Checks whether both clusters still have the mirrored topics. Configs and committed offsets are
//! requested by name, and a name may belong to another topic since the last listing. Must not
//! handle a missing topic: `sync::topics` does.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use truemirror_domain::topics::desired::{TopicIdentity, sight};
use truemirror_domain::types::TopicId;
use truemirror_kafka::cluster::{Cluster, ClusterError, TopicMetadata, Topics};

/// True if `found` is the topic that is mirrored under the id `mirrored`.
pub fn is_same(mirrored: TopicId, found: &TopicMetadata) -> bool {
    found.error.is_none() && sight(mirrored, Some(found.topic_id), 0) == TopicIdentity::Same
}

/// Returns those `mirrored` topics, given by name and both ids, that both clusters still have. Call
/// this *after* reading data by topic name: the data then belongs to the returned topics.
///
/// # Errors
/// If a cluster does not respond.
pub(crate) async fn unchanged(
    source: &Cluster,
    destination: &Cluster,
    mirrored: &BTreeMap<Arc<str>, (TopicId, TopicId)>,
) -> Result<BTreeSet<Arc<str>>, ClusterError> {
    let names: Vec<_> = mirrored.keys().cloned().collect();
    let (there, here) = tokio::try_join!(
        source.refresh(Topics::Named(names.clone())),
        destination.refresh(Topics::Named(names)),
    )?;
    let same = mirrored.iter().filter(|(name, ids)| {
        let there = there.topics.get(*name);
        let here = here.topics.get(*name);
        there.is_some_and(|there| is_same(ids.0, there))
            && here.is_some_and(|here| is_same(ids.1, here))
    });
    Ok(same.map(|(name, _)| Arc::clone(name)).collect())
}
