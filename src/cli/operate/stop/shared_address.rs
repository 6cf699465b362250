//! After a switch or failover, waits briefly for the followers of a shared address, and says where
//! the clients are now. The move has succeeded whatever they do, so no exit code depends on them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use truemirror_domain::failback::polls::{AddressOutcome, FOLLOWER_TIMEOUT, SitePolls};
use truemirror_domain::side::BySide;
use truemirror_wire::mirror_rpc::DescribeFollowersRequest;

use crate::operate::connection::server::ServerArgs;
use crate::operate::output::clusters::Clusters;

/// Enough for two polls that each wait for a dead site, and for the follower's command.
const FOLLOWER_WAIT: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_millis(200);

/// The last lines of a command whose topics are writable.
#[truemirror_host::boxed]
pub(crate) async fn clients_text(
    listener: &ServerArgs,
    mirror: &str,
    clusters: &Clusters,
    moved: &BTreeSet<Arc<str>>,
) -> String {
    if !clusters.has_shared_address() {
        return clusters.start_clients();
    }

    let moved_at = Instant::now();
    let mut outcome = AddressOutcome::Unknown;
    let waiting = async {
        while let Some(polls) = request_polls(listener, mirror).await {
            outcome = polls.after_move(moved, moved_at.elapsed());
            if outcome != AddressOutcome::Pending {
                break;
            }
            sleep(PAUSE).await;
        }
    };
    timeout(FOLLOWER_WAIT, waiting).await.ok();
    outcome_text(&outcome, clusters)
}

async fn request_polls(listener: &ServerArgs, mirror: &str) -> Option<SitePolls> {
    let request = DescribeFollowersRequest {
        mirror_name: mirror.into(),
        is_forwarded: false,
    };
    let response = listener.call("followers", &request).await.ok()?;
    Some(response.into_polls())
}

fn outcome_text(outcome: &AddressOutcome, clusters: &Clusters) -> String {
    let BySide {
        source,
        destination,
    } = clusters.names();
    let check = format!("Check that the shared address points to {destination}.");

    let fact = match outcome {
        AddressOutcome::Moved => {
            format!("A follower has pointed the shared address to {destination}.")
        }
        AddressOutcome::MovedFor(topics) => format!(
            "The followers of these topics have pointed their addresses to {destination}: {}.",
            Vec::from_iter(topics.iter().cloned()).join(", ")
        ),
        AddressOutcome::Stays => {
            return format!(
                "The shared address has not moved, because its follower serves other topics.\n\
                 Start the clients that use these topics with the bootstrap servers of \
                 {destination}.\n"
            );
        }
        AddressOutcome::Pending => format!(
            "WARNING: no follower has confirmed the move, so the shared address may still point \
             to {source}. Read the log of truemirror follow."
        ),
        AddressOutcome::NoFollower => format!(
            "WARNING: no follower has polled {destination} in the last {} s, so the shared address \
             may still point to {source}. Start truemirror follow, or change the address yourself.",
            FOLLOWER_TIMEOUT.as_secs()
        ),
        AddressOutcome::Unconfirmed => {
            format!("A follower has learnt of the move, but does not report its result. {check}")
        }
        AddressOutcome::Unknown => {
            format!("A process at {destination} has not reported on followers. {check}")
        }
    };
    format!("{fact}\n{}\n", clusters.restart_advice())
}
