//! Finds out whether the source's offsets still mean the records of the copies. A source that has
//! lost the end of a log gives the same offsets to other records, and its groups can commit them
//! before the owner of the partition has noticed. Must not change a state.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use futures::{StreamExt, stream};
use tokio::time::{Instant, timeout_at};
use tracing::debug;
use truemirror_domain::error_chain::chain;
use truemirror_domain::types::{LeaderEpoch, TopicPartition};
use truemirror_kafka::consumer_groups::offsets::Logs;
use truemirror_verify::last_record::is_at_source;

use crate::jobs::context::MirrorContext;

/// The time limit of one partition, and of all partitions of a round. The last round of a topic
/// must end soon.
const PARTITION_TIMEOUT: Duration = Duration::from_secs(1);
const ROUND_TIMEOUT: Duration = Duration::from_secs(3);

/// Partitions that are compared at the same time.
const AT_ONCE: usize = 16;

/// The result of a comparison that has not found both logs equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mismatch {
    /// The source has lost the last record of the copy.
    Differs,
    /// A cluster has not responded in time.
    Unknown,
}

/// The partitions whose logs were equal, each with the source's leader epoch at that time. A log
/// loses its end only with a new epoch.
#[derive(Debug, Default)]
pub(super) struct SameLogs(BTreeMap<TopicPartition, LeaderEpoch>);

impl SameLogs {
    /// Compares the ends of these copies with the source, once for each leader epoch. The source's
    /// metadata must be newer than the offsets of its groups.
    pub(super) async fn mismatches(
        &mut self,
        context: &MirrorContext,
        copies: Logs,
    ) -> BTreeMap<TopicPartition, Mismatch> {
        let deadline = Instant::now() + ROUND_TIMEOUT;
        let unchecked: Vec<_> = copies
            .into_iter()
            .filter_map(|(name, log)| {
                let epoch = context.source.leader(&name).map(|(_, epoch)| epoch);
                let checked_in = self.0.get(&name);
                let is_checked =
                    checked_in.is_some_and(|checked| epoch.is_none_or(|epoch| epoch == *checked));
                (!is_checked).then_some((name, log, epoch))
            })
            .collect();

        let compared = stream::iter(unchecked).map(|(name, log, epoch)| async move {
            let mismatch = compare(context, &name, log, deadline).await;
            (name, epoch, mismatch)
        });
        let compared: Vec<_> = compared.buffer_unordered(AT_ONCE).collect().await;

        let mut mismatches = BTreeMap::new();
        for (name, epoch, mismatch) in compared {
            match mismatch {
                Some(mismatch) => mismatches.extend([(name, mismatch)]),
                None => self.0.extend(epoch.map(|epoch| (name, epoch))),
            }
        }
        mismatches
    }

    /// Forgets the partitions that do not fit.
    pub(super) fn retain(&mut self, fits: impl Fn(&TopicPartition) -> bool) {
        self.0.retain(|name, _| fits(name));
    }
}

/// Compares the last record of a copy with the source. `None` if the source has it.
async fn compare(
    context: &MirrorContext,
    name: &TopicPartition,
    log: RangeInclusive<i64>,
    deadline: Instant,
) -> Option<Mismatch> {
    // A timeout polls once, also after its deadline. Thousands of such requests would hold up the
    // connection.
    if Instant::now() >= deadline {
        return Some(Mismatch::Unknown);
    }

    let range = *log.start()..*log.end();
    let comparison = is_at_source(
        &context.source,
        &context.destination,
        name,
        range,
        PARTITION_TIMEOUT,
    );
    match timeout_at(deadline, Box::pin(comparison)).await {
        Ok(Ok(true)) => None,
        Ok(Ok(false)) => Some(Mismatch::Differs),
        Ok(Err(error)) => {
            debug!(
                partition = %name, error = %chain(&error),
                "last record of the copy not compared"
            );
            Some(Mismatch::Unknown)
        }
        Err(_) => Some(Mismatch::Unknown),
    }
}
