//! Continuously consumes all partitions of a state topic into the read model, the in-memory copy
//! that every process keeps. It runs one Fetch loop per leader, and never writes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, warn};
use truemirror_domain::append::is_of_truemirror;
use truemirror_domain::backoff::Backoff;
use truemirror_domain::error_chain::chain;
use truemirror_domain::records::aborted::Aborted;
use truemirror_domain::state_topic::name::{DEFAULT, SUCCESSOR};
use truemirror_domain::state_topic::values::{StateKey, StateRecord};
use truemirror_domain::topics::ending::is_gone;
use truemirror_domain::types::{BatchHeader, BrokerId, LeaderEpoch, TopicId, TopicPartition};
use truemirror_kafka::cluster::state_topic::{exists, is_reserved, listed_name};
use truemirror_kafka::cluster::{Cluster, Lane};
use truemirror_kafka::records::fetch_session::{FetchLimits, Wanted};
use truemirror_kafka::records::fetcher::{FetchError, FetchOutcome, Fetched, Fetcher};
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::records::{Record, Records, is_abort_marker};

use super::log::{decode_known, log_start};
use super::model::ReadModel;

/// Maximum bytes of one response.
const RESPONSE_BYTES: i32 = 5 * 1024 * 1024;
/// Maximum bytes of one partition in a response, except for a larger first batch.
const PARTITION_BYTES: i32 = 1024 * 1024;
/// Maximum size of a decompressed batch.
const INFLATED_BYTES: usize = 64 * 1024 * 1024;
/// Maximum delay of a response without records.
const LONG_POLL: Duration = Duration::from_secs(1);
/// Pause while no leader is known.
const PAUSE: Duration = Duration::from_millis(200);
/// Pauses after failed fetches. They start short, because a new topic appears in the metadata just
/// before the broker has its logs.
const RETRIES: Backoff = Backoff {
    first: Duration::from_millis(25),
    cap: PAUSE,
};
/// The pause before a restart after a panic, whose cause is probably still there.
pub(super) const PANIC_PAUSE: Duration = Duration::from_secs(5);

/// A finished fetch. It gives the reader back for the next fetch from its broker.
struct FetchDone {
    broker: BrokerId,
    reader: Reader,
    outcome: Result<FetchOutcome, FetchError>,
}

/// The fetches from one broker.
#[derive(Default)]
struct Reader {
    fetcher: Fetcher,
    /// Whether fetches are long polls. False until the first response without an error: an empty
    /// partition counts as loaded only once a response has arrived, so the first fetch must not
    /// wait for records.
    waits: bool,
    /// Failed fetches in a row.
    failures: u32,
}

pub(super) struct StateTopicReader {
    pub(super) cluster: Cluster,
    /// The id of the topic. With `None` the reader follows the model's name, and starts again from
    /// an empty model when another topic gets that name, or when its successor appears.
    pub(super) topic_id: Option<TopicId>,
    pub(super) request_timeout: Duration,
    pub(super) model: ReadModel,
}

impl StateTopicReader {
    /// Runs until `stop`. After a panic it logs an ERROR and continues from the position of the
    /// model.
    pub(super) async fn run(self, stop: CancellationToken) {
        while AssertUnwindSafe(self.follow(&stop))
            .catch_unwind()
            .await
            .is_err()
        {
            error!(
                topic = %self.model.topic_name(),
                "the reader of the state topic panicked; it restarts in {} s, and this process \
                 sees no state changes until then",
                PANIC_PAUSE.as_secs()
            );
            tokio::select! {
                () = stop.cancelled() => return,
                () = sleep(PANIC_PAUSE) => {}
            }
        }
    }

    async fn follow(&self, stop: &CancellationToken) {
        if stop.run_until_cancelled(self.find_topic()).await.is_none() {
            return;
        }

        let mut positions = self.positions();
        let mut followed_id = TopicId::default();
        let mut idle: BTreeMap<BrokerId, Reader> = BTreeMap::new();
        let mut busy = BTreeSet::new();
        let mut pending: FuturesUnordered<BoxFuture<'static, FetchDone>> = FuturesUnordered::new();
        let mut leaders = self.cluster.watch();

        loop {
            // If the state topic was recreated, start from scratch. The records of the deleted
            // topic no longer apply, and its offsets are not those of the new topic.
            if let Some(partitions) = self.partitions_of_new_topic(&mut followed_id) {
                self.model.clear(partitions);
                positions = self.positions();
                idle.clear();
                busy.clear();
                pending.clear();
            }

            for (broker, wanted) in self.partitions_by_leader(&positions) {
                if busy.insert(broker) {
                    let reader = idle.remove(&broker).unwrap_or_default();
                    pending.push(self.fetch(broker, reader, wanted));
                }
            }

            tokio::select! {
                () = stop.cancelled() => return,
                Some(done) = pending.next(), if !pending.is_empty() => {
                    busy.remove(&done.broker);
                    idle.insert(done.broker, done.reader);
                    self.apply_outcome(done.broker, done.outcome, &mut positions);
                }
                Ok(()) = leaders.changed() => {}
                () = sleep(PAUSE), if pending.is_empty() => self.cluster.request_refresh(),
            }
        }
    }

    /// Makes sure that a reserved topic is not read in place of a hidden successor.
    async fn find_topic(&self) {
        while self.topic_id.is_none() && is_reserved(&self.cluster.leaders().topics) {
            match self.cluster.state_topic(&self.model.topic_name()).await {
                Ok(names) => return self.model.set_topic_name(&names.to_read),
                Err(_) => sleep(PAUSE).await,
            }
        }
    }

    fn positions(&self) -> BTreeMap<i32, i64> {
        let partitions = 0..self.model.partitions();
        partitions
            .map(|partition| (partition, self.model.end(partition)))
            .collect()
    }

    /// The partition count, if a topic with an ID other than `followed_id` has the states now.
    /// Also updates `followed_id` to the listed ID.
    fn partitions_of_new_topic(&self, followed_id: &mut TopicId) -> Option<i32> {
        let leaders = self.cluster.leaders();
        let followed = self.model.topic_name();
        let name = listed_name(&leaders.topics, &followed);
        let listed = leaders.topics.get(name)?;
        if self.topic_id.is_some() || listed.partitions.is_empty() {
            return None;
        }

        self.model.set_topic_name(name);
        let known = std::mem::replace(followed_id, listed.topic_id);
        let is_replaced = is_gone(known, Some(listed.topic_id));
        is_replaced.then(|| listed.partitions.len().try_into().unwrap_or(i32::MAX))
    }

    fn apply_outcome(
        &self,
        broker: BrokerId,
        outcome: Result<FetchOutcome, FetchError>,
        positions: &mut BTreeMap<i32, i64>,
    ) {
        match outcome {
            Ok(outcome) => {
                for fetched in outcome.partitions {
                    self.apply_fetched(fetched, positions);
                }
            }
            Err(error) => {
                debug!(%broker, error = %chain(&error), "cannot read the state topic, retrying");
                self.cluster.request_refresh();
            }
        }
    }

    /// The partitions to fetch from each leader. Empty while the metadata shows a topic ID other
    /// than the expected one.
    fn partitions_by_leader(
        &self,
        positions: &BTreeMap<i32, i64>,
    ) -> BTreeMap<BrokerId, Vec<Wanted>> {
        let leaders = self.cluster.leaders();
        let topic = self.model.topic_name();
        let topic_id = leaders.topic_id(&topic);
        let mut by_leader: BTreeMap<BrokerId, Vec<Wanted>> = BTreeMap::new();
        if self
            .topic_id
            .is_some_and(|expected| !expected.may_be(topic_id))
        {
            return by_leader;
        }

        for (partition, position) in positions {
            let partition = TopicPartition::of(&topic, *partition);
            let Some((broker, current_leader_epoch)) = leaders.leader(&partition) else {
                continue;
            };
            by_leader.entry(broker).or_default().push(Wanted {
                partition,
                topic_id,
                fetch_offset: *position,
                current_leader_epoch,
                last_fetched_epoch: LeaderEpoch::NONE,
                partition_max_bytes: PARTITION_BYTES,
            });
        }
        by_leader
    }

    fn fetch(
        &self,
        broker: BrokerId,
        reader: Reader,
        wanted: Vec<Wanted>,
    ) -> BoxFuture<'static, FetchDone> {
        let Reader {
            fetcher,
            waits,
            failures,
        } = reader;
        let max_wait = if waits { LONG_POLL } else { Duration::ZERO };
        let limits = FetchLimits {
            max_wait_ms: i32::try_from(max_wait.as_millis()).unwrap_or(i32::MAX),
            min_bytes: 1,
            max_bytes: RESPONSE_BYTES,
            read_committed: true,
        };

        let cluster = self.cluster.clone();
        let timeout = self.request_timeout.saturating_add(LONG_POLL);
        async move {
            let pending = fetcher.fetch(
                cluster.clone(),
                broker,
                Lane::StateTail,
                wanted,
                limits,
                timeout,
            );
            let (fetcher, mut outcome) = pending.await;

            let mut failed = outcome.is_err();
            for fetched in outcome
                .iter_mut()
                .flat_map(|outcome| &mut outcome.partitions)
            {
                failed |= !fetched.error_code.is_none();
                // A response with this error does not contain the log start offset, so ask for it.
                if fetched.error_code == ErrorCode::OFFSET_OUT_OF_RANGE {
                    let start = log_start(&cluster, &fetched.partition, Lane::StateTail).await;
                    fetched.log_start_offset = start.unwrap_or(0);
                }
            }

            let reader = Reader {
                fetcher,
                waits: waits || !failed,
                failures: if failed {
                    failures.saturating_add(1)
                } else {
                    0
                },
            };
            // Brokers return errors immediately. The pause prevents a tight loop.
            if failed {
                sleep(RETRIES.pause(reader.failures, 0.0)).await;
            }
            FetchDone {
                broker,
                reader,
                outcome,
            }
        }
        .boxed()
    }

    fn apply_fetched(&self, fetched: Fetched, positions: &mut BTreeMap<i32, i64>) {
        let index = fetched.partition.partition;
        let Some(position) = positions.get_mut(&index) else {
            return;
        };

        match fetched.error_code {
            ErrorCode::NONE => {}
            ErrorCode::OFFSET_OUT_OF_RANGE => {
                // The log start offset has advanced, or an election has truncated the log. Read it
                // again from the start. State records have version numbers (state epochs), which
                // show which of them are new.
                *position = fetched.log_start_offset;
                return;
            }
            code => {
                debug!(
                    partition = %fetched.partition, %code,
                    "cannot read a state partition, retrying"
                );
                self.cluster.request_refresh();
                return;
            }
        }

        let leaders = self.cluster.leaders();
        let topic = &*fetched.partition.topic;
        let is_shared_with_kafka = topic == DEFAULT && is_reserved(&leaders.topics);

        let mut records = Vec::new();
        let mut aborted = Aborted::new(fetched.aborted);
        for batch in &fetched.batches {
            let header = &batch.header;
            let is_control = header.has(BatchHeader::CONTROL);
            let is_abort = is_control && is_abort_marker(batch, INFLATED_BYTES).unwrap_or(false);
            let is_aborted = aborted.hides(header, is_abort);
            // A response can begin with batches that were applied already.
            if header.end_offset() <= *position {
                continue;
            }

            // truemirror writes no transactions, so markers and aborted records are not state
            // records. Kafka's own mirroring uses the same record types with another meaning.
            let is_of_kafka = is_shared_with_kafka && !is_of_truemirror(header.producer_id);
            if !is_control && !is_aborted && !is_of_kafka {
                match Records::new(batch, INFLATED_BYTES) {
                    Ok(content) => records.extend(state_records(content, &fetched.partition)),
                    // Skip the batch. Reading it again would fail too, and would block all later
                    // state records.
                    Err(error) => warn!(
                        partition = %fetched.partition, %error,
                        "cannot read a batch of the state topic, skipping it"
                    ),
                }
            }
            *position = header.end_offset();
        }

        if let Some(fault) = fetched.fault {
            warn!(
                partition = %fetched.partition, error = %chain(&fault),
                "damaged batch in the state topic"
            );
        }

        // A successor has all states only once a coordinator has taken it over.
        let is_incomplete = self.topic_id.is_none()
            && topic == SUCCESSOR
            && exists(&leaders.topics, DEFAULT)
            && self.model.coordinator(index).is_none()
            && !records
                .iter()
                .any(|(_, one)| one.key == StateKey::Coordinator);
        let caught_up = *position >= fetched.high_watermark && !is_incomplete;
        if !records.is_empty() || caught_up {
            self.model
                .apply_records(index, records, *position, caught_up);
        }
    }
}

/// The state records of a batch with their offsets. An unknown record gets only a DEBUG line here,
/// because the process that writes this partition already counts and logs it.
fn state_records<E: Display>(
    content: impl Iterator<Item = Result<Record, E>>,
    partition: &TopicPartition,
) -> impl Iterator<Item = (i64, StateRecord)> {
    let readable = content.map_while(move |record| {
        let warn_of_rest = |error: &E| {
            warn!(
                %partition, %error,
                "cannot read a record of the state topic, skipping the rest of its batch"
            );
        };
        record.inspect_err(warn_of_rest).ok()
    });
    decode_known(readable, move |offset, error| {
        debug!(%partition, offset, %error, "ignoring an unknown state record");
    })
}
