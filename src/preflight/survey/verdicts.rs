//! The verdicts on readiness without a running process. Must not judge: `readiness` does.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::timeout;
use truemirror_config::{Config, Mirror};
use truemirror_coordinator::{Pairing, ReadModel, Upstream};
use truemirror_domain::reasons::Code;
use truemirror_domain::side::BySide;
use truemirror_host::boxed;
use truemirror_kafka::cluster::{Cluster, Topics};
use truemirror_readiness::{Depth, Finding, Inspector, Severity, Verdict};

use super::state;
use crate::mirrors::Endpoint;

/// The verdicts on all mirrors of a file. A cluster that takes longer than `patience` counts as
/// silent.
#[boxed]
pub async fn of_file(config: &Config, depth: Depth, patience: Duration) -> Vec<Verdict> {
    let each = config
        .mirrors
        .iter()
        .map(|mirror| Box::pin(of_mirror(config, mirror, depth, patience)));
    join_all(each)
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
    patience: Duration,
) -> Option<Vec<Verdict>> {
    let [source, destination] = [
        Endpoint::source(config, mirror),
        Endpoint::destination(config),
    ]
    .map(|end| Cluster::new(end.options()).ok());
    let source = source?;
    let destination = destination?;
    let topic = config.state.topic.as_str();
    let read = async |cluster: &Cluster| {
        let listing = timeout(patience, cluster.refresh(Topics::All))
            .await
            .ok()?
            .ok()?;
        Some((
            state::content(&config.state, cluster, &listing, 2 * patience).await,
            listing,
        ))
    };
    let (there, here) = tokio::join!(
        async {
            (mirror.pair.is_some() || !mirror.topics.filter.prefix.is_empty()).then_some(())?;
            read(&source).await
        },
        read(&destination)
    );
    let is_unread = matches!(here, Some((None, _)));
    let states = here.and_then(|(states, _)| states).unwrap_or_default();
    let upstream = Upstream::default();
    let pairing = Pairing::of(
        config,
        mirror,
        BySide {
            source: &source,
            destination: &destination,
        },
        &states,
        &upstream,
    );
    if let Some((states, listing)) = there {
        if let Some(states) = states.filter(ReadModel::is_loaded) {
            upstream.set(topic, &states);
        }
        if let Some(pairing) = &pairing {
            pairing.look(&listing).await;
        }
    }
    let mut verdicts = Inspector::new(
        config,
        mirror,
        BySide {
            source: &source,
            destination: &destination,
        },
        &states,
        &upstream,
        pairing.map(Arc::new),
    )
    .inspect(depth, patience)
    .await;
    if let Some(own) = verdicts.first_mut().filter(|_| is_unread) {
        let text = format!(
            "cannot read {topic} at {}, so the states of the topics are unknown",
            own.destination.name
        );
        own.findings = vec![Finding::new(
            Severity::Obstacle,
            Code::NotChecked,
            text,
            "run truemirror check",
        )];
    }
    tokio::join!(source.close(), destination.close());
    Some(verdicts)
}
