//! Reads the raw batches of one specific replica, which may be a follower (KIP-392). It does not
//! decode their records, and retries are up to the caller.

use std::time::Duration;

use truemirror_domain::error_chain::chain;
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicId, TopicPartition};
use truemirror_wire::batch::{BatchError, RawBatch};
use truemirror_wire::error_code::ErrorCode;

use crate::cluster::{Cluster, Lane};
use crate::consumer_groups::offsets::logs;
use crate::records::fetch_session::{FetchLimits, Wanted};
use crate::records::fetcher::{FetchError, FetchOutcome, Fetcher};

/// The size of one response. A larger batch comes as a whole.
const FETCH_BYTES: i32 = 1 << 20;

/// Why a replica cannot be read. The text includes all causes.
#[derive(Debug, thiserror::Error)]
pub enum ReplicaError {
    #[error("{}", chain(.0))]
    Fetch(FetchError),
    #[error("broker {broker} returned no batch for {partition} at offset {offset}: {cause}")]
    NoBatch {
        broker: BrokerId,
        partition: TopicPartition,
        offset: i64,
        cause: NoBatchCause,
    },
}

/// Why a response to Fetch has no batch.
#[derive(Debug, thiserror::Error)]
pub enum NoBatchCause {
    #[error("the partition is missing from its response")]
    LeftOut,
    #[error("{0}")]
    Refused(ErrorCode),
    #[error("{}", chain(.0))]
    Invalid(BatchError),
    #[error("its high watermark is {high_watermark}")]
    Empty { high_watermark: i64 },
}

/// The log of a partition at one broker.
#[derive(Clone, Copy, Debug)]
pub struct Replica<'a> {
    pub cluster: &'a Cluster,
    pub partition: &'a TopicPartition,
    pub topic_id: TopicId,
    pub broker: BrokerId,
    pub timeout: Duration,
}

impl Replica<'_> {
    /// Returns the next batches from `offset` on, and the offset at which to continue, which is
    /// always higher. Offsets below the log start have no batches. Any other response without a
    /// batch is an error, because it does not prove that the log has no batch there.
    #[truemirror_host::boxed]
    pub async fn read(&self, offset: i64) -> Result<(Vec<RawBatch>, i64), ReplicaError> {
        let no_batch = |cause| ReplicaError::NoBatch {
            broker: self.broker,
            partition: self.partition.clone(),
            offset,
            cause,
        };
        let outcome = self.fetch(offset).await.map_err(ReplicaError::Fetch)?;
        let Some(fetched) = outcome.partitions.into_iter().next() else {
            return Err(no_batch(NoBatchCause::LeftOut));
        };

        if fetched.error_code == ErrorCode::OFFSET_OUT_OF_RANGE
            && let Some(start) = self.log_start().await
            && start > offset
        {
            return Ok((Vec::new(), start));
        }
        if !fetched.error_code.is_none() {
            return Err(no_batch(NoBatchCause::Refused(fetched.error_code)));
        }

        let end = fetched.batches.last().map(|last| last.header.end_offset());
        match (end.filter(|end| *end > offset), fetched.fault) {
            (Some(end), _) => Ok((fetched.batches, end)),
            (None, Some(fault)) => Err(no_batch(NoBatchCause::Invalid(fault))),
            (None, None) => Err(no_batch(NoBatchCause::Empty {
                high_watermark: fetched.high_watermark,
            })),
        }
    }

    async fn fetch(&self, offset: i64) -> Result<FetchOutcome, FetchError> {
        let wanted = vec![Wanted {
            partition: self.partition.clone(),
            topic_id: self.topic_id,
            fetch_offset: offset,
            current_leader_epoch: LeaderEpoch::NONE,
            last_fetched_epoch: LeaderEpoch::NONE,
            partition_max_bytes: FETCH_BYTES,
        }];
        let limits = FetchLimits {
            max_wait_ms: 0,
            min_bytes: 1,
            max_bytes: FETCH_BYTES,
            read_committed: false,
        };

        let fetch = Fetcher::without_session().fetch(
            self.cluster.clone(),
            self.broker,
            Lane::Compare,
            wanted,
            limits,
            self.timeout,
        );
        let (_, outcome) = Box::pin(fetch).await;
        outcome
    }

    /// The log start offset on the leader, if the leader reports it.
    async fn log_start(&self) -> Option<i64> {
        let request = logs(self.cluster, [self.partition.clone()], self.timeout);
        let (logs, _) = Box::pin(request).await;
        logs.get(self.partition).map(|log| *log.start())
    }
}
