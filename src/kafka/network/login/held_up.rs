//! Remembers the last login that waits for its ticket or token, or that has failed, at a broker
//! that has answered. Must not log in.

use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::time::Instant;

use crate::network::sign_of_life::SignOfLife;

/// A login that has not succeeded, although its broker lives.
#[derive(Clone, Debug)]
pub(crate) struct HeldUpLogin {
    pub(crate) broker: String,
    /// When the broker named its versions.
    pub(crate) answered_at: Instant,
    /// The error of the login, or for whom it waits.
    pub(crate) cause: String,
}

/// The logins of one cluster that were held up.
#[derive(Debug, Default)]
pub(crate) struct HeldUpLogins {
    last: Mutex<Option<HeldUpLogin>>,
    pub(crate) sign_of_life: SignOfLife,
}

impl HeldUpLogins {
    /// Only a login shows the id of a cluster, so the broker may belong to another one. Its
    /// answer still counts as a sign of life, because a stop gives up the last records of a source
    /// that it takes for dead.
    pub(super) fn note(&self, login: HeldUpLogin) {
        self.sign_of_life.note(login.answered_at);
        *self.lock() = Some(login);
    }

    pub(super) fn note_success(&self) {
        *self.lock() = None;
    }

    /// `None` if a login has succeeded since.
    pub(crate) fn last(&self) -> Option<HeldUpLogin> {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, Option<HeldUpLogin>> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
