//! Looks up offsets by timestamp in a partition, like a consumer's `offsetsForTimes`. Retries are
//! up to the caller.

use std::collections::BTreeMap;
use std::iter::once;
use std::time::Duration;

use truemirror_domain::error_chain::chain;
use truemirror_domain::side::Side;
use truemirror_domain::types::{BrokerId, LeaderEpoch, TopicPartition};
use truemirror_wire::api::list_offsets::{
    EARLIEST, ListMaxTimestampRequest, ListOffsetsRequest, ListOffsetsTopicResponse, MAX_TIMESTAMP,
};
use truemirror_wire::error_code::ErrorCode;

use super::log_ends::by_leader;
use super::{list_request, listed_offsets};
use crate::cluster::{Cluster, Lane};
use crate::network::connection::Connection;
use crate::network::errors::{ConnectError, RequestError, is_retriable_leader_error};

/// A failed look-up. The text includes all causes.
#[derive(Clone, Debug, thiserror::Error)]
#[error("timestamp lookup failed on the {side} for {partition}: {cause}")]
pub struct LookUpError {
    pub side: Side,
    pub partition: TopicPartition,
    pub cause: LookUpCause,
}

/// Why the leader gives no offset for a time.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LookUpCause {
    #[error("it has no leader")]
    NoLeader,
    #[error("{}", chain(.0))]
    Connect(ConnectError),
    #[error("{}", chain(.0))]
    Request(RequestError),
    #[error("the partition is missing from the response")]
    LeftOut,
    #[error("{0}")]
    Refused(ErrorCode),
}

/// The offset and the timestamp of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetAndTimestamp {
    pub offset: i64,
    pub timestamp: i64,
}

/// The isolation levels of ListOffsets.
const READ_UNCOMMITTED: i8 = 0;
const READ_COMMITTED: i8 = 1;

/// Where a log has its first record at or after a given time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FirstRecord {
    At(i64),
    /// The log had no such record at the time of the request.
    Nowhere,
    /// The broker finds none, but the log may have one.
    Unknown,
}

/// The first record at or after this time and below the last stable offset. A control record counts
/// too.
#[truemirror_host::boxed]
pub async fn look_up(
    cluster: &Cluster,
    partition: &TopicPartition,
    time: i64,
    timeout: Duration,
) -> Result<Option<OffsetAndTimestamp>, LookUpError> {
    let asking = async {
        let leader = Leader::of(cluster, partition, timeout).await?;
        // Negative times stand for the ends of the log.
        leader.ask(time.max(0), READ_COMMITTED).await
    };
    let outcome = asking.await;
    outcome.map_err(|cause| failed(cluster, partition, cause))
}

/// Like [`look_up`] for a time from 0 on in each of many partitions, with one request for each leader.
/// Returns the timestamp of each record that was found. Ask [`look_up`] why another one was not.
#[truemirror_host::boxed]
pub async fn look_up_all(
    cluster: &Cluster,
    times: &BTreeMap<TopicPartition, i64>,
    timeout: Duration,
) -> BTreeMap<TopicPartition, i64> {
    let mut found = BTreeMap::new();
    for (leader, led) in by_leader(cluster, &Vec::from_iter(times.keys().cloned())) {
        let queries = led.iter();
        let queries = queries.filter_map(|(name, epoch)| Some((name, *epoch, *times.get(name)?)));
        let request = list_request(READ_COMMITTED, queries);

        if let Ok(connection) = cluster.broker(leader, Lane::Compare).await
            && let Ok(response) = connection.call(&request, timeout).await
        {
            let records = listed_offsets(response.topics)
                .filter(|(_, listed)| listed.error_code.is_none() && listed.offset >= 0);
            found.extend(records.map(|(name, listed)| (name, listed.timestamp)));
        }
    }
    found
}

/// Like [`look_up`], but includes records of open transactions, and does not assume that "no
/// offset" means "no record".
///
/// A broker searches only the first segment that has contained such a timestamp
/// (`UnifiedLog.searchOffsetInLocalLog`). It finds nothing if that record is below the log start
/// offset, whatever the later segments contain.
pub async fn first_record_since(
    cluster: &Cluster,
    partition: &TopicPartition,
    time: i64,
    timeout: Duration,
) -> Result<FirstRecord, LookUpError> {
    let time = time.max(0);
    let asking = async {
        let leader = Leader::of(cluster, partition, timeout).await?;
        if let Some(record) = leader.ask(time, READ_UNCOMMITTED).await? {
            return Ok(FirstRecord::At(record.offset));
        }
        if leader.confirms_no_record_since(time).await? {
            return Ok(FirstRecord::Nowhere);
        }

        // The record may have arrived after the first request.
        let record = leader.ask(time, READ_UNCOMMITTED).await?;
        Ok(record.map_or(FirstRecord::Unknown, |record| {
            FirstRecord::At(record.offset)
        }))
    };
    let outcome = asking.await;
    outcome.map_err(|cause| failed(cluster, partition, cause))
}

fn failed(cluster: &Cluster, partition: &TopicPartition, cause: LookUpCause) -> LookUpError {
    // The partition may have another leader.
    cluster.request_refresh();
    LookUpError {
        side: cluster.side(),
        partition: partition.clone(),
        cause,
    }
}

/// The connection to the leader of one partition.
struct Leader<'p> {
    connection: Connection,
    partition: &'p TopicPartition,
    timeout: Duration,
}

impl<'p> Leader<'p> {
    async fn of(
        cluster: &Cluster,
        partition: &'p TopicPartition,
        timeout: Duration,
    ) -> Result<Self, LookUpCause> {
        let (leader, _) = cluster.leader(partition).ok_or(LookUpCause::NoLeader)?;
        let connection = cluster.broker(leader, Lane::Compare).await;
        Ok(Self {
            connection: connection.map_err(LookUpCause::Connect)?,
            partition,
            timeout,
        })
    }

    async fn ask(
        &self,
        timestamp: i64,
        isolation_level: i8,
    ) -> Result<Option<OffsetAndTimestamp>, LookUpCause> {
        let request = self.request(timestamp, isolation_level);
        let response = self.connection.call(&request, self.timeout).await;
        answer_in(response.map_err(LookUpCause::Request)?.topics)
    }

    /// Called after a lookup of `time` has found nothing. True if the log certainly has no record
    /// at or after that time, so that the lookup has not missed one.
    async fn confirms_no_record_since(&self, time: i64) -> Result<bool, LookUpCause> {
        // A broker before Kafka 3.0 does not report the highest timestamp. Its lookup is reliable
        // if no record is below the log start offset.
        if !self.connection.offers::<ListMaxTimestampRequest>(7) {
            let log_start = self.ask(EARLIEST, READ_UNCOMMITTED).await?;
            return Ok(log_start.is_some_and(|start| start.offset == 0));
        }

        let request = ListMaxTimestampRequest {
            replica_id: BrokerId(-1),
            isolation_level: READ_UNCOMMITTED,
            topics: self.request(MAX_TIMESTAMP, READ_UNCOMMITTED).topics,
        };
        let response = self.connection.call(&request, self.timeout).await;
        match answer_in(response.map_err(LookUpCause::Request)?.topics) {
            Ok(newest) => Ok(newest.is_some_and(|record| record.timestamp < time)),
            // Other Kafka-compatible products support this version, but not this special timestamp.
            Err(LookUpCause::Refused(code)) if !is_retriable_leader_error(code) => Ok(false),
            Err(cause) => Err(cause),
        }
    }

    fn request(&self, timestamp: i64, isolation_level: i8) -> ListOffsetsRequest {
        list_request(
            isolation_level,
            once((self.partition, LeaderEpoch::NONE, timestamp)),
        )
    }
}

fn answer_in(
    topics: Vec<ListOffsetsTopicResponse>,
) -> Result<Option<OffsetAndTimestamp>, LookUpCause> {
    let mut partitions = topics.into_iter().flat_map(|topic| topic.partitions);
    let listed = partitions.next().ok_or(LookUpCause::LeftOut)?;
    listed.error_code.ok().map_err(LookUpCause::Refused)?;
    Ok((listed.offset >= 0).then_some(OffsetAndTimestamp {
        offset: listed.offset,
        timestamp: listed.timestamp,
    }))
}

/// The highest timestamp in a log, capped at `limit`. -1 if no record has one. Uses bisection,
/// because brokers before Kafka 3.0 do not report it.
pub(crate) async fn latest_time(
    cluster: &Cluster,
    partition: &TopicPartition,
    limit: i64,
    timeout: Duration,
) -> Result<i64, LookUpError> {
    // The result lies between these two bounds.
    let mut lower = -1;
    let mut upper = limit;
    let mut tried = limit;

    while lower < upper {
        match look_up(cluster, partition, tried, timeout).await? {
            Some(record) => lower = record.timestamp.clamp(tried, upper),
            None => upper = tried.saturating_sub(1),
        }
        tried = lower.saturating_add(1).midpoint(upper);
    }
    Ok(lower)
}
