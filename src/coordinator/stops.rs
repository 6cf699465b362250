//! Writes stops that first copy new partitions of the source. Must not decide anything: `domain::shard` does.

use std::sync::Arc;

use super::{Handle, Unavailable};
use crate::domain::shard::Refusal;
use crate::domain::state_topic::route;
use crate::domain::state_topic::values::Addition;

impl Handle {
    /// Stops topics, each independently. See `Draft::stop_topic`.
    pub(crate) async fn stop_topics(
        &self,
        mirror: Arc<str>,
        topics: Vec<(Arc<str>, Option<Addition>)>,
        seen_offset: Option<i64>,
        dry_run: bool,
    ) -> Result<Vec<Result<(), Refusal>>, Unavailable> {
        let name = Arc::clone(&mirror);
        self.ask(
            move |count| route::of_mirror(&name, count),
            move |draft| {
                let each = topics.iter().map(|(topic, addition)| {
                    draft.stop_topic(&mirror, topic, *addition, (seen_offset, dry_run))
                });
                each.collect()
            },
        )
        .await
    }

    /// Records an unknown topic as stopped. See `Draft::leave_topic`.
    pub(crate) async fn leave_topic(
        &self,
        mirror: Arc<str>,
        topic: Arc<str>,
    ) -> Result<bool, Unavailable> {
        let name = Arc::clone(&mirror);
        self.ask(
            move |count| route::of_mirror(&name, count),
            move |draft| draft.leave_topic(&mirror, &topic),
        )
        .await
    }

    /// Ends the wait of stops for new partitions. See `Draft::end_additions`.
    pub(crate) async fn end_additions(
        &self,
        mirror: Arc<str>,
        topics: Vec<(Arc<str>, bool)>,
    ) -> Result<(), Unavailable> {
        let name = Arc::clone(&mirror);
        self.ask(
            move |count| route::of_mirror(&name, count),
            move |draft| {
                for (topic, exists) in &topics {
                    draft.end_additions(&mirror, topic, *exists);
                }
            },
        )
        .await
    }
}
