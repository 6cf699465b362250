//! Remembers the last SASL authentication that is stuck waiting for its ticket or token, or that
//! has failed, on a broker that had responded. This shows that the cluster is alive, so that an
//! authentication problem is not mistaken for an outage.

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::network::sign_of_life::SignOfLife;

/// An authentication attempt that has not succeeded, although its broker is alive.
#[derive(Clone, Debug)]
pub(crate) struct HeldUpLogin {
    pub(crate) broker: String,
    /// When the broker responded to ApiVersions.
    pub(crate) answered_at: Instant,
    /// The authentication error, or what the attempt is waiting for.
    pub(crate) cause: String,
}

/// The stuck or failed authentication attempts for one cluster.
#[derive(Debug, Default)]
pub(crate) struct HeldUpLogins {
    last: Mutex<Option<HeldUpLogin>>,
    pub(crate) sign_of_life: SignOfLife,
}

impl HeldUpLogins {
    /// Remembers a stuck or failed attempt, and counts the broker's response as a sign that the
    /// cluster is alive. A broker reveals its cluster ID only after authentication, so this one
    /// could belong to another cluster. Counting it is still the safer choice: a failover gives up
    /// the records that were not yet mirrored from a source that it considers dead.
    pub(super) fn note(&self, login: HeldUpLogin) {
        self.sign_of_life.note(login.answered_at);
        *self.last.lock() = Some(login);
    }

    pub(super) fn note_success(&self) {
        *self.last.lock() = None;
    }

    /// The last stuck or failed attempt. `None` if an authentication has succeeded since.
    pub(crate) fn last(&self) -> Option<HeldUpLogin> {
        self.last.lock().clone()
    }
}
