//! Asks the `sync` job to hold a topic, so that mirroring can append to it. Tracks the pending
//! requests, so that each topic is requested only once.

use std::collections::HashSet;
use std::sync::Arc;

use truemirror_domain::topics::desired::{TopicGate, TopicSet};

use super::context::Context;

#[derive(Debug, Default)]
pub(crate) struct ConfigHolds {
    requested: HashSet<Arc<str>>,
}

impl ConfigHolds {
    /// Asks `sync` to apply the overrides of a topic, unless that is already pending. If the queue
    /// to `sync` is full, the topic's next partition or the next timer tick repeats the request.
    pub(crate) fn request(&mut self, topic: &Arc<str>, cx: &Context) {
        if !self.requested.contains(topic) && cx.parts.hold.try_send(Arc::clone(topic)).is_ok() {
            self.requested.insert(Arc::clone(topic));
        }
    }

    pub(crate) fn forget(&mut self, topic: &str) {
        self.requested.remove(topic);
    }

    /// Forgets the requests that `sync` has handled. Also forgets those of topics whose mirroring
    /// was stopped, because `sync` drops their requests when it restores their original configs.
    pub(crate) fn update(&mut self, topics: &TopicSet) {
        let gate = |topic: &str| topics.topics.get(topic).map(|entry| &entry.gate);
        self.requested.retain(|topic| {
            gate(topic) == Some(&TopicGate::Unheld) && !topics.outdated.contains(topic)
        });
    }
}
