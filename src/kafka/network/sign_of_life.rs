//! Records when a broker last showed that it is alive even though no caller received a response,
//! because authentication was stuck or a quota throttled the connection. This keeps a live cluster
//! from being treated as dead.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The latest sign of life of one cluster. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct SignOfLife(Arc<Mutex<Option<Instant>>>);

impl SignOfLife {
    pub(crate) fn note(&self, seen_at: Instant) {
        let mut latest = self.0.lock();
        *latest = latest.max(Some(seen_at));
    }

    pub(crate) fn latest(&self) -> Option<Instant> {
        *self.0.lock()
    }
}
