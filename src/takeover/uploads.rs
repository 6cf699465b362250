//! A log cannot be truncated once the records to remove are in tiered storage. This file reads
//! whether topics use tiered storage, and asks brokers how much of a log has been uploaded.
//! `domain::takeover` decides whether the truncation is possible.

use std::collections::BTreeMap;
use std::iter::once;
use std::sync::Arc;
use std::time::Duration;

use truemirror_domain::takeover::{Tiering, TruncationBlocker, Uploads};
use truemirror_domain::types::{BrokerId, LeaderEpoch};
use truemirror_kafka::admin::{describe_configs, effective};
use truemirror_kafka::cluster::{Cluster, Lane};
use truemirror_kafka::network::connection::RequestError;
use truemirror_kafka::offsets::list_request;
use truemirror_wire::api::list_offsets::{EARLIEST, ListTieredOffsetsRequest};

use super::Truncation;
use super::error::TakeoverError;

// Special timestamps of ListOffsets.
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;

/// With this replica ID, followers respond from their own logs.
const ANY_REPLICA: BrokerId = BrokerId(-2);

/// How some topics use tiered storage.
#[derive(Debug, Default)]
pub(super) struct Tierings(BTreeMap<Arc<str>, Result<Tiering, TakeoverError>>);

fn unknown(topic: &str) -> String {
    format!("the destination does not say whether {topic} has tiered storage")
}

impl Tierings {
    pub(super) fn of(&self, topic: &str) -> Result<Tiering, TakeoverError> {
        let tiering = self.0.get(topic).cloned();
        tiering.unwrap_or_else(|| Err(TakeoverError::Retriable(unknown(topic))))
    }
}

/// Reads from the configs of these topics whether they use tiered storage.
pub(super) async fn tierings(
    cluster: &Cluster,
    topics: &[Arc<str>],
    timeout: Duration,
) -> Result<Tierings, TakeoverError> {
    let Some(first) = topics.first() else {
        return Ok(Tierings::default());
    };

    let context = unknown(first);
    let connection = cluster.any(Lane::Control).await;
    let connection = connection.map_err(|error| TakeoverError::retriable(&context, &error))?;
    let configs = describe_configs(&connection, topics, timeout).await;
    let configs = configs.map_err(|error| TakeoverError::retriable(&context, &error))?;

    let tierings = configs.into_iter().map(|(topic, configs)| {
        let tiering = match configs {
            Ok(configs) => Ok(Tiering::of(&effective(&configs))),
            Err(refusal) => Err(TakeoverError::retriable(&unknown(&topic), &refusal)),
        };
        (topic, tiering)
    });
    Ok(Tierings(tierings.collect()))
}

/// Checks that one replica has the records to remove only in local segments. The broker responds
/// only if `leader_epoch` is its current leader epoch.
pub(super) async fn check_replica(
    cluster: &Cluster,
    broker: BrokerId,
    leader_epoch: LeaderEpoch,
    cut: &Truncation,
    tiering: Tiering,
    timeout: Duration,
) -> Result<(), TakeoverError> {
    let Truncation {
        partition, from, ..
    } = cut;
    let refused = |cause: TruncationBlocker| {
        TakeoverError::Refused(format!(
            "{partition} has tiered storage and cannot be truncated at offset {from}: {cause}; set \
             on_divergence = \"recreate\""
        ))
    };
    match tiering {
        Tiering::Off => return Ok(()),
        Tiering::Proprietary => return Err(refused(TruncationBlocker::Unknown)),
        Tiering::Uploading | Tiering::ReadOnly => {}
    }

    let context = format!("broker {broker} does not say how much of {partition} is uploaded");
    let connection = cluster.broker(broker, Lane::Control).await;
    let connection = connection.map_err(|error| TakeoverError::retriable(&context, &error))?;
    let offset = async |timestamp| {
        let request = ListTieredOffsetsRequest {
            replica_id: ANY_REPLICA,
            isolation_level: 0,
            topics: list_request(0, once((partition, leader_epoch, timestamp))).topics,
        };
        let response = connection.call(&request, timeout).await;
        let response = response.map_err(|error| match error {
            RequestError::UnsupportedVersion(_) => refused(TruncationBlocker::Unknown),
            error => TakeoverError::retriable(&context, &error),
        })?;

        let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
        match results.next() {
            Some(result) if result.error_code.is_none() => Ok(result.offset),
            Some(result) => Err(TakeoverError::Retriable(format!(
                "{context}: {}",
                result.error_code
            ))),
            None => Err(TakeoverError::Retriable(context.clone())),
        }
    };

    // The last uploaded offset is read last, so an upload between two of these requests cannot be
    // missed.
    let uploads = Uploads {
        local_start: offset(EARLIEST_LOCAL).await?,
        log_start: offset(EARLIEST).await?,
        last_uploaded: offset(LATEST_TIERED).await?,
    };
    uploads.check_truncation(*from, tiering).map_err(refused)
}
