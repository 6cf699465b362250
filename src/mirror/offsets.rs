//! Requests for the starts and ends of logs. Each function sends one request for all partitions of a broker. Must not interpret the
//! offsets.

use std::ops::Range;
use std::time::Duration;

use truemirror_domain::partition::SourceEnds;
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicPartition};
use truemirror_kafka::cluster::{Cluster, Lane};
use truemirror_kafka::network::connect::ConnectError;
use truemirror_kafka::offsets::{OffsetKind, list_offsets};

/// A broker that does not respond to such a small request in this time gets it again over a new connection.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Why the source did not say where a log ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoEnds {
    /// The leader refuses connections.
    Refused,
    /// There was no response in time, an error, or no leader.
    Silent,
}

fn in_any_epoch<K>(wanted: &[(K, TopicPartition)]) -> Vec<(TopicPartition, LeaderEpoch)> {
    wanted
        .iter()
        .map(|(_, name)| (name.clone(), LeaderEpoch::NONE))
        .collect()
}

/// One offset of each log that `broker` leads. Partitions without a response are left out.
pub(crate) async fn read_offsets<K>(
    cluster: &Cluster,
    broker: BrokerId,
    kind: OffsetKind,
    wanted: Vec<(K, TopicPartition)>,
    timeout: Duration,
) -> Vec<(K, i64)> {
    let Ok(connection) = cluster.broker(broker, Lane::Control).await else {
        return Vec::new();
    };
    let partitions = in_any_epoch(&wanted);
    let found = list_offsets(&connection, kind, &partitions, timeout.min(READ_TIMEOUT)).await;
    let found = wanted.into_iter().zip(found.unwrap_or_default());
    found
        .filter_map(|((key, _), (_, listed))| Some((key, listed.ok()?.offset)))
        .collect()
}

/// The start and the end of a log.
pub(crate) async fn read_log(
    cluster: &Cluster,
    broker: BrokerId,
    partition: TopicPartition,
    timeout: Duration,
) -> Option<Range<i64>> {
    let connection = cluster.broker(broker, Lane::Control).await.ok()?;
    let (partitions, timeout) = ([(partition, LeaderEpoch::NONE)], timeout.min(READ_TIMEOUT));
    let (start, end) = futures::join!(
        list_offsets(&connection, OffsetKind::LogStart, &partitions, timeout),
        list_offsets(&connection, OffsetKind::LogEnd, &partitions, timeout),
    );
    Some(start.ok()?.pop()?.1.ok()?.offset..end.ok()?.pop()?.1.ok()?.offset)
}

/// The ends of the source logs that `broker` leads.
pub(crate) async fn read_source_ends<K>(
    cluster: &Cluster,
    broker: BrokerId,
    wanted: Vec<(K, TopicPartition)>,
    timeout: Duration,
) -> Vec<(K, Result<SourceEnds, NoEnds>)> {
    let partitions = in_any_epoch(&wanted);
    let read = async {
        let connection = match cluster.broker(broker, Lane::Control).await {
            Ok(connection) => connection,
            Err(ConnectError::Tcp { .. }) => return Err(NoEnds::Refused),
            Err(_) => return Err(NoEnds::Silent),
        };
        // The order matters: if no transaction is open, the last stable offset is then not below the high watermark.
        let (marks, stable) = futures::join!(
            list_offsets(&connection, OffsetKind::HighWatermark, &partitions, timeout),
            list_offsets(&connection, OffsetKind::LastStable, &partitions, timeout),
        );
        let (stable, marks) = stable.ok().zip(marks.ok()).ok_or(NoEnds::Silent)?;
        Ok(stable.into_iter().zip(marks))
    };
    let mut found = tokio::time::timeout(timeout, read)
        .await
        .unwrap_or(Err(NoEnds::Silent));
    let mut next = || match found.as_mut().map_err(|error| *error)?.next() {
        Some(((_, Ok(stable)), (_, Ok(mark)))) => Ok(SourceEnds {
            last_stable_offset: stable.offset,
            high_watermark: mark.offset,
        }),
        _ => Err(NoEnds::Silent),
    };
    wanted.into_iter().map(|(key, _)| (key, next())).collect()
}
