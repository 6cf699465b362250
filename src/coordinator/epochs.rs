//! Changes the leader epochs in the records of topics. Must not choose their values.

use std::sync::Arc;

use truemirror_domain::shard::EpochChange;

use super::handle::{Handle, Unavailable};

impl Handle {
    /// Changes the records of many topics with one append.
    pub async fn change_epochs(
        &self,
        mirror: &Arc<str>,
        changes: Vec<(Arc<str>, EpochChange)>,
    ) -> Result<(), Unavailable> {
        self.decide(mirror, move |draft, mirror| {
            for (topic, change) in changes {
                draft.change_epochs(mirror, &topic, change);
            }
        })
        .await
    }
}
