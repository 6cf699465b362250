//! A channel through which other tasks ask a mirror's task for its observations. They are used to
//! estimate data loss.

use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use truemirror_domain::failover::observation::Observations;

/// The maximum number of requests that wait for the mirror's task.
const WAITING_REQUESTS: usize = 16;

/// The mirror's task responds between two of its events, so this limit matters only if it hangs.
const TIMEOUT: Duration = Duration::from_secs(1);

type Reply = oneshot::Sender<Observations>;

/// The asking end of the channel to one mirror's task. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Observer(mpsc::Sender<Reply>);

/// The receiving end of an [`Observer`]. The default never receives a request.
#[derive(Debug)]
pub struct ObserverRequests(mpsc::Receiver<Reply>);

impl Observer {
    pub fn channel() -> (Self, ObserverRequests) {
        let (sender, receiver) = mpsc::channel(WAITING_REQUESTS);
        (Self(sender), ObserverRequests(receiver))
    }

    /// Returns the observations of the partitions that this process mirrors; none if the mirror's
    /// task does not respond.
    pub async fn observe(&self) -> Observations {
        let (reply, response) = oneshot::channel();
        let asking = async {
            self.0.send(reply).await.ok()?;
            response.await.ok()
        };
        let response = timeout(TIMEOUT, asking).await;
        response.ok().flatten().unwrap_or_default()
    }
}

impl ObserverRequests {
    /// Waits for the next request, and returns the channel for its reply. Cancel safe.
    pub(crate) async fn next(&mut self) -> Option<Reply> {
        self.0.recv().await
    }
}
