//! Answers which records a command would remove at the destination. Must not ask a cluster itself: the source of previews does.

use super::mirror_service::{MirrorService, RemovalsSource};
use crate::wire::mirror_rpc::{MirrorRemovals, RemovalQuery};

impl MirrorService {
    /// The service with previews of removals.
    pub(crate) fn with_removals(self, source: RemovalsSource) -> Self {
        Self {
            removals: Some(source),
            ..self
        }
    }

    /// Answers one query after the other. Leaves out mirrors that this process does not have.
    pub(super) async fn removals(&self, queries: &[RemovalQuery]) -> Vec<MirrorRemovals> {
        let mut answers = Vec::new();
        for query in queries {
            if let Some(answer) = self
                .removals
                .as_ref()
                .and_then(|source| source(query.clone()))
            {
                answers.push(answer.await);
            }
        }
        answers
    }
}
