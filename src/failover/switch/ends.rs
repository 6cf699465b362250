//! Reads the end offsets of a switch's partitions on both clusters. `domain::failover::switch` uses
//! them to decide whether the destination has caught up.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::timeout;
use truemirror_domain::error_chain::chain;
use truemirror_domain::failover::source_liveness::SILENT;
use truemirror_domain::failover::switch::{Event, Logs, SwitchEnds};
use truemirror_domain::state_topic::values::MirrorPartition;
use truemirror_domain::types::TopicPartition;
use truemirror_kafka::cluster::{Cluster, Lane};
use truemirror_kafka::offsets::OffsetKind::{self, HighWatermark, LastStable, LogEnd};
use truemirror_kafka::offsets::log_ends::LogEnds;
use truemirror_sync::jobs::context::MirrorContext;

/// Reads one offset for every partition, with one request per leader. A former leader rejects the
/// request, so no offset is stale.
pub(super) async fn read_offsets(
    cluster: &Cluster,
    partitions: &[TopicPartition],
    kind: OffsetKind,
    request_timeout: Duration,
) -> Result<BTreeMap<TopicPartition, i64>, String> {
    let offsets = read_several(cluster, partitions, [kind], request_timeout).await?;
    Ok(offsets
        .into_iter()
        .map(|(partition, [offset])| (partition, offset))
        .collect())
}

/// Like `read_offsets`. A leader answers the requests in the order of `kinds`, in one round trip.
async fn read_several<const N: usize>(
    cluster: &Cluster,
    partitions: &[TopicPartition],
    kinds: [OffsetKind; N],
    request_timeout: Duration,
) -> Result<BTreeMap<TopicPartition, [i64; N]>, String> {
    let log_ends = LogEnds::new(cluster, Lane::Control, request_timeout, kinds);
    let responses = log_ends.of_all(partitions).await;

    let mut offsets = BTreeMap::new();
    for (partition, response) in responses {
        let offset = response.map_err(|error| {
            cluster.request_refresh();
            let name = cluster.name();
            format!(
                "{name} did not report the end offset of {partition}: {}",
                chain(&error)
            )
        })?;
        offsets.insert(partition, offset);
    }
    Ok(offsets)
}

/// Runs requests to the source, and returns `Event::Unresponsive` if they fail or time out. The
/// timeout is the same one after which a failover considers the source dead.
pub(super) async fn ask_source<T>(
    source: &Cluster,
    requests: impl Future<Output = Result<T, String>>,
) -> Result<T, Event> {
    match timeout(SILENT, requests).await {
        Ok(response) => response.map_err(Event::Unresponsive),
        Err(_) => Err(Event::Unresponsive(format!(
            "{} did not respond within {SILENT:?}",
            source.name()
        ))),
    }
}

/// Reads the ends of both logs of each partition.
pub(super) async fn read_ends(
    context: &MirrorContext,
    partitions: &[TopicPartition],
) -> Result<Logs, Event> {
    let time_limit = context.request_timeout;

    // The log end offset is read after the last stable offset. If they are equal, no transaction
    // was open.
    let source_ends = read_several(
        &context.source,
        partitions,
        [LastStable, LogEnd],
        time_limit,
    );
    let (source_ends, copied_ends) = tokio::join!(
        ask_source(&context.source, source_ends),
        read_offsets(&context.destination, partitions, HighWatermark, time_limit)
    );
    let source_ends = source_ends?;
    let copied_ends = copied_ends.map_err(Event::Waiting)?;

    // Both maps have every partition, so their entries line up.
    let mut logs = Logs::new();
    for ((partition, [stable, end]), copied) in
        source_ends.into_iter().zip(copied_ends.into_values())
    {
        let key = MirrorPartition::new(&context.mirror, &partition.topic, partition.partition);
        let history = context.states.model().history(&key);
        let ends = SwitchEnds {
            stable,
            end,
            copied,
            recorded: history.map(|history| history.copied_end),
        };
        logs.insert(partition, ends);
    }
    Ok(logs)
}
