//! Tells a cluster that lives, but gives us no responses, from a silent one. Must not send a
//! request.

use tokio::time::Instant;

use super::{Cluster, ClusterError, Lane};
use crate::network::errors::is_access_failure;
use crate::network::pool::Key;

/// Why a cluster that lives has not answered a request in time.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Hindrance {
    /// A broker has named its versions, but the login has not succeeded.
    #[error("cannot authenticate with {broker}: {cause}")]
    Login {
        /// The address of the broker.
        broker: String,
        /// The error of the login, or for whom it waits.
        cause: String,
    },
    /// A broker has muted the connection for Metadata.
    #[error(
        "a quota is throttling truemirror's requests: raise the quota for its user or client id"
    )]
    Throttled,
}

impl ClusterError {
    /// True if a broker has answered, and only a login or a certificate is in the way.
    #[doc(hidden)]
    pub fn is_access_failure(&self) -> bool {
        matches!(self.kind(), Self::Connect { source, .. } if is_access_failure(source))
    }
}

impl Cluster {
    pub(crate) fn throttled_until(&self) -> Option<Instant> {
        self.inner.pool.throttled_until()
    }
    /// Why a refresh that began at `asked_at` has not ended, if a broker lives.
    #[doc(hidden)]
    pub fn hindrance(&self, asked_at: Instant) -> Option<Hindrance> {
        let options = &self.inner.options;

        // The refresh can wait for the login of an earlier caller, which asks for its ticket or
        // token for at most `connect_timeout`.
        if let Some(held_up) = options.secured.held_up_login()
            && asked_at <= held_up.answered_at + options.connect_timeout
        {
            return Some(Hindrance::Login {
                broker: held_up.broker,
                cause: held_up.cause,
            });
        }

        let is_for_metadata = |key: &Key| key.lane() == Lane::Control.into();
        let muted = self.inner.pool.muted();
        muted
            .iter()
            .any(is_for_metadata)
            .then_some(Hindrance::Throttled)
    }
}
