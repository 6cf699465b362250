//! Checks that an offset still refers to the same record on both clusters, before it is synced. A
//! source that has lost the end of a log assigns the same offsets to new records, and its groups
//! can commit them before the mirror notices the divergence. So the destination's last record is
//! looked up on the source, once per leader epoch. No state is changed.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use futures::{StreamExt, stream};
use tokio::time::{Instant, timeout_at};
use tracing::debug;
use truemirror_domain::error_chain::chain;
use truemirror_domain::types::{LeaderEpoch, TopicPartition};
use truemirror_kafka::cluster::Cluster;
use truemirror_kafka::consumer_groups::offsets::Logs;
use truemirror_kafka::records::log::Log;
use truemirror_verify::last_record::is_in_original;

use crate::jobs::context::MirrorContext;

/// The timeouts for one partition, and for all partitions in one run of the offset sync. They are
/// short, because a switch or failover waits for the final run.
pub(super) const PARTITION_TIMEOUT: Duration = Duration::from_secs(1);
pub(super) const ROUND_TIMEOUT: Duration = Duration::from_secs(3);

/// Partitions that are compared at the same time.
pub(super) const AT_ONCE: usize = 16;

/// The result of a comparison that has not found both logs equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mismatch {
    /// The original log no longer has the last record of its mirrored copy.
    Differs,
    /// A cluster has not responded in time.
    Unknown,
}

/// The partitions whose logs were equal, each with the source's leader epoch at that time. A log
/// can lose its end only when the leader epoch changes, so the result holds until then.
#[derive(Debug, Default)]
pub(super) struct SameLogs(BTreeMap<TopicPartition, LeaderEpoch>);

impl SameLogs {
    /// Looks up the last record of each of these destination logs on the source, once per leader
    /// epoch. Returns the partitions that were not found equal. The source's metadata must have
    /// been fetched after the offsets of its groups, so that it shows any new epoch.
    pub(super) async fn mismatches(
        &mut self,
        context: &MirrorContext,
        copies: Logs,
    ) -> BTreeMap<TopicPartition, Mismatch> {
        let mut epochs = Vec::new();
        let mut comparisons = Vec::new();
        for (name, range) in copies {
            let epoch = context.source.leader(&name).map(|(_, epoch)| epoch);
            let checked_in = self.0.get(&name);
            if checked_in.is_some_and(|checked| epoch.is_none_or(|epoch| epoch == *checked)) {
                continue;
            }

            comparisons.push(LastRecordCheck {
                original: log_at(&context.source, &name),
                copy: log_at(&context.destination, &name),
                range,
            });
            epochs.extend(epoch.map(|epoch| (name, epoch)));
        }

        let mismatches = compare_all(comparisons).await;
        epochs.retain(|(name, _)| !mismatches.contains_key(name));
        self.0.extend(epochs);
        mismatches
    }

    /// Keeps only the partitions that `fits` accepts.
    pub(super) fn retain(&mut self, fits: impl Fn(&TopicPartition) -> bool) {
        self.0.retain(|name, _| fits(name));
    }
}

/// A mirrored partition (`copy`) whose last record is to be looked up in the partition that it was
/// mirrored from (`original`).
pub(super) struct LastRecordCheck {
    pub(super) original: Log,
    pub(super) copy: Log,
    /// The log start offset and the high watermark of the copy.
    pub(super) range: RangeInclusive<i64>,
}

/// Returns a reader for the partition that the cluster currently has under this name.
pub(super) fn log_at(cluster: &Cluster, name: &TopicPartition) -> Log {
    let topic_id = cluster.leaders().topic_id(&name.topic);
    Log::new(cluster, name, topic_id).within(PARTITION_TIMEOUT)
}

/// Runs the comparisons in order until `ROUND_TIMEOUT`. Returns those that did not find the logs
/// equal, keyed by the copy's partition.
pub(super) async fn compare_all(
    comparisons: Vec<LastRecordCheck>,
) -> BTreeMap<TopicPartition, Mismatch> {
    let deadline = Instant::now() + ROUND_TIMEOUT;
    let compared = stream::iter(comparisons).map(|comparison| async move {
        let mismatch = compare(&comparison, deadline).await?;
        Some((comparison.copy.partition, mismatch))
    });
    let compared: Vec<_> = compared.buffer_unordered(AT_ONCE).collect().await;
    compared.into_iter().flatten().collect()
}

/// Returns `None` if the original has the last record of the copy.
async fn compare(comparison: &LastRecordCheck, deadline: Instant) -> Option<Mismatch> {
    // `timeout_at` polls its future once even after the deadline, which would send a request.
    // Thousands of such requests would hold up the connection.
    if Instant::now() >= deadline {
        return Some(Mismatch::Unknown);
    }

    let LastRecordCheck {
        original,
        copy,
        range,
    } = comparison;
    let lookup = is_in_original(original, copy, *range.start()..*range.end());
    match timeout_at(deadline, Box::pin(lookup)).await {
        Ok(Ok(true)) => None,
        Ok(Ok(false)) => Some(Mismatch::Differs),
        Ok(Err(error)) => {
            debug!(
                partition = %copy.partition, error = %chain(&error),
                "cannot compare the last record on the destination"
            );
            Some(Mismatch::Unknown)
        }
        Err(_) => Some(Mismatch::Unknown),
    }
}
