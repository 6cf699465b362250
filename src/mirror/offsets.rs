//! Helpers that read the start and end offsets of logs, batching all partitions that one broker
//! leads.

use std::ops::Range;
use std::time::Duration;

use truemirror_domain::partition::SourceEnds;
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicPartition};
use truemirror_kafka::cluster::{Cluster, Lane};
use truemirror_kafka::offsets::OffsetKind;
use truemirror_kafka::offsets::log_ends::{EndsResult, LogEnds};

/// The timeout for these small requests. After it, they are retried on a new connection.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// The end offsets of a source log could not be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EndOffsetsError;

fn in_any_epoch<K>(targets: &[(K, TopicPartition)]) -> Vec<(TopicPartition, LeaderEpoch)> {
    targets
        .iter()
        .map(|(_, name)| (name.clone(), LeaderEpoch::NONE))
        .collect()
}

/// One offset of each log that `broker` leads. Partitions without a response are left out.
pub(crate) async fn read_offsets<K>(
    cluster: &Cluster,
    broker: BrokerId,
    kind: OffsetKind,
    targets: Vec<(K, TopicPartition)>,
    timeout: Duration,
) -> Vec<(K, i64)> {
    let offsets = read_several(cluster, broker, [kind], targets, timeout).await;
    offsets
        .into_iter()
        .map(|(key, [offset])| (key, offset))
        .collect()
}

/// Several offsets of each log that `broker` leads. Partitions without a response are left out.
pub(crate) async fn read_several<K, const N: usize>(
    cluster: &Cluster,
    broker: BrokerId,
    kinds: [OffsetKind; N],
    targets: Vec<(K, TopicPartition)>,
    timeout: Duration,
) -> Vec<(K, [i64; N])> {
    let ends = LogEnds::new(cluster, Lane::Control, timeout.min(READ_TIMEOUT), kinds);
    let responses = ends.at(broker, &in_any_epoch(&targets)).await;
    let with_key = |((key, _), end): (_, EndsResult<N>)| end.ok().map(|end| (key, end));
    targets
        .into_iter()
        .zip(responses)
        .filter_map(with_key)
        .collect()
}

/// The start and the end of a log.
pub(crate) async fn read_log(
    cluster: &Cluster,
    partition: TopicPartition,
    timeout: Duration,
) -> Option<Range<i64>> {
    let kinds = [OffsetKind::LogStart, OffsetKind::LogEnd];
    let ends = LogEnds::new(cluster, Lane::Control, timeout.min(READ_TIMEOUT), kinds);
    let response = ends.of(&partition).await;
    let [start, end] = response.inspect_err(|_| cluster.request_refresh()).ok()?;
    Some(start..end)
}

/// The ends of the source logs that `broker` leads.
pub(crate) async fn read_source_ends<K>(
    cluster: &Cluster,
    broker: BrokerId,
    targets: Vec<(K, TopicPartition)>,
    timeout: Duration,
) -> Vec<(K, Result<SourceEnds, EndOffsetsError>)> {
    let partitions = in_any_epoch(&targets);
    // The high watermark is read first. If no transaction is open, the last stable offset is then
    // never below it, even while the log grows.
    let kinds = [OffsetKind::HighWatermark, OffsetKind::LastStable];
    let read = LogEnds::new(cluster, Lane::Control, timeout, kinds).at(broker, &partitions);
    let responses = tokio::time::timeout(timeout, read).await;
    let mut responses = responses.unwrap_or_default().into_iter();

    let mut next = || match responses.next() {
        Some(Ok([high_watermark, last_stable_offset])) => Ok(SourceEnds {
            last_stable_offset,
            high_watermark,
        }),
        Some(Err(_)) | None => Err(EndOffsetsError),
    };
    targets.into_iter().map(|(key, _)| (key, next())).collect()
}
