//! Changes the values to restore in the records of topics, before and after a bulk fill. Must not change a config.

use std::sync::Arc;

use super::handle::{Handle, Unavailable};
use crate::domain::topics::desired::{Values, Wanted};
use crate::domain::types::TopicId;

impl Handle {
    /// Takes topics with their ids at the destination and their own values. Returns the topics whose configs may change now, with these
    /// values and the values to restore.
    pub(crate) async fn record_fill_configs(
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
    pub(crate) async fn forget_fill_configs(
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
