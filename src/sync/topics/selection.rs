//! Decides which topics belong to the mirror by its configuration, and stops the topics that it
//! excludes. Must not list a cluster.

use std::sync::Arc;

use tracing::{info, warn};
use truemirror_config::{OnUnselected, TopicFilter};
use truemirror_coordinator::TopicSelector;
use truemirror_domain::shard::TopicChange;
use truemirror_domain::state_topic::state::DesiredState;
use truemirror_domain::topics::selection::TopicSelection;
use truemirror_kafka::cluster::Metadata;

use super::context::Context;
use super::events::{Effect, Event};

/// The current selection of topics, and the filters of earlier configurations.
#[derive(Debug)]
pub(super) struct Selection {
    selector: TopicSelector,
    earlier: Vec<TopicFilter>,
    on_unselected: OnUnselected,
    /// The log says already which topics outside of the configuration stay as they are.
    logged: bool,
}

impl Selection {
    pub(super) fn new(
        selector: TopicSelector,
        earlier: Vec<TopicFilter>,
        on_unselected: OnUnselected,
    ) -> Self {
        Self {
            selector,
            earlier,
            on_unselected,
            logged: false,
        }
    }

    pub(super) fn filter(&self) -> &TopicFilter {
        self.selector.filter()
    }

    pub(super) fn selector(&self) -> &TopicSelector {
        &self.selector
    }

    /// True for a topic of the `source` that a round must compare with the destination.
    pub(super) fn reconciles(&self, context: &Context, name: &Arc<str>, source: &Metadata) -> bool {
        match self.selector.selection(name, source) {
            TopicSelection::NotConfigured => self.awaits_stop(context, name),
            TopicSelection::Finished => context
                .record(name)
                .is_some_and(|record| record.is_unfinished()),
            selection => selection.is_selected(),
        }
    }

    /// True for a recorded topic that this process looks after. Its origin does not matter:
    /// whatever has a record must be able to stop.
    pub(super) fn includes(&self, context: &Context, name: &Arc<str>) -> bool {
        self.filter().matches(name) || self.awaits_stop(context, name)
    }

    /// A topic outside of the configuration belongs to the mirror until it is STOPPED.
    fn awaits_stop(&self, context: &Context, name: &Arc<str>) -> bool {
        context
            .record(name)
            .is_some_and(|topic| match topic.desired {
                DesiredState::Stopped => topic.is_unfinished(),
                DesiredState::Mirroring | DesiredState::Paused => self.is_excluded(name),
            })
    }

    /// True for a topic that an earlier configuration of this process included, and the current one
    /// does not. A topic that neither included may belong to another process with another file.
    /// Never true with `on_unselected = "keep"`.
    fn is_excluded(&self, name: &str) -> bool {
        self.on_unselected == OnUnselected::Stop
            && !self.filter().matches(name)
            && self
                .earlier
                .iter()
                .any(|filter| filter.matches(name) && filter.prefix == self.filter().prefix)
    }

    /// Stops topics that the configuration does not include any more, as an operator would.
    pub(super) fn stop_excluded(&mut self, context: &Context) -> Option<Effect> {
        if !context.coordinates() {
            return None;
        }

        let mut outside = context.records();
        outside.retain(|name, topic| {
            topic.desired != DesiredState::Stopped && !self.filter().matches(name)
        });
        let (excluded, left): (Vec<_>, Vec<_>) =
            outside.into_keys().partition(|name| self.is_excluded(name));

        let states = context.states.clone();
        let mirror = Arc::clone(&context.mirror);
        if !left.is_empty() && !self.logged {
            self.logged = true;
            let message = "mirror.topics does not select these topics, so they are not being \
                           mirrored. They stay read-only on the destination: select them again to \
                           continue, or make them writable with truemirror stop";
            match self.on_unselected {
                OnUnselected::Keep => warn!(%mirror, topics = ?left, "{message}"),
                OnUnselected::Stop => info!(%mirror, topics = ?left, "{message}"),
            }
        }

        if excluded.is_empty() {
            return None;
        }
        Some(Effect::run(async move {
            let name = Arc::clone(&mirror);
            let topics = excluded.clone();
            let seen_offset = None;
            let dry_run = false;
            let stopped =
                states.change_topics(name, topics, TopicChange::Stop, seen_offset, dry_run);
            let Ok(stopped) = stopped.await else {
                return Event::Written { succeeded: false };
            };

            for (topic, stopped) in excluded.iter().zip(stopped) {
                if stopped == Ok(true) {
                    warn!(
                        %mirror, %topic,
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
