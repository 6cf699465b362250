//! The step of `truemirror init` that prints how long a new mirror will take to fill the source's
//! offsets that have no record. `survey::cost` computes the estimate.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use truemirror_config::{Config, Mirror};
use truemirror_coordinator::ReadModel;
use truemirror_inventory::Endpoint;
use truemirror_preflight::survey::cost::{Costs, estimate};
use truemirror_preflight::survey::{MirrorClusters, connect, state};

use super::names::ClusterName;
use super::{InitError, print};

/// Time limit for the estimate of one mirror.
const ESTIMATE_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum number of topics that are listed individually.
const SHOWN_TOPICS: usize = 10;

/// Prints the estimate, unless the time is negligible.
pub(super) async fn report(
    config: &Config,
    mirror: &Mirror,
    source: &ClusterName,
) -> Result<(), InitError> {
    let lines = match timeout(ESTIMATE_TIMEOUT, Box::pin(estimate_costs(config, mirror))).await {
        Ok(Some(costs)) => lines_of(costs),
        Ok(None) | Err(_) => vec!["not estimated: truemirror check shows this time".to_owned()],
    };
    if lines.is_empty() {
        return Ok(());
    }

    let text = lines.join("\n").replace('\n', "\n  ");
    print(&format!(
        "time to fill the offsets that have no record on {source}:\n  {text}\n"
    ))
}

/// Estimates the time for each topic. `None` if a cluster does not respond.
async fn estimate_costs(config: &Config, mirror: &Mirror) -> Option<Costs> {
    let source = connect(Endpoint::source(config, mirror)).await.ok()?;
    let Ok(destination) = connect(Endpoint::destination(config)).await else {
        source.cluster.close().await;
        return None;
    };

    let upstream = state::of_source(&config.state, &source)
        .await
        .unwrap_or_default();
    let pair = MirrorClusters {
        config,
        mirror,
        source: &source,
        destination: &destination,
        states: &ReadModel::default(),
        upstream: &upstream,
    };

    let selected = pair.selected().into_iter();
    let topics: Vec<_> = selected.map(|(name, _)| Arc::clone(name)).collect();
    let costs = estimate(&pair, &topics, &BTreeSet::new()).await;

    source.cluster.close().await;
    destination.cluster.close().await;
    Some(costs)
}

/// Formats the estimate. Topics that would fail come first, then the slowest.
fn lines_of(costs: Costs) -> Vec<String> {
    let mut topics = costs.topics;
    topics.retain(|cost| cost.is_notable());
    topics.sort_by_key(|cost| (cost.refusal.is_none(), Reverse(cost.time)));

    let shown = topics.iter().take(SHOWN_TOPICS);
    let mut lines: Vec<String> = shown
        .map(|cost| match cost.refusal {
            Some(_) => format!("{} would be FAILED: {}", cost.topic, cost.found),
            None => format!("{}: {}", cost.topic, cost.found),
        })
        .collect();
    if topics.len() > SHOWN_TOPICS {
        let more = topics.len().saturating_sub(SHOWN_TOPICS);
        lines.push(format!("truemirror check shows {more} more"));
    }

    let (total, faster) = costs.total.map(|total| (total.found, total.faster)).unzip();
    lines.extend(total);
    // Suggest a faster fill method only if no topic would fail, because the remedy for such a topic
    // already mentions it.
    let remedy = topics.into_iter().find_map(|cost| cost.refusal);
    lines.extend(remedy.or_else(|| faster.flatten()));
    lines.extend(costs.unreadable.map(|error| error.text));
    lines
}
