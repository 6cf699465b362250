//! Reads the batches of one replica as they lie in its log, also at a follower (KIP-392). Must not
//! decode their records, nor retry.

use std::time::Duration;

use truemirror_domain::error_chain::chain;
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicId, TopicPartition};
use truemirror_wire::batch::RawBatch;
use truemirror_wire::error_code::ErrorCode;

use crate::cluster::{Cluster, Lane};
use crate::consumer_groups::offsets::logs;
use crate::records::fetch_session::{FetchLimits, Wanted};
use crate::records::fetcher::Fetcher;

/// The size of one response. A larger batch comes as a whole.
const FETCH_BYTES: i32 = 1 << 20;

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
    /// The next batches from `offset` on, and the offset at which to go on, which is always higher.
    /// Offsets below the log start have no batches. A response without a batch proves nothing, so
    /// it is an error.
    #[truemirror_host::boxed]
    pub async fn read(&self, offset: i64) -> Result<(Vec<RawBatch>, i64), String> {
        let broker = self.broker;
        let partition = self.partition;
        let wanted = vec![Wanted {
            partition: partition.clone(),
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
        let fetcher = Fetcher::without_session();
        let cluster = self.cluster.clone();
        let fetch = fetcher.fetch(cluster, broker, Lane::Compare, wanted, limits, self.timeout);
        let (_, outcome) = Box::pin(fetch).await;
        let outcome = outcome.map_err(|error| chain(&error).to_string())?;
        let failed = |cause: String| {
            format!(
                "broker {broker} gives no batch of {partition} from offset {offset} on: {cause}"
            )
        };
        let Some(fetched) = outcome.partitions.into_iter().next() else {
            return Err(failed("its response lacks the partition".to_owned()));
        };
        if fetched.error_code == ErrorCode::OFFSET_OUT_OF_RANGE {
            let found = logs(self.cluster, [partition.clone()], self.timeout);
            let (found, _) = Box::pin(found).await;
            let start = found.get(partition).map(|log| *log.start());
            if let Some(start) = start.filter(|start| *start > offset) {
                return Ok((Vec::new(), start));
            }
        }
        if !fetched.error_code.is_none() {
            return Err(failed(fetched.error_code.to_string()));
        }
        let end = fetched.batches.last().map(|last| last.header.end_offset());
        match (end.filter(|end| *end > offset), fetched.fault) {
            (Some(end), _) => Ok((fetched.batches, end)),
            (None, Some(fault)) => Err(failed(chain(&fault).to_string())),
            (None, None) => Err(failed(format!(
                "its high watermark is {}",
                fetched.high_watermark
            ))),
        }
    }
}
