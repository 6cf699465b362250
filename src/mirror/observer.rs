//! A channel through which other tasks ask a mirror's task for its *observations*: facts that only
//! the process mirroring a partition knows, such as how far the destination is behind in time, and
//! where a stop has ended it. They are used to estimate data loss.

use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use truemirror_domain::failover::observation::Observations;

/// The most requests that wait for the data path.
const WAITING_REQUESTS: usize = 16;

/// The data path responds between two of its events, so this limit is only for one that hangs.
const TIMEOUT: Duration = Duration::from_secs(1);

type Reply = oneshot::Sender<Observations>;

/// Asks one data path. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Observer(mpsc::Sender<Reply>);

/// The requests of an [`Observer`]. The default has none.
#[derive(Debug)]
pub struct ObserverRequests(mpsc::Receiver<Reply>);

impl Observer {
    pub fn channel() -> (Self, ObserverRequests) {
        let (sender, receiver) = mpsc::channel(WAITING_REQUESTS);
        (Self(sender), ObserverRequests(receiver))
    }

    /// The observations of the partitions that this process owns; none if the data path does not
    /// respond.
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

impl Default for ObserverRequests {
    fn default() -> Self {
        let (_, requests) = Observer::channel();
        requests
    }
}

impl ObserverRequests {
    /// Cancel safe.
    pub(crate) async fn next(&mut self) -> Option<Reply> {
        self.0.recv().await
    }
}
