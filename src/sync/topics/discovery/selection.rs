//! Decides from `mirror.topics` which topics this process reconciles. If a configuration reload
//! deselects a topic and `on_unselected` is `"stop"`, it stops that topic as an operator would. It
//! works on metadata that the caller has fetched.

use std::sync::Arc;

use tracing::warn;
use truemirror_config::{OnUnselected, TopicFilter};
use truemirror_coordinator::TopicSelector;
use truemirror_domain::shard::TopicChange;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::topics::selection::TopicSelection;
use truemirror_kafka::cluster::Metadata;

use crate::topics::context::Context;
use crate::topics::events::{Effect, Event};

/// The current selection of topics, and the filters of earlier configurations.
#[derive(Debug)]
pub(crate) struct Selection {
    selector: TopicSelector,
    earlier: Vec<TopicFilter>,
    on_unselected: OnUnselected,
}

impl Selection {
    pub(crate) fn new(
        selector: TopicSelector,
        earlier: Vec<TopicFilter>,
        on_unselected: OnUnselected,
    ) -> Self {
        Self {
            selector,
            earlier,
            on_unselected,
        }
    }

    pub(crate) fn filter(&self) -> &TopicFilter {
        self.selector.filter()
    }

    pub(crate) fn selector(&self) -> &TopicSelector {
        &self.selector
    }

    /// True for a topic of the `source` that the reconciler must compare with the destination.
    pub(crate) fn reconciles(&self, context: &Context, name: &Arc<str>, source: &Metadata) -> bool {
        match self.selector.selection(name, source) {
            TopicSelection::NotConfigured => self.awaits_stop(context, name),
            TopicSelection::Finished => context
                .record(name)
                .is_some_and(|record| record.is_unfinished()),
            selection => selection.is_selected(),
        }
    }

    pub(crate) const fn on_unselected(&self) -> OnUnselected {
        self.on_unselected
    }

    /// True if this process looks after a topic that has a state record. Unlike `reconciles`, it
    /// ignores which cluster the topic originally came from: it must be possible to stop any topic
    /// that has a state record.
    pub(crate) fn includes(&self, context: &Context, name: &Arc<str>) -> bool {
        self.filter().matches(name) || self.awaits_stop(context, name)
    }

    /// True for a topic that is being stopped, or is about to be. Even if the configuration no
    /// longer selects it, it belongs to the mirror until it is STOPPED.
    fn awaits_stop(&self, context: &Context, name: &Arc<str>) -> bool {
        context
            .record(name)
            .is_some_and(|topic| match topic.desired {
                DesiredState::Stopped => topic.is_unfinished(),
                DesiredState::Mirroring | DesiredState::Paused => self.is_excluded(name),
            })
    }

    /// True for a topic that an earlier configuration of this process included, and the current one
    /// does not. A topic that neither included may belong to another process with a different
    /// configuration file. Never true with `on_unselected = "keep"`.
    fn is_excluded(&self, name: &str) -> bool {
        self.on_unselected == OnUnselected::Stop
            && !self.filter().matches(name)
            && self
                .earlier
                .iter()
                .any(|filter| filter.matches(name) && filter.prefix == self.filter().prefix)
    }

    /// True for a topic with a state record that the configuration does not select. False if its
    /// name lacks the configured topic prefix: the prefix was then changed by mistake, which halts
    /// the whole mirror.
    pub(crate) fn is_outside(&self, name: &str) -> bool {
        !self.filter().matches(name) && name.starts_with(self.filter().prefix.text())
    }

    /// True for a topic that the configuration does not select, unless it is about to be stopped.
    pub(crate) fn keeps_unselected(&self, name: &str) -> bool {
        self.is_outside(name) && !self.is_excluded(name)
    }

    /// Stops topics that the configuration does not include any more, as an operator would.
    pub(crate) fn stop_excluded(&self, context: &Context) -> Option<Effect> {
        if !context.coordinates() {
            return None;
        }

        let unstopped = context.states.model().unstopped_topics(&context.mirror);
        let excluded: Vec<_> = unstopped
            .into_iter()
            .filter(|name| self.is_excluded(name))
            .collect();
        if excluded.is_empty() {
            return None;
        }

        let states = context.states.clone();
        let mirror = Arc::clone(&context.mirror);
        let site = context.destination.name().to_owned();
        Some(Effect::run(async move {
            let name = Arc::clone(&mirror);
            let topics = excluded.clone();
            let seen_offset = None;
            let dry_run = false;
            let stopped = states.change_topics(
                name,
                topics,
                |_| false,
                TopicChange::Stop,
                seen_offset,
                dry_run,
            );
            let Ok(stopped) = stopped.await else {
                return Event::Written { succeeded: false };
            };

            for (topic, stopped) in excluded.iter().zip(stopped) {
                if stopped == Ok(true) {
                    // This is a failover without a caller, so the audit line names its cause.
                    warn!(
                        command = "failover", site, user = "configuration file",
                        result = "accepted", %mirror, %topic,
                        "topic is excluded by the configuration: truemirror is stopping it \
                         permanently, which makes it writable. With mirror.topics.on_unselected = \
                         \"keep\", only truemirror stop does that"
                    );
                }
            }
            Event::Written { succeeded: true }
        }))
    }
}
