//! Reads the facts about two clusters that mirror in both directions, as far as they are not in the
//! state topics: which topics exist, whether they ever had records, and their configs. The failback
//! planner uses them to choose the direction of each topic.
//!
//! A destination topic counts as *released* if an operator has removed the overrides that held it,
//! to make it writable.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use truemirror_domain::failback::release::{is_released, sign_keys};
use truemirror_domain::failback::snapshot::{HeldConfigs, Log};
use truemirror_domain::state_topic::values::TopicValue;
use truemirror_domain::topics::ending::is_gone;
use truemirror_kafka::admin::{describe_some_configs, topic_configs};
use truemirror_kafka::cluster::{Cluster, Lane, Metadata};
use truemirror_kafka::offsets::OffsetKind;
use truemirror_kafka::offsets::log_ends::topic_ends;

use super::selector::TopicSelector;

/// The maximum number of topics in one DescribeConfigs request.
const DESCRIBED_AT_ONCE: usize = 200;

/// The topics of one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Listing(BTreeMap<Arc<str>, Log>);

impl Listing {
    fn of(metadata: &Metadata) -> Self {
        let logs = metadata.topics.keys().filter_map(|name| {
            let log = Log::Listed {
                id: metadata.id_of(name)?,
                is_written: None,
            };
            Some((Arc::clone(name), log))
        });
        Self(logs.collect())
    }

    pub(super) fn log(&self, name: &str) -> Log {
        self.0.get(name).copied().unwrap_or(Log::Absent)
    }

    /// Finds out which of these topics ever had a record. This stays unknown for a topic whose
    /// leader does not respond.
    pub(super) async fn read_ends(
        &mut self,
        cluster: &Cluster,
        metadata: &Metadata,
        names: &[Arc<str>],
        limit: Duration,
    ) {
        let reading = topic_ends(cluster, metadata, names, OffsetKind::HighWatermark);
        for (name, ends) in timeout(limit, reading).await.unwrap_or_default() {
            if let Some(Log::Listed { is_written, .. }) = self.0.get_mut(&name) {
                *is_written = Some(ends.values().any(|end| *end > 0));
            }
        }
    }
}

/// The topics of both clusters at one point in time. By default, nothing is known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listings {
    /// `None` if the cluster's metadata is not available.
    pub(super) source: Option<Listing>,
    pub(super) destination: Option<Listing>,
    /// The topic names on either cluster that the mirror selects.
    pub(super) selected: BTreeSet<Arc<str>>,
    /// The destination topics whose config overrides have been removed.
    pub(super) released: BTreeSet<Arc<str>>,
}

impl Listings {
    pub(super) fn of(
        source: Option<&Metadata>,
        destination: Option<&Metadata>,
        selector: &TopicSelector,
    ) -> Self {
        let listed = source.into_iter().chain(destination);
        let selected = listed.flat_map(|metadata| selector.selected(metadata));
        Self {
            source: source.map(Listing::of),
            destination: destination.map(Listing::of),
            selected: selected.map(|(name, _)| Arc::clone(name)).collect(),
            released: BTreeSet::new(),
        }
    }

    /// The same listings with source and destination swapped, for the reverse mirror. `released` is
    /// empty, because only the processes of that mirror check the configs of its destination
    /// topics.
    pub fn reversed(&self) -> Self {
        Self {
            source: self.destination.clone(),
            destination: self.source.clone(),
            selected: self.selected.clone(),
            released: BTreeSet::new(),
        }
    }
}

/// Checks whether these destination topics still have their config overrides. Omits topics that the
/// destination does not describe.
pub(super) async fn read_held_configs(
    destination: &Cluster,
    metadata: &Metadata,
    records: BTreeMap<Arc<str>, TopicValue>,
    limit: Duration,
) -> BTreeMap<Arc<str>, HeldConfigs> {
    let mut states = BTreeMap::new();
    let mut names = Vec::new();
    for (name, record) in &records {
        // A deleted or recreated topic does not count as released. Other code reports it.
        if is_gone(record.destination_topic_id, metadata.id_of(name)) {
            states.insert(Arc::clone(name), HeldConfigs::Untouched);
        } else {
            names.push(Arc::clone(name));
        }
    }

    let keys = sign_keys();
    for chunk in names.chunks(DESCRIBED_AT_ONCE) {
        let Ok(Ok(connection)) = timeout(limit, destination.any(Lane::Control)).await else {
            break;
        };
        // The request gets a longer timeout than this wait, because a request timeout would close
        // the connection that other requests share.
        let describing = describe_some_configs(&connection, chunk, &keys, 10 * limit);
        let Ok(Ok(described)) = timeout(limit, describing).await else {
            break;
        };

        for (name, configs) in described {
            if let (Ok(configs), Some(record)) = (configs, records.get(&name)) {
                let own = topic_configs(&configs).own;
                let state = if is_released(&own, &record.restored_configs) {
                    HeldConfigs::Removed
                } else {
                    HeldConfigs::Untouched
                };
                states.insert(name, state);
            }
        }
    }
    states
}
