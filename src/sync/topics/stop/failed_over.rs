//! After a failover, keeps the mirror away from topics and partitions that clients create on the
//! destination. The old source may come back with topics of the same names, or with topics that
//! were never mirrored, and these must not be mirrored into a cluster that is now in production.
//! Only the state topic is used; no other requests are sent.

use std::collections::BTreeSet;
use std::sync::Arc;

use tracing::warn;
use truemirror_domain::standing::Standing;
use truemirror_domain::topics::drill::is_own_canary;
use truemirror_domain::types::TopicId;

use crate::topics::context::Context;
use crate::topics::discovery::selection::Selection;
use crate::topics::events::{Effect, Effects, Event};

/// Tracks the topics whose mirroring has been stopped.
#[derive(Debug, Default)]
pub(crate) struct FailedOver {
    /// The topics that are completely stopped: their configs are restored, and clients may write to
    /// them.
    released: BTreeSet<Arc<str>>,
    /// True if the mirror has topics, and all of them are stopped. Never true if a reverse mirror
    /// is configured, because `domain::failback::planner` then decides about new topics.
    all_stopped: bool,
    /// The new topics that have been logged since all topics were stopped.
    logged: BTreeSet<Arc<str>>,
}

impl FailedOver {
    /// Finds the topics that are completely stopped. Returns true if that set has changed.
    pub(crate) fn update(&mut self, context: &Context) -> bool {
        self.all_stopped =
            context.pairing.is_none() && context.states.model().are_all_stopped(&context.mirror);
        if !self.all_stopped {
            self.logged.clear();
        }

        let topics = context.pick(|topic| (!topic.is_unfinished()).then_some(()));
        let before = std::mem::replace(&mut self.released, topics.into_keys().collect());
        before != self.released
    }

    /// Returns how many of a topic's `partitions` the mirror is responsible for, or `None` if there
    /// are none. For a stopped topic, only the partitions that the state topic lists count. Any
    /// others were added after mirroring ended, so there is nothing to stop in them.
    pub(crate) fn own_partitions(
        &self,
        context: &Context,
        name: &Arc<str>,
        partitions: i32,
    ) -> Option<i32> {
        if !self.released.contains(name) {
            return Some(partitions);
        }
        let last = (0..partitions).rfind(|index| context.partition(name, *index).is_some());
        last.map(|last| last.saturating_add(1))
    }

    /// Returns true if the mirror must not create this new source topic on the destination, which
    /// has belonged to clients since the failover. This is not stored in the state topic, so the
    /// topic is mirrored as soon as an operator starts any topic again.
    pub(crate) fn defers_new_topic(
        &mut self,
        context: &Context,
        selection: &Selection,
        name: &Arc<str>,
    ) -> bool {
        let model = context.states.model();
        let mirror = &context.mirror;
        let is_held_back = self.all_stopped
            && !is_own_canary(mirror, name)
            && model.defers_new_topic(mirror, name, |stopped, new| {
                selection.filter().selects_together(stopped, new)
            });

        if is_held_back && context.coordinates() && self.logged.insert(Arc::clone(name)) {
            warn!(
                %mirror, topic = %name,
                "all topics of the mirror are stopped, so this new source topic is not mirrored; \
                 to mirror it, run truemirror start"
            );
        }
        is_held_back
    }

    /// Returns true for an existing destination topic that the mirror discovers only after its
    /// failover. Marks the topic as stopped in the state topic, so that it is mirrored only after
    /// `truemirror start`.
    pub(crate) fn leaves_to_clients(
        &self,
        context: &Context,
        name: &Arc<str>,
        copy_id: TopicId,
        effects: &mut Effects,
    ) -> bool {
        let is_left = self.all_stopped
            && !self.released.contains(name)
            && context
                .record(name)
                .is_none_or(|topic| !topic.is_unfinished())
            && context.partition(name, 0).is_none()
            && !matches!(
                context.usage(name, Some(copy_id)).standing(),
                Standing::Refused(_)
            );
        if !is_left {
            return false;
        }

        effects.push(Effect::Retry);
        if context.coordinates() {
            let states = context.states.clone();
            let mirror = Arc::clone(&context.mirror);
            let topic = Arc::clone(name);
            effects.push(Effect::run(async move {
                let name = Arc::clone(&topic);
                let leaving = states.decide(&mirror, move |draft, mirror| {
                    draft.leave_topic(mirror, &name)
                });
                let left = leaving.await;
                if left == Ok(true) {
                    warn!(
                        %mirror, %topic,
                        "all topics of the mirror are stopped, and both clusters have this new \
                         topic. It stays writable on the destination; to mirror it, run truemirror \
                         start"
                    );
                }
                Event::Written {
                    succeeded: left.is_ok(),
                }
            }));
        }
        true
    }
}
