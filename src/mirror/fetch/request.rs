//! Builds and sends one Fetch request to a source broker, and reserves memory for its response. The
//! caller chooses the partitions and the size limits.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use truemirror_domain::partition::Undecided;
use truemirror_kafka::cluster::contact::Contact;
use truemirror_kafka::cluster::{Cluster, Lane, Topics};
use truemirror_kafka::records::fetch_session::{FetchLimits, Wanted};
use truemirror_kafka::records::fetcher::{FetchError, Fetcher};
use truemirror_kafka::records::isolation::IsolationLevel;

use crate::context::Context;
use crate::effects::{Effects, Timer};
use crate::keys::{FetcherKey, PartitionKey};
use crate::memory::Memory;
use crate::partition::{Partition, Partitions};
use crate::response::{FetchEnd, Requested, Response};
use crate::timed_cluster::TimedCluster;

/// The pause after a fetch that the source's leader could not serve.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// A connection to a source broker, and its fetch session.
#[derive(Debug)]
pub(super) struct FetchConnection {
    pub(super) lane: Lane,
    pub(super) fetcher: Fetcher,
}

/// The partitions and limits of a Fetch.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) members: Vec<PartitionKey>,
    pub(super) max_bytes: usize,
    /// The memory that is kept free for the response.
    pub(super) reserved_bytes: usize,
    pub(super) partition_bytes: usize,
    pub(super) min_bytes: i32,
    pub(super) max_wait: Duration,
}

pub(super) fn may_fetch(partition: &Partition, cx: &Context) -> bool {
    let queue = &partition.queue;
    let source = &partition.source;
    let is_before_end = |undecided: &Undecided| queue.reading().offset < undecided.end_offset;

    partition.machine().is_positioned()
        && partition.state().copies()
        && !source.is_delayed
        && queue.reading().blockage().is_none()
        && partition.undecided().is_none_or(is_before_end)
        // A partition that has dropped its queue because it cannot append does not fetch. The
        // exception is one that waits for a new source leader to confirm the mirrored records,
        // because only a Fetch response can confirm them.
        && (!queue.was_dropped() || source.unconfirmed_since().is_some())
        && cx.topics.is_held(&partition.name().topic)
}

/// Leaves a partition out of the fetches for a moment.
pub(super) fn delay(partition: &mut Partition, effects: &mut Effects) {
    delay_by(RETRY_PAUSE, partition, effects);
}

pub(super) fn delay_by(pause: Duration, partition: &mut Partition, effects: &mut Effects) {
    partition.source.is_delayed = true;
    effects.wake_in(pause, Timer::EndDelay(partition.key()));
}

impl Request {
    /// Sends the request, and holds the memory for its response.
    pub(super) fn send(
        self,
        key: FetcherKey,
        link: FetchConnection,
        partitions: &Partitions,
        memory: &mut Memory,
        cx: &Context,
        effects: &mut Effects,
    ) {
        let FetchConnection { lane, mut fetcher } = link;
        let number = |bytes| i32::try_from(bytes).unwrap_or(i32::MAX);
        let describe = |partition: &Partition| {
            let reading = partition.queue.reading();
            let epoch = partition.source.epoch();
            let entry = Wanted {
                partition: partition.name().clone(),
                topic_id: partition.source_topic_id(),
                fetch_offset: partition.source_ends_at().unwrap_or(reading.offset),
                current_leader_epoch: epoch,
                last_fetched_epoch: reading.epoch,
                partition_max_bytes: number(self.partition_bytes),
            };
            let requested = Requested {
                key: partition.key(),
                offset: reading.offset,
                epoch,
            };
            (requested, entry)
        };
        let (requested, entries) = partitions.among(&self.members).map(describe).unzip();

        // An incremental response omits idle partitions. But this process forgets their end offsets
        // when its group membership is interrupted. A new session makes the broker report them
        // again.
        let lacks_ends = |partition: &Partition| partition.logs.source_ends.is_none();
        if partitions.among(&self.members).any(lacks_ends) {
            fetcher.renew_session();
        }

        let limits = FetchLimits {
            max_wait_ms: i32::try_from(self.max_wait.as_millis()).unwrap_or(i32::MAX),
            min_bytes: self.min_bytes.min(number(self.max_bytes)),
            max_bytes: number(self.max_bytes),
            read_committed: key.isolation == IsolationLevel::ReadCommitted,
        };
        let reserved = memory.reserve_for(key.destination, self.reserved_bytes);
        let TimedCluster { cluster, timeout } = cx.source();
        let timeout = timeout.saturating_add(self.max_wait);
        let contact = Arc::clone(&cx.parts.source_contact);
        let long_poll = cx.parts.config.fetch.max_wait;
        let max_silence = long_poll.saturating_add(RESPONSE_GRACE);

        effects.send(async move {
            let sent_at = Instant::now();
            let (fetcher, outcome) = fetcher
                .fetch(cluster.clone(), key.source, lane, entries, limits, timeout)
                .await;
            drop(reserved);
            if matches!(outcome, Err(FetchError::Connect { .. })) {
                check_reachable(&cluster, &contact, max_silence).await;
            }

            let took = sent_at.elapsed();
            Response::Fetched(Box::new(FetchEnd {
                key,
                lane,
                fetcher,
                requested,
                took,
                outcome,
            }))
        });
    }
}

/// How much longer than its long poll the source may be silent before a failed connection raises
/// doubts about the whole cluster.
const RESPONSE_GRACE: Duration = Duration::from_millis(500);

/// Tries all brokers of a cluster that has not responded for longer than `max_silence`. Operators
/// and a failover then learn of a dead source before the next metadata refresh.
async fn check_reachable(cluster: &Cluster, contact: &Contact, max_silence: Duration) {
    let responses = contact.view_of_responses();
    if responses.reachable && responses.since_last_answer > Some(max_silence) {
        match cluster.refresh(Topics::Named(Vec::new())).await {
            Ok(_) => contact.answered(),
            Err(error) => contact.failed(&error),
        }
    }
}
