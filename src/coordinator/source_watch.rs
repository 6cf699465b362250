//! Writes the watches on the sources of stopped topics. Must not choose their values.

use std::sync::Arc;

use truemirror_domain::state_topic::source_watch::SourceWatch;

use super::handle::{Handle, Unavailable};

impl Handle {
    /// Records watches, each with its topic and the state epoch that it is based on. See `Draft::record_watch`.
    pub async fn record_watches(
        &self,
        mirror: &Arc<str>,
        watches: Vec<(Arc<str>, i32, SourceWatch)>,
    ) -> Result<Vec<bool>, Unavailable> {
        self.decide(mirror, move |draft, mirror| {
            let each = watches.into_iter();
            each.map(|(topic, epoch, watch)| draft.record_watch(mirror, &topic, epoch, watch))
                .collect()
        })
        .await
    }

    /// See `Draft::acknowledge_late_writes`.
    pub async fn acknowledge_late_writes(
        &self,
        mirror: &Arc<str>,
        topics: Vec<Arc<str>>,
    ) -> Result<(), Unavailable> {
        self.decide(mirror, move |draft, mirror| {
            for topic in &topics {
                draft.acknowledge_late_writes(mirror, topic);
            }
        })
        .await
    }
}
