//! Finds out whether the source's offsets still mean the records of the copies. A source that has
//! lost the end of a log gives the same offsets to other records, and its groups can commit them
//! before the owner of the partition has noticed. Must not change a state.

use std::collections::BTreeMap;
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
        let source = &context.source;
        let destination = &context.destination;
        let until = Instant::now() + ROUND_TIMEOUT;
        let new = copies.into_iter().filter_map(|(name, log)| {
            let epoch = source.leader(&name).map(|led| led.1);
            let known = self.0.get(&name);
            let is_known = known.is_some_and(|known| epoch.is_none_or(|epoch| epoch == *known));
            (!is_known).then_some((name, log, epoch))
        });
        let compared = stream::iter(new.collect::<Vec<_>>()).map(|(name, log, epoch)| async move {
            // A timeout polls once, also after its deadline. Thousands of such requests would hold
            // up the connection.
            if Instant::now() >= until {
                return (name, epoch, Some(Mismatch::Unknown));
            }
            let range = *log.start()..*log.end();
            let found = is_at_source(source, destination, &name, range, PARTITION_TIMEOUT);
            let mismatch = match timeout_at(until, Box::pin(found)).await {
                Ok(Ok(is_same)) => (!is_same).then_some(Mismatch::Differs),
                Ok(Err(error)) => {
                    debug!(partition = %name, error = %chain(&error), "last record of the copy not compared");
                    Some(Mismatch::Unknown)
                }
                Err(_) => Some(Mismatch::Unknown),
            };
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
