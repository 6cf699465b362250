//! Fetches a fresh list of a mirror's topics from the source, so that a failover or its forecast
//! also covers topics that were created moments ago. It does not create them on the destination;
//! `sync::topics` does. Also reads the end offsets at which a failover finds the source's logs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use truemirror_coordinator::TopicSelector;
use truemirror_domain::failback::recreate::OnDivergence;
use truemirror_domain::failover::additions::Listing;
use truemirror_domain::failover::source_liveness::LAST_TRY;
use truemirror_domain::standing::{Standing, TopicUsage};
use truemirror_domain::state_topic::group_records::OffsetsByPartition;
use truemirror_domain::state_topic::log_offsets::LogOffsets;
use truemirror_domain::topics::desired::{TopicGate, another_source};
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::{Lane, Metadata, Topics};
use truemirror_kafka::offsets::OffsetKind;
use truemirror_kafka::offsets::log_ends::{LogEnds, by_leader};
use truemirror_sync::jobs::context::MirrorContext;

/// The timeout for a listing. The operator waits for it.
const LISTING_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a failover waits for a leader's end offsets.
const ENDS_TIMEOUT: Duration = Duration::from_secs(2);

/// Lists the source topics of one mirror. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Lister {
    pub context: MirrorContext,
    pub selector: TopicSelector,
    /// What the mirror does if a destination topic has diverged from its source.
    pub on_divergence: OnDivergence,
}

impl Lister {
    /// Returns the selected source topics. The result is `Gone` if the source is down, or has been
    /// replaced by another cluster. It is `Unknown` if only this request failed.
    pub async fn list(&self) -> Listing {
        let contact = &self.context.source_contact;
        let time_limit = if contact.is_down() {
            LAST_TRY
        } else {
            LISTING_TIMEOUT
        };

        let response = timeout(time_limit, self.context.source.refresh(Topics::All)).await;
        match response {
            Ok(Ok(source)) if self.is_another_cluster(&source) => Listing::Gone,
            Ok(Ok(source)) => {
                contact.answered();
                self.selector.catch_up(&self.context.source).await;
                Listing::Topics(self.selected_topics(&source))
            }
            _ if contact.is_down() => Listing::Gone,
            _ => Listing::Unknown,
        }
    }

    /// Returns the high watermarks of these topics, at the leaders of the last listing. Leaves out
    /// the partitions whose leader does not respond in time.
    ///
    /// Log end offsets would not do: after an election, new records can take the offsets above the
    /// high watermark.
    pub async fn ends(&self, topics: &BTreeSet<Arc<str>>) -> BTreeMap<Arc<str>, LogOffsets> {
        let source = &self.context.source;
        let listed = source.leaders();
        let mut names = Vec::new();
        for (name, topic) in topics
            .iter()
            .filter_map(|name| listed.topics.get_key_value(name))
        {
            let indexes = topic.partitions.keys();
            names.extend(indexes.map(|index| TopicPartition::of(name, *index)));
        }

        let leaders = by_leader(source, &names);
        let reader = LogEnds::new(
            source,
            Lane::Control,
            ENDS_TIMEOUT,
            [OffsetKind::HighWatermark],
        );
        let mut requests = Vec::new();
        for (leader, partitions) in &leaders {
            requests.push(timeout(ENDS_TIMEOUT, reader.at(*leader, partitions)));
        }
        let responses = join_all(requests).await;

        let mut ends = BTreeMap::new();
        for (partitions, response) in leaders.into_values().zip(responses) {
            for ((name, _), end) in partitions.into_iter().zip(response.unwrap_or_default()) {
                if let Ok([end]) = end
                    && end >= 0
                {
                    let topic_id = listed.topic_id(&name.topic);
                    let of_topic = ends
                        .entry(name.topic)
                        .or_insert_with(|| LogOffsets::new(topic_id, OffsetsByPartition::new()));
                    of_topic.offsets.insert(name.partition, end);
                }
            }
        }
        ends
    }

    fn is_another_cluster(&self, source: &Metadata) -> bool {
        let Some(cluster_id) = source.cluster_id.as_deref() else {
            return false;
        };

        let context = &self.context;
        let record = context.states.model().mirror(&context.mirror);
        let recorded_id = record.map(|record| record.source_cluster_id);
        let recorded_id = recorded_id.as_deref().filter(|id| !id.is_empty());
        let configured_id = context.source_cluster_id.as_deref();
        another_source(cluster_id, configured_id, recorded_id).is_some()
    }

    /// Returns which mirrors use, or have used, this topic name on the destination.
    pub(crate) fn usage(&self, topic: &Arc<str>) -> TopicUsage {
        let model = self.context.states.model();
        TopicUsage {
            on_divergence: Some(self.on_divergence),
            ..model.topic_usage(&self.context.mirror, topic)
        }
    }

    /// The topics that the mirror already has or would start mirroring, with their partition
    /// counts.
    pub(crate) fn selected_topics(&self, source: &Metadata) -> BTreeMap<Arc<str>, i32> {
        let states = &self.context.states;
        let mirror = &self.context.mirror;
        let prepared = Arc::clone(&self.context.topics.borrow());
        let plan = states.pairing(mirror).map(|pairing| pairing.plan());

        let is_refused = |name: &Arc<str>| {
            let gate = prepared.topics.get(name).map(|entry| &entry.gate);

            matches!(gate, Some(TopicGate::Failed { .. }))
                || plan.as_ref().is_some_and(|plan| !plan.would_begin(name))
        };
        let would_begin = |name: &Arc<str>| {
            self.selector.selection(name, source).is_selected() && !is_refused(name)
        };

        let mut partition_counts = BTreeMap::new();
        for (name, topic) in &source.topics {
            if topic.partitions.is_empty()
                || states.model().unmirrored_cause(mirror, name).is_some()
            {
                continue;
            }
            let usage = self.usage(name);
            if usage.own.is_some() || (usage.standing() == Standing::New && would_begin(name)) {
                let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
                partition_counts.insert(Arc::clone(name), count);
            }
        }
        partition_counts
    }
}
