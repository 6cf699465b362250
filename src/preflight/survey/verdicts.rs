//! Produces the verdict of each mirror when no truemirror process is available to ask. It connects
//! to the clusters directly, reads the state topic on each, and runs the rules of `readiness`.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use truemirror_config::{Config, Mirror};
use truemirror_coordinator::{Pairing, Upstream};
use truemirror_domain::seen::Seen;
use truemirror_domain::side::BySide;
use truemirror_host::boxed;
use truemirror_inventory::{Endpoint, Listed};
use truemirror_kafka::cluster::{Cluster, Topics};
use truemirror_readiness::{Depth, Inspector, Measured, Verdict};

/// The verdicts on all mirrors of a configuration. A cluster that takes longer than `time_limit`
/// counts as unreachable.
#[boxed]
pub async fn of_file(config: &Config, depth: Depth, time_limit: Duration) -> Vec<Verdict> {
    let inspections = config
        .mirrors
        .iter()
        .map(|mirror| Box::pin(of_mirror(config, mirror, depth, time_limit)));
    join_all(inspections)
        .await
        .into_iter()
        .flatten()
        .flatten()
        .collect()
}

async fn of_mirror(
    config: &Config,
    mirror: &Mirror,
    depth: Depth,
    time_limit: Duration,
) -> Option<Vec<Verdict>> {
    let source = Cluster::new(Endpoint::source(config, mirror).options());
    let destination = Cluster::new(Endpoint::destination(config).options());
    let source = source.ok()?;
    let destination = destination.ok()?;

    let needs_source = mirror.pair.is_some() || !mirror.topics.filter.prefix.is_empty();
    let topic = config.state.topic.as_str();
    let read = async |cluster: &Cluster| {
        let listing = Listed::list(cluster, Topics::All, 2 * time_limit);
        let listed = timeout(time_limit, listing).await.ok()?.ok()?;
        Some((listed.states(topic).await, listed.listing))
    };
    let (there, here) = tokio::join!(
        async {
            if !needs_source {
                return None;
            }
            read(&source).await
        },
        read(&destination)
    );

    let is_unread = matches!(here, Some((Seen::Unknown(_), _)));
    let states = here
        .and_then(|(states, _)| states.into_value())
        .unwrap_or_default();
    let clusters = BySide {
        source: &source,
        destination: &destination,
    };
    let upstream = Upstream::default();
    let pairing = Pairing::of(config, mirror, clusters, &states, &upstream);
    if let Some((states, listing)) = there {
        if let Seen::Is(states) = states {
            upstream.set(&states);
        }
        if let Some(pairing) = &pairing {
            pairing.look_for_state_topic(&listing).await;
        }
    }

    let mut verdicts = Inspector::new(
        config,
        mirror,
        clusters,
        &states,
        &upstream,
        pairing.map(Arc::new),
    )
    .inspect(depth, time_limit, &Measured::default())
    .await;
    if is_unread && let Some(own) = verdicts.first_mut() {
        own.withdraw(topic);
    }

    tokio::join!(source.close(), destination.close());
    Some(verdicts)
}
