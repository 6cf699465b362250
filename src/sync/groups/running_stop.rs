//! Distinguishes the topics of the stop in progress from topics that were stopped earlier, for the
//! final sync of consumer offsets. It sends no requests.
//!
//! The topics of one stop get their final sync one after another. Offsets in an application's input
//! topic must wait for its output topic to be mirrored, even if that output has already had its
//! final sync. But they must not wait for a topic that was stopped long ago: its source may have
//! any number of records that will never be mirrored.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use truemirror_domain::state_topic::state::DesiredState;

use super::inherited::is_given_back;
use crate::jobs::context::MirrorContext;

/// Tracks the stop in progress. A new process cannot tell when a topic was stopped, so it counts
/// all stopped topics as part of a running stop, until it has seen that none is running.
#[derive(Debug, Default)]
pub(super) struct RunningStop {
    /// True if no stop was in progress at the last check.
    is_over: bool,
    earlier_topics: BTreeSet<Arc<str>>,
    first_round_at: Option<Instant>,
}

impl RunningStop {
    /// The topics of the stops that have ended.
    pub(super) fn earlier_topics(&self) -> &BTreeSet<Arc<str>> {
        &self.earlier_topics
    }

    /// Returns the time since this method was first called during the current stop.
    pub(super) fn waited(&mut self) -> Duration {
        self.first_round_at
            .get_or_insert_with(Instant::now)
            .elapsed()
    }

    /// Like [`Self::follow`], but costs nothing while no stop runs.
    pub(super) fn notice_end(&mut self, context: &MirrorContext) {
        if !self.is_over && context.states.model().is_loaded() {
            self.follow(context);
        }
    }

    /// Checks in the state topic whether a stop is in progress, and updates the earlier topics.
    pub(super) fn follow(&mut self, context: &MirrorContext) {
        let stopped = context
            .pick(|topic| (topic.desired == DesiredState::Stopped).then(|| is_given_back(topic)));

        self.is_over = stopped.values().all(|is_given_back| *is_given_back);
        if self.is_over {
            self.earlier_topics = stopped.into_keys().collect();
            self.first_round_at = None;
        } else {
            self.earlier_topics
                .retain(|topic| stopped.get(topic) == Some(&true));
        }
    }
}
