//! When a failover stops a topic, its consumer offsets are synced one final time before it becomes
//! writable: the *last round*. This file has the channel through which that round is requested from
//! the offset sync loop, and its timeouts. Requests that arrive together share one round, which
//! `stop_round` runs.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tracing::warn;
use truemirror_domain::failover::source_liveness::RECORDS;

/// The timeout for the final sync of a topic's consumer offsets.
pub(super) const LAST_ROUND: Duration = Duration::from_secs(5);

/// The additional time for resetting offsets that are outside the log. A group coordinator on the
/// destination may be moving.
const REPAIR_LIMIT: Duration = Duration::from_secs(15);

/// The timeout for a last round, including the reset of invalid offsets. Its offsets may first have
/// to wait until other topics that are being stopped have mirrored their last records. Those wait
/// up to `RECORDS` for the source.
pub(super) const WHOLE_ROUND: Duration = RECORDS
    .saturating_add(LAST_ROUND)
    .saturating_add(REPAIR_LIMIT);

/// The maximum number of topics in one round.
const MAX_TOPICS_PER_ROUND: usize = 65_536;

/// How long a round waits for the request of one more topic.
const GATHER: Duration = Duration::from_millis(5);

pub(super) const UNCHECKED: &str = "cannot verify that every group has an offset within the log. \
                                    Start the consumers with auto.offset.reset=earliest, or they \
                                    may skip to the end";

/// A topic that is being stopped, and the sender that reports the end of its last round.
pub(super) type LastRoundRequest = (Arc<str>, oneshot::Sender<()>);

/// Requests a last round of a topic that is being stopped.
#[derive(Clone, Debug)]
pub struct LastRound(mpsc::Sender<LastRoundRequest>);

impl LastRound {
    /// Makes the sender of requests, and the receiver for the loop that syncs groups.
    pub fn channel() -> (Self, mpsc::Receiver<LastRoundRequest>) {
        let (sender, receiver) = mpsc::channel(MAX_TOPICS_PER_ROUND);
        (Self(sender), receiver)
    }

    /// Requests a last round for this topic. Returns when the round is over, or times out.
    pub async fn of(&self, topic: &Arc<str>) {
        let (done, wait) = oneshot::channel();
        let request = (Arc::clone(topic), done);
        let requested = async {
            if self.0.send(request).await.is_ok() {
                // If the loop has ended, no round will come.
                wait.await.ok();
            }
        };

        // Before the round, the sync loop may wait up to `RECORDS` for a source that has become
        // unreachable while the topic was being stopped.
        let limit = RECORDS + WHOLE_ROUND;
        if timeout(limit, requested).await.is_err() {
            warn!(%topic, ?limit, "{UNCHECKED}");
        }
    }
}

/// Collects the requests that arrive shortly after `first`, so that one round serves them all.
/// Drops those whose senders no longer wait.
pub(super) async fn gather_requests(
    first: LastRoundRequest,
    receiver: &mut mpsc::Receiver<LastRoundRequest>,
) -> Vec<LastRoundRequest> {
    let mut requests = vec![first];
    while requests.len() < MAX_TOPICS_PER_ROUND
        && let Ok(Some(next)) = timeout(GATHER, receiver.recv()).await
    {
        requests.push(next);
    }

    requests.retain(|(_, done)| !done.is_closed());
    requests
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn queued_requests_for_a_final_offset_sync_are_batched_and_cancelled_ones_dropped() {
        let (sender, mut wanted) = mpsc::channel(16);
        let mut waits = Vec::new();
        for topic in ["a", "b", "c", "d"] {
            let (done, wait) = oneshot::channel();
            sender.try_send((topic.into(), done)).unwrap();
            waits.push(wait);
        }
        waits.swap_remove(1);
        let first = wanted.try_recv().unwrap();
        let served = gather_requests(first, &mut wanted).await;
        let served: Vec<&str> = served.iter().map(|(topic, _)| &**topic).collect();
        assert_eq!(served, ["a", "c", "d"]);
        assert!(wanted.try_recv().is_err());
    }
}
