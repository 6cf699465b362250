//! Read-only checks on the destination's log cleaner, which must remove the fillers of a bulk fill.
//! Such a fill goes through stages, each with its own topic configs, which
//! `sync::configs::bulk_fill` sets.
//!
//! This file checks whether the cleaner can remove fillers, whether the brokers have applied the
//! configs of a stage, and whether a replica still contains a filler.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use truemirror_domain::error_chain::chain;
use truemirror_domain::fill::FillStage;
use truemirror_domain::partition::ROLL_MS;
use truemirror_domain::topics::cleaning::{
    POLICY, cleaner_fault, compaction_lag_ms, is_in_force, stage_configs,
};
use truemirror_domain::topics::desired::ConfigChange;
use truemirror_domain::types::{BatchHeader, BrokerId, TopicId, TopicPartition};
use truemirror_wire::batch::RawBatch;
use truemirror_wire::error_code::ErrorCode;
use truemirror_wire::fillers::is_filler;
use truemirror_wire::records::{Records, RecordsError};

use crate::admin::{
    AdminError, describe_broker_configs, describe_topic_configs, effective,
    is_retriable_admin_error, topic_configs, validate_topic_configs,
};
use crate::cluster::{Cluster, Lane};
use crate::network::connection::Connection;
use crate::network::errors::ConnectError;
use crate::offsets::times::{LookUpError, latest_time};
use crate::records::replica::{Replica, ReplicaError};

/// One scan reads about this many bytes and then returns, so that it does not delay the scans of
/// other replicas.
const SCAN_BYTES: usize = 64 << 20;

/// The largest batch that a scan decompresses.
const BATCH_BYTES: usize = 128 << 20;

/// The result of a search for fillers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scan {
    /// The replica has no filler up to the end of the range.
    Clean,
    /// The first filler has this offset.
    FillerAt(i64),
    /// The replica has no filler below this offset. The next scan continues there.
    ReadUpTo(i64),
}

/// Why a check has no result, so that the caller must try again. The text includes all causes.
#[derive(Debug, thiserror::Error)]
pub enum CleanerError {
    /// No broker of the cluster can be reached.
    #[error("{}", chain(.0))]
    Connect(ConnectError),
    #[error("cannot reach destination broker {broker}: {}", chain(.cause))]
    ConnectToBroker {
        broker: BrokerId,
        cause: ConnectError,
    },
    #[error("{}", chain(.0))]
    Admin(AdminError),
    #[error("{0}")]
    Replica(ReplicaError),
    #[error("{}", chain(.0))]
    Records(RecordsError),
}

/// True if a broker has rejected a request with a non-retriable error.
fn is_permanent_error(error: &AdminError) -> bool {
    let lasts =
        |code| !is_retriable_admin_error(code) && code != ErrorCode::THROTTLING_QUOTA_EXCEEDED;
    error.code().is_some_and(lasts)
}

/// Returns a reason why the cleaner might not remove the fillers of a bulk fill from this topic, if
/// there is one. `cleanup.policy=delete` is such a reason, unless there is a `topic_stage`. That
/// means that a fill has already begun, so truemirror itself has set this policy temporarily.
#[truemirror_host::boxed]
pub async fn blocker(
    destination: &Cluster,
    topic: &Arc<str>,
    replicas: &[BrokerId],
    topic_stage: Option<FillStage>,
    timeout: Duration,
) -> Result<Option<String>, CleanerError> {
    let connection = destination.any(Lane::Control).await;
    let connection = connection.map_err(CleanerError::Connect)?;

    // Read the policy before the slower checks, while `topic_stage` is still fresh. A fill that
    // began in between would make truemirror's own `delete` look like a blocker.
    let configs = describe_topic_configs(&connection, topic, timeout).await;
    let configs = configs.map_err(CleanerError::Admin)?;
    let own = topic_configs(&configs).own;
    if topic_stage.is_none() && own.get(POLICY).is_some_and(|policy| **policy == *"delete") {
        return Ok(Some(format!(
            "the cleaner does not work on the destination topic, because it has {POLICY}=delete"
        )));
    }

    if let Some(blocker) = Box::pin(broker_blocker(destination, replicas, timeout)).await? {
        return Ok(Some(blocker));
    }

    for stage in [FillStage::Filling, FillStage::Closing, FillStage::Cleaning] {
        let changes: Vec<ConfigChange> = stage_configs(stage)
            .iter()
            .map(|(key, value)| ((*key).into(), Some((*value).into())))
            .collect();
        match validate_topic_configs(&connection, topic, &changes, timeout).await {
            Ok(()) => {}
            Err(error) if is_permanent_error(&error) => {
                return Ok(Some(format!(
                    "the destination rejects the topic configs that make its log cleaner remove \
                     fillers: {}",
                    chain(&error)
                )));
            }
            Err(error) => return Err(CleanerError::Admin(error)),
        }
    }
    Ok(None)
}

/// Returns a reason why the cleaner of one of these brokers might not remove fillers, if there is
/// one. Such a reason from one broker takes precedence over an error on another.
pub async fn broker_blocker(
    destination: &Cluster,
    brokers: &[BrokerId],
    timeout: Duration,
) -> Result<Option<String>, CleanerError> {
    let mut reads = Vec::new();
    for broker in brokers {
        reads.push(fault_at(destination, *broker, timeout));
    }

    let mut outcome = Ok(None);
    for (broker, result) in brokers.iter().zip(join_all(reads).await) {
        match result {
            Ok(None) => {}
            Ok(Some(fault)) => {
                return Ok(Some(format!(
                    "the cleaner of destination broker {broker} {fault}"
                )));
            }
            Err(error) => outcome = Err(error),
        }
    }
    outcome
}

async fn fault_at(
    destination: &Cluster,
    broker: BrokerId,
    timeout: Duration,
) -> Result<Option<String>, CleanerError> {
    // Report a broker that is down as a reason against a bulk fill, not as an error to retry.
    // Otherwise the initial mirroring of the topic would wait for that broker.
    if !destination.leaders().brokers.contains_key(&broker) {
        return Ok(Some("cannot run, because the broker is offline".to_owned()));
    }

    let connection = connect(destination, broker).await?;
    match describe_broker_configs(&connection, broker, timeout).await {
        Ok(configs) => Ok(cleaner_fault(&effective(&configs))),
        Err(error) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => {
            let tools = destination.tools();
            let remedy = tools.remedy(&["DescribeConfigs"], &["--cluster"]);
            Ok(Some(format!(
                "may be off: truemirror is not authorized to read its settings; {remedy}"
            )))
        }
        Err(error) if is_permanent_error(&error) => Ok(Some(format!(
            "may be off: truemirror cannot read its settings: {}",
            chain(&error)
        ))),
        Err(error) => Err(CleanerError::Admin(error)),
    }
}

/// `min.compaction.lag.ms` of a topic.
pub async fn compaction_lag(
    cluster: &Cluster,
    topic: &Arc<str>,
    timeout: Duration,
) -> Result<i64, CleanerError> {
    let connection = cluster.any(Lane::Control).await;
    let connection = connection.map_err(CleanerError::Connect)?;
    let configs = describe_topic_configs(&connection, topic, timeout).await;
    let configs = configs.map_err(CleanerError::Admin)?;
    Ok(compaction_lag_ms(&effective(&configs)))
}

/// Returns the latest timestamp that a segment with fillers may have, so that the cleaner can still
/// remove them. The cleaner skips the active segment, and any segment that is younger than
/// `lag_ms`. A broker starts a new segment only for a batch with a later timestamp. So the result
/// is a little earlier than both the source's newest record and `now_ms - lag_ms`. A later record
/// from the source can then roll the segment, and so can the control record that is written when
/// mirroring stops.
#[truemirror_host::boxed]
pub async fn horizon(
    source: &Cluster,
    partition: &TopicPartition,
    now_ms: i64,
    lag_ms: i64,
    timeout: Duration,
) -> Result<i64, LookUpError> {
    let latest = latest_time(source, partition, now_ms.saturating_sub(lag_ms), timeout).await?;
    Ok(latest.saturating_sub(ROLL_MS))
}

/// `min.compaction.lag.ms` of the topic, if each of these brokers has applied the configs of the
/// stage.
pub async fn lag_if_stage_in_force(
    destination: &Cluster,
    topic: &Arc<str>,
    brokers: &[BrokerId],
    stage: FillStage,
    timeout: Duration,
) -> Result<Option<i64>, CleanerError> {
    let mut lag_ms = None;
    for broker in brokers {
        let connection = connect(destination, *broker).await?;
        let configs = describe_topic_configs(&connection, topic, timeout).await;
        let in_force = effective(&configs.map_err(CleanerError::Admin)?);
        if !is_in_force(stage, &in_force) {
            return Ok(None);
        }
        lag_ms = lag_ms.max(Some(compaction_lag_ms(&in_force)));
    }
    Ok(lag_ms)
}

async fn connect(destination: &Cluster, broker: BrokerId) -> Result<Connection, CleanerError> {
    let connection = destination.broker(broker, Lane::Control).await;
    connection.map_err(|cause| {
        destination.request_refresh();
        CleanerError::ConnectToBroker { broker, cause }
    })
}

/// Reads `range` of the replica at `broker` up to its first filler.
pub async fn first_filler(
    destination: &Cluster,
    partition: &TopicPartition,
    topic_id: TopicId,
    broker: BrokerId,
    range: Range<i64>,
    timeout: Duration,
) -> Result<Scan, CleanerError> {
    let replica = Replica {
        cluster: destination,
        partition,
        topic_id,
        broker,
        timeout,
    };

    let mut position = range.start;
    let mut bytes = 0_usize;
    while position < range.end {
        if bytes >= SCAN_BYTES {
            return Ok(Scan::ReadUpTo(position));
        }

        let (batches, next) = match replica.read(position).await {
            Ok(read) => read,
            // Report the progress instead of the error. The next scan hits the error again, but
            // need not repeat the reads before it.
            Err(_) if position > range.start => return Ok(Scan::ReadUpTo(position)),
            Err(error) => return Err(CleanerError::Replica(error)),
        };

        for batch in &batches {
            let filler = filler_in(batch, &range).map_err(CleanerError::Records)?;
            if let Some(offset) = filler {
                return Ok(Scan::FillerAt(offset));
            }
            bytes = bytes.saturating_add(batch.header.size_bytes);
        }
        position = next;
    }
    Ok(Scan::Clean)
}

/// The offset of the first filler of a batch within `range`.
fn filler_in(batch: &RawBatch, range: &Range<i64>) -> Result<Option<i64>, RecordsError> {
    if batch.header.has(BatchHeader::CONTROL) || batch.header.base_offset >= range.end {
        return Ok(None);
    }

    for record in Records::new(batch, BATCH_BYTES)? {
        let record = record?;
        if range.contains(&record.offset) && is_filler(&record) {
            return Ok(Some(record.offset));
        }
    }
    Ok(None)
}
