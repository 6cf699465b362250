//! The channel through which a switch asks the offset sync loop to sync the consumer offsets of its
//! topics immediately. The switch learns whether all of them were synced.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};

use crate::jobs::RoundError;

/// What a round without errors has found.
#[derive(Debug)]
pub struct SwitchRound {
    /// Why an offset waits for a later round.
    pub deferred: Option<String>,
    /// False if the round's reads prove that no group would skip a record on the destination.
    pub may_skip: bool,
    /// Names the groups whose offsets may end up outside the log.
    pub warning: Option<String>,
}

/// The topics of a switch, and the sender of the result.
#[derive(Debug)]
pub struct SwitchRoundRequest {
    pub(super) topics: BTreeSet<Arc<str>>,
    pub(super) done: oneshot::Sender<Result<SwitchRound, RoundError>>,
}

/// Requests immediate rounds of the offset sync.
#[derive(Clone, Debug)]
pub struct SwitchRounds(mpsc::Sender<SwitchRoundRequest>);

impl SwitchRounds {
    pub fn channel() -> (Self, mpsc::Receiver<SwitchRoundRequest>) {
        let (sender, receiver) = mpsc::channel(1);
        (Self(sender), receiver)
    }

    /// Syncs the consumer offsets of these topics, and returns the result. It has no timeout, so
    /// the caller must set one.
    pub async fn copy(&self, topics: BTreeSet<Arc<str>>) -> Result<SwitchRound, RoundError> {
        let (done, result) = oneshot::channel();
        // If the loop has ended, `done` is dropped.
        self.0.send(SwitchRoundRequest { topics, done }).await.ok();

        let ended = |_| {
            Err(RoundError::Retriable(
                "the mirror is shutting down".to_owned(),
            ))
        };
        result.await.unwrap_or_else(ended)
    }
}
