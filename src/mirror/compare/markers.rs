//! Delays mirroring into a partition while one of the destination's own clients still has an open
//! transaction on it, for example before a failback.
//!
//! A transaction that has added a partition but written no record leaves no trace in the log, so
//! both logs can look equal. Its marker would land among the copied records, and shift all later
//! ones to wrong offsets. Once the marker is written, a comparison finds the difference as usual.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use tokio::time::Instant;
use truemirror_domain::failback::transactions::PendingMarker;
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::offsets::transactions::{TransactionsError, describe_wait, pending_markers};
use truemirror_verify::alignment::Request;
use truemirror_verify::bounds::{Bounds, TIMEOUT};

/// Comparisons that begin within this time share one request to each broker. A transaction that
/// begins meanwhile is missed. But only a running client can begin one, and it could do so after
/// any check, however recent.
const SHARED_FOR: Duration = Duration::from_secs(1);

/// The transaction markers that the destination's transaction coordinators have yet to write, or
/// why they are unknown.
pub(super) type PendingMarkers = Result<Arc<[PendingMarker]>, TransactionsError>;

type Lookup = Shared<BoxFuture<'static, PendingMarkers>>;

/// The latest request to the destination's transaction coordinators.
#[derive(Debug, Default)]
pub(super) struct MarkerLookups {
    latest: Option<(Instant, Lookup)>,
}

impl MarkerLookups {
    /// Returns the lookup that comparisons starting now should use: the latest one if it is recent
    /// enough, or else a new one.
    pub(super) fn ask(&mut self, destination: &Cluster) -> Lookup {
        if let Some((asked_at, lookup)) = &self.latest
            && asked_at.elapsed() < SHARED_FOR
        {
            return lookup.clone();
        }

        let cluster = destination.clone();
        let lookup = async move { pending_markers(&cluster, TIMEOUT).await.map(Arc::from) };
        let lookup = lookup.boxed().shared();
        self.latest = Some((Instant::now(), lookup.clone()));
        lookup
    }
}

/// True if mirroring is about to continue a log that clients have used since it was last mirrored.
/// False while mirroring is being stopped for a switch or failover, which never waits for their
/// transactions.
pub(super) fn follows_clients(request: &Request) -> bool {
    request.common.newest_turn.is_some()
        && request.common.adopted_end.is_none()
        && !request.is_stopping
}

/// Returns why mirroring may not begin although both logs are equal, if there is a reason. `bounds`
/// must have been read after `markers`.
pub(super) fn cause_to_wait(
    destination: &Cluster,
    request: &Request,
    markers: &PendingMarkers,
    bounds: &Bounds,
) -> Option<String> {
    let markers = match markers {
        Ok(markers) => markers,
        Err(cause) => {
            return Some(format!(
                "cannot see the open transactions of the destination: {cause}"
            ));
        }
    };

    let partition = request.sides.partition();
    if let Some(marker) = markers.iter().find(|marker| marker.partition == *partition) {
        return Some(describe_wait(destination, marker));
    }

    // A marker may have been written after the end of the log was read, but before the transaction
    // coordinators responded. It is then no longer pending, and only the grown log reveals it.
    let has_grown = bounds.destination_last_stable_offset() > request.destination_log_end_offset;
    has_grown.then(|| format!("{partition} grew on the destination during the comparison"))
}
