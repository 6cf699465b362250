//! Reads the log start offset, high watermark and last stable offset of many partitions from their
//! leaders, with retries.

use std::collections::HashMap;
use std::sync::Arc;

use tokio::time::{Instant, sleep};
use truemirror_domain::backoff::Backoff;
use truemirror_domain::types::TopicPartition;
use truemirror_host::random::random;
use truemirror_kafka::cluster::{Cluster, Lane, Topics};
use truemirror_kafka::offsets::OffsetKind::{self, HighWatermark, LastStable, LogStart};
use truemirror_kafka::offsets::PartitionError;
use truemirror_kafka::offsets::log_ends::{EndsError, EndsResult, LogEnds};
use truemirror_kafka::records::log::Log;
use truemirror_kafka::records::reader::is_retriable_leader_error;

use super::VerifyOptions;

/// The ends of one log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ends {
    /// Its first offset.
    pub log_start: i64,
    /// Exclusive end of what is replicated.
    pub high_watermark: i64,
    /// Exclusive end of what a read_committed consumer is shown.
    pub last_stable: i64,
}

/// Returns the offsets of each partition, or the error that prevented reading them. Retries
/// retriable errors until the retry timeout in `options` expires.
#[truemirror_host::boxed]
pub async fn read_ends(
    cluster: &Cluster,
    partitions: &[TopicPartition],
    options: &VerifyOptions,
) -> HashMap<TopicPartition, Result<Ends, EndsError>> {
    let deadline = Instant::now() + options.patience;
    let kinds = [LogStart, HighWatermark, LastStable];
    let ends = LogEnds::new(cluster, Lane::Control, options.request_timeout, kinds);

    let mut ends_by_partition = HashMap::new();
    let mut pending = partitions.to_vec();
    for attempt in 0.. {
        let responses = ends.of_all(&std::mem::take(&mut pending)).await;
        for (partition, response) in responses {
            if response.as_ref().is_err_and(is_retriable) {
                pending.push(partition.clone());
            }
            let ends = response.map(|[log_start, high_watermark, last_stable]| Ends {
                log_start,
                high_watermark,
                last_stable,
            });
            ends_by_partition.insert(partition, ends);
        }

        let pause = Backoff::default().pause(attempt, random());
        if pending.is_empty() || Instant::now() + pause >= deadline {
            break;
        }
        sleep(pause).await;

        // A failed metadata refresh is ignored, because the next attempt then fails with an error
        // of its own.
        let topics = pending
            .iter()
            .map(|partition| Arc::clone(&partition.topic))
            .collect();
        cluster.refresh(Topics::Named(topics)).await.ok();
    }
    ends_by_partition
}

fn is_retriable(error: &EndsError) -> bool {
    match error {
        EndsError::Partition(PartitionError::Refused { code, .. }) => {
            is_retriable_leader_error(*code)
        }
        _ => true,
    }
}

/// Reads offsets of one log from its leader.
pub(super) async fn offsets_of<const N: usize>(log: &Log, kinds: [OffsetKind; N]) -> EndsResult<N> {
    let timeout = log.options.request_timeout;
    let ends = LogEnds::new(&log.cluster, Lane::Compare, timeout, kinds);
    ends.of(&log.partition).await
}
