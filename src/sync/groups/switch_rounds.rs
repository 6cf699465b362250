//! Requests the last commits of a switch from the loop that syncs groups. Must not send a request.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};

use crate::jobs::RoundError;

/// The topics of a switch, and the sender of the result.
#[derive(Debug)]
pub struct SwitchRoundRequest {
    pub(super) topics: BTreeSet<Arc<str>>,
    pub(super) done: oneshot::Sender<Result<(), RoundError>>,
}

/// Requests rounds that succeed only if every commit has arrived.
#[derive(Clone, Debug)]
pub struct SwitchRounds(mpsc::Sender<SwitchRoundRequest>);

impl SwitchRounds {
    pub fn channel() -> (Self, mpsc::Receiver<SwitchRoundRequest>) {
        let (sender, receiver) = mpsc::channel(1);
        (Self(sender), receiver)
    }

    /// The caller sets the time limit.
    pub async fn copy(&self, topics: BTreeSet<Arc<str>>) -> Result<(), RoundError> {
        let (done, result) = oneshot::channel();
        // If the loop has ended, `done` is dropped.
        self.0.send(SwitchRoundRequest { topics, done }).await.ok();

        let ended = |_| {
            Err(RoundError::Passing(
                "the mirror is shutting down".to_owned(),
            ))
        };
        result.await.unwrap_or_else(ended)
    }
}
