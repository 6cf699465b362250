//! Reads the group configs that a mirror syncs, for the sync job and for `plan`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use truemirror_config::{NameFilter, TopicFilter};
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::consumer_groups::configs::{GroupConfigs, find_group_configs};
use truemirror_kafka::consumer_groups::listing::{IncompleteListing, read_all_groups};
use truemirror_kafka::consumer_groups::offsets::GroupCallError;

#[derive(Debug, thiserror::Error)]
pub enum GroupConfigsError {
    #[error(transparent)]
    Configs(#[from] GroupCallError),
    #[error(transparent)]
    Offsets(#[from] IncompleteListing),
}

/// Reads the source's configs of the synced groups. A group without configs is left out, unless
/// its configs were `copied` earlier and must be removed.
///
/// A group that reads none of the selected `topics` belongs to another application. It is left out
/// too, unless `groups` names it. A mirror of all topics also syncs a group that has not read yet.
pub async fn synced_group_configs(
    source: &Cluster,
    groups: &NameFilter,
    topics: &TopicFilter,
    copied: &BTreeSet<Arc<str>>,
    timeout: Duration,
) -> Result<GroupConfigs, GroupConfigsError> {
    let is_selected = |group: &str| groups.matches(group);
    let found = find_group_configs(source, is_selected, copied.iter().cloned(), timeout).await?;
    let mut configs = found.unwrap_or_default();
    configs.retain(|group, values| {
        copied.contains(group) || !values.as_ref().is_ok_and(|values| values.is_empty())
    });

    if configs.is_empty() || !groups.include.matches_all() {
        return Ok(configs);
    }

    let has_configs = |group: &str| configs.contains_key(group);
    let listed = read_all_groups(source, &has_configs, timeout).await?;
    let offsets = BTreeMap::from_iter(listed.offsets);

    configs.retain(|group, _| match offsets.get(group) {
        Some(Ok(read)) if !read.is_empty() => read
            .keys()
            .any(|partition| topics.matches(&partition.topic)),
        Some(Err(_)) => false,
        Some(Ok(_)) | None => topics.include.matches_all(),
    });
    Ok(configs)
}
