//! Changes the values to restore in the records of topics, before and after a bulk fill. Must not change a config.

use std::sync::Arc;

use truemirror_domain::topics::desired::{Values, Wanted};
use truemirror_domain::types::TopicId;

use super::handle::{Handle, Unavailable};

impl Handle {
    /// Takes topics with their ids at the destination and their own values. Returns the topics whose configs may change now, with these
    /// values and the values to restore.
    pub async fn record_fill_configs(
        &self,
        mirror: &Arc<str>,
        topics: Vec<(Arc<str>, TopicId, Values)>,
    ) -> Result<Vec<(Arc<str>, Values, Vec<Wanted>)>, Unavailable> {
        self.decide(mirror, move |draft, mirror| {
            let recorded = topics.into_iter().filter_map(|(topic, topic_id, own)| {
                let restored = draft.record_fill_configs(mirror, &topic, topic_id, &own)?;
                Some((topic, own, restored))
            });
            recorded.collect()
        })
        .await
    }

    /// Records that these topics have their usual configs again.
    pub async fn forget_fill_configs(
        &self,
        mirror: &Arc<str>,
        topics: Vec<Arc<str>>,
    ) -> Result<(), Unavailable> {
        self.decide(mirror, move |draft, mirror| {
            for topic in topics {
                draft.forget_fill_configs(mirror, &topic);
            }
        })
        .await
    }
}
