//! Tells whether a mirror selects a topic. Besides the `mirror.topics` patterns, this depends on
//! whether the topic is internal, whether `truemirror finish` has permanently ended its mirroring,
//! and whether it is itself a copy from the destination. This file gathers those facts, and
//! `domain::topics::selection` has the rules.

use std::collections::BTreeSet;
use std::sync::Arc;

use truemirror_config::TopicFilter;
use truemirror_domain::state_topic::unmirrored::UnmirroredCause;
use truemirror_domain::topics::selection::{Candidate, TopicOrigin, TopicSelection, select};
use truemirror_kafka::cluster::state_topic::listed_name;
use truemirror_kafka::cluster::{Cluster, Metadata, TopicMetadata};

use super::model::ReadModel;
use crate::Upstream;

/// Says which topics one mirror selects. Topic names are those on the destination, which begin with
/// `mirror.topics.prefix` if that is set. Cheap to clone.
#[derive(Clone, Debug)]
pub struct TopicSelector {
    mirror: Arc<str>,
    filter: TopicFilter,
    origins: Option<Origins>,
    /// The state topic of the destination.
    states: Option<ReadModel>,
}

/// Tells where a source topic came from: the source's state topic lists its mirrored topics, and
/// the IDs of the clusters that have their originals.
#[derive(Clone, Debug)]
struct Origins {
    source_states: Upstream,
    destination: Cluster,
}

impl TopicSelector {
    /// A selector that knows only the configuration. If the mirror has a topic prefix, such a
    /// selector cannot tell whether a source topic is itself a copy from the destination.
    pub fn new(mirror: &str, filter: &TopicFilter) -> Self {
        Self {
            mirror: mirror.into(),
            filter: filter.clone(),
            origins: None,
            states: None,
        }
    }

    /// Lets the selector recognise source topics that another mirror has copied from `destination`.
    #[must_use]
    pub fn with_origins(self, source_states: &Upstream, destination: &Cluster) -> Self {
        let origins = Origins {
            source_states: source_states.clone(),
            destination: destination.clone(),
        };
        Self {
            origins: Some(origins),
            ..self
        }
    }

    /// Lets the selector leave out the topics that `truemirror finish` has ended.
    #[must_use]
    pub fn with_states(self, states: &ReadModel) -> Self {
        Self {
            states: Some(states.clone()),
            ..self
        }
    }

    /// The patterns of `mirror.topics`.
    pub fn filter(&self) -> &TopicFilter {
        &self.filter
    }

    /// Reads the source's state topic to its end. Call this after fetching the metadata of
    /// `source`. A mirror writes a topic's state record before it creates the topic, so every copy
    /// in that metadata is then recognised.
    pub async fn catch_up(&self, source: &Cluster) {
        if let Some(origins) = &self.origins
            && !self.filter.prefix.is_empty()
        {
            origins.source_states.catch_up(source).await;
        }
    }

    /// Says whether the topic is selected, or why not. `source` is the metadata of all source
    /// topics.
    pub fn selection(&self, name: &str, source: &Metadata) -> TopicSelection {
        let is_internal = source
            .topics
            .get(name)
            .is_some_and(|topic| topic.is_internal);
        select(Candidate {
            mirror: &self.mirror,
            name,
            is_internal,
            is_configured: self.filter.matches(name),
            is_finished: self
                .states
                .as_ref()
                .is_some_and(|states| states.is_finished(&self.mirror, &name.into())),
            origin: self.origin(name, source),
        })
    }

    /// Like `selection`, for a caller that has only a name and no metadata of the source.
    pub fn selection_of_name(&self, name: &str) -> TopicSelection {
        self.selection(name, &Metadata::default())
    }

    pub fn selects_name(&self, name: &str) -> bool {
        self.selection_of_name(name).is_selected()
    }

    /// The topics that are selected again, although the state topic (`states`) still records that
    /// they were removed from the configuration.
    pub fn reselected(&self, states: &ReadModel) -> BTreeSet<Arc<str>> {
        let mut topics =
            states.unmirrored_for(&Arc::from(&*self.mirror), UnmirroredCause::Deselected);
        topics.retain(|topic| self.selects_name(topic));
        topics
    }

    /// Returns the selected topics in `source`, the metadata of all source topics.
    pub fn selected<'s>(&self, source: &'s Metadata) -> Vec<(&'s Arc<str>, &'s TopicMetadata)> {
        let topics = source.topics.iter();
        topics
            .filter(|(name, _)| self.selection(name, source).is_selected())
            .collect()
    }

    fn origin(&self, name: &str, source: &Metadata) -> TopicOrigin {
        let prefix = &self.filter.prefix;
        if prefix.is_empty() {
            return TopicOrigin::Elsewhere;
        }
        let Some(origins) = &self.origins else {
            return TopicOrigin::Unknown;
        };
        let Some(states) = origins.source_states.model() else {
            // The source's state topic has not been read. If the source has none, no mirror has
            // ever copied into that cluster, so the topic cannot be a copy.
            let has_state_topic = source
                .topics
                .contains_key(listed_name(&source.topics, prefix.state_topic()));
            return if has_state_topic {
                TopicOrigin::Unknown
            } else {
                TopicOrigin::Elsewhere
            };
        };

        if states.is_copy_from(&origins.destination, &name.into()) {
            TopicOrigin::Destination
        } else if states.is_loaded() && origins.destination.cluster_id().is_some() {
            TopicOrigin::Elsewhere
        } else {
            TopicOrigin::Unknown
        }
    }
}
