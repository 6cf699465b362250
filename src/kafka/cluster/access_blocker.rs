//! Explains a timeout on a cluster that is alive: authentication is failing or stuck, or a quota is
//! throttling truemirror. Such a cluster must not be mistaken for an unreachable one. This file
//! only inspects the client's state, and sends no requests.

use tokio::time::Instant;

use super::{Cluster, ClusterError, Lane};
use crate::network::errors::is_access_failure;
use crate::network::pool::Key;

/// Why a live cluster has not responded to a request in time.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AccessBlocker {
    /// A broker has responded to ApiVersions, but authentication has not succeeded.
    #[error("cannot authenticate with {broker}: {cause}")]
    Login {
        /// The address of the broker.
        broker: String,
        /// The authentication error, or what the authentication is waiting for.
        cause: String,
    },
    /// A broker is throttling the connection that carries Metadata requests.
    #[error(
        "a quota is throttling truemirror's requests: raise the quota for its user or client id"
    )]
    Throttled,
}

impl ClusterError {
    /// True if a broker has responded, and only authentication or a certificate has failed.
    pub fn is_access_failure(&self) -> bool {
        matches!(self.kind(), Self::Connect { source, .. } if is_access_failure(source))
    }
}

impl Cluster {
    pub(crate) fn throttled_until(&self) -> Option<Instant> {
        self.inner.pool.throttled_until()
    }
    /// Why a metadata refresh that began at `asked_at` has not finished, if a broker is known to be
    /// alive.
    pub fn access_blocker(&self, asked_at: Instant) -> Option<AccessBlocker> {
        let options = &self.inner.options;

        // The refresh may be waiting for an authentication that another caller started earlier.
        // That authentication spends at most `connect_timeout` on obtaining its ticket or token, so
        // it can only have blocked a refresh that began within this time.
        if let Some(held_up) = options.secured.held_up_login()
            && asked_at <= held_up.answered_at + options.connect_timeout
        {
            return Some(AccessBlocker::Login {
                broker: held_up.broker,
                cause: held_up.cause,
            });
        }

        let is_for_metadata = |key: &Key| key.lane() == Lane::Control.into();
        let muted = self.inner.pool.muted();
        muted
            .iter()
            .any(is_for_metadata)
            .then_some(AccessBlocker::Throttled)
    }
}
